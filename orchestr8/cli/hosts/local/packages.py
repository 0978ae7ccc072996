"""Installation of the distribution's packages that a role needs, with apt or dnf. Both verify their signatures."""

from __future__ import annotations

import contextlib
import shutil
import time
from collections.abc import Collection, Iterator, Sequence
from pathlib import Path

from orchestr8.cli.output import printing, suggested_commands
from orchestr8.cli.output.failures import file_failure
from orchestr8.cli.output.wrapping import echo
from orchestr8.distributions.host import own_system
from orchestr8.util.programs import ProgramResult, ProgramTimeout, run_program

# Debian enables and starts a new service unless a preset disables it. Only the ingress proxy's pod should run HAProxy.
PRESET_FILE, PRESET = "systemd/system-preset/80-orchestr8.preset", "disable haproxy.service\n"
_INSTALL_SECONDS = 1800
_LOCK_SECONDS = 600
_RETRY_SECONDS = 2.0
# The messages below are matched in English. On Ubuntu, needrestart would otherwise restart unrelated services.
_ENVIRONMENT = ("env", "DEBIAN_FRONTEND=noninteractive", "NEEDRESTART_SUSPEND=1", "LC_ALL=C")
_APT = (*_ENVIRONMENT, "apt-get", "--quiet")
_DNF = (*_ENVIRONMENT, "dnf", "--assumeyes", "--setopt=install_weak_deps=False", "--setopt=*.skip_if_unavailable=True")
_PROGRAMS = {"apt": "apt-get", "dnf": "dnf"}
_LOCKED = ("Could not get lock", "locked by another process", "transaction lock")
_INTERRUPTED = "dpkg was interrupted"
_HALF_DONE = ("half-installed", "unpacked", "half-configured")


def install_missing(roles: Collection[str]) -> None:
    """Install the missing packages. If that is impossible or fails, the preflight checks report what is missing."""
    if can_install():
        install_packages(own_system().distribution.packages_for(roles))


def can_install() -> bool:
    program = _PROGRAMS.get(own_system().distribution.manager)
    return program is not None and shutil.which(program) is not None


def install_packages(wanted: Sequence[str]) -> bool:
    """Install those of the packages that are missing, and return whether that succeeded."""
    distribution = own_system().distribution
    is_apt = distribution.manager == "apt"
    states = _dpkg_states(wanted) if is_apt else _rpm_states(wanted)
    # Keep a Podman that the user built, but complete any package whose installation was interrupted. The ingress proxy
    # can only use the distribution's HAProxy.
    own_builds = [name for name in wanted if name != "haproxy" and shutil.which(name)]
    missing = [
        name
        for name in wanted
        if states.get(name) in _HALF_DONE or (states.get(name) != "installed" and name not in own_builds)
    ]
    if not missing:
        return True
    echo(f"installing {distribution.name} packages: {' '.join(missing)}")
    result = (_apt_install if is_apt else _dnf_install)(missing, time.monotonic() + _LOCK_SECONDS)
    if result.returncode != 0:
        reason = "; ".join(result.error_text.splitlines()[-3:])
        command = suggested_commands.as_root(distribution.install_command(*missing))
        printing.print_warnings([f"could not install the packages ({reason}); to retry: {command}"])
    return result.returncode == 0


def _dpkg_states(names: Sequence[str]) -> dict[str, str]:
    listed = _run("dpkg-query", "--show", "--showformat=${db:Status-Status} ${Package}\n", *names).text.splitlines()
    return {name: state for state, _, name in (line.partition(" ") for line in listed)}


def _apt_install(names: Sequence[str], deadline: float) -> ProgramResult:
    run_when_unlocked(deadline, *_APT, "update")  # ignore failures: the other sources still work if one is down
    install = (*_APT, "install", "--yes", "--no-install-recommends", "--no-remove", *names)
    # The units that install HAProxy and git can run at the same time, and one must not remove the other's preset.
    with _haproxy_service_disabled() if "haproxy" in names else contextlib.nullcontext():
        result = run_when_unlocked(deadline, *install)
        if _INTERRUPTED in result.error_text:
            echo("completing an interrupted package installation: dpkg --configure -a")
            run_when_unlocked(deadline, *_ENVIRONMENT, "dpkg", "--force-confold", "--configure", "-a")
            result = run_when_unlocked(deadline, *install)
    return result


def _rpm_states(names: Sequence[str]) -> dict[str, str]:
    listed = _run("rpm", "--query", "--queryformat=%{NAME}\n", *names).text.splitlines()
    return {name: "installed" for name in names if name in listed}


def _dnf_install(names: Sequence[str], deadline: float) -> ProgramResult:
    """These distributions neither enable nor start a new service."""
    return run_when_unlocked(deadline, *_DNF, "install", *names)


@contextlib.contextmanager
def _haproxy_service_disabled() -> Iterator[None]:
    """Apply the preset temporarily. It does not affect a service that is already installed."""
    path = Path("/run", PRESET_FILE)
    try:
        path.parent.mkdir(parents=True, exist_ok=True)
        path.write_text(PRESET)
    except OSError as error:
        raise file_failure(error) from error
    try:
        yield
    finally:
        path.unlink(missing_ok=True)


def run_when_unlocked(deadline: float, *words: str) -> ProgramResult:
    """Run a package manager, retrying until the deadline while another one holds a lock (common after first boot).

    apt's own DPkg::Lock::Timeout does not cover the locks on the package lists and the download cache.
    """
    is_announced = False
    while True:
        result = _run(*words)
        if (
            not result.returncode
            or not any(text in result.error_text for text in _LOCKED)
            or time.monotonic() >= deadline
        ):
            return result
        if not is_announced:
            echo(f"waiting for another package manager to finish, for up to {_LOCK_SECONDS // 60} minutes")
            is_announced = True
        time.sleep(_RETRY_SECONDS)


def _run(*words: str) -> ProgramResult:
    try:
        return run_program(words, seconds=_INSTALL_SECONDS)
    except ProgramTimeout:
        return ProgramResult(words, 1, stderr=f"it did not finish within {_INSTALL_SECONDS} s".encode())
