"""Install those packages of Debian that a role needs and this host lacks."""

from __future__ import annotations

import shutil
import subprocess
import time
from collections.abc import Collection

import click

from orchestr8.cli import advice, output
from orchestr8.doctor.model import PACKAGES

_APT_SECONDS = 1800
_LOCK_SECONDS = 600
_RETRY_SECONDS = 2.0
_ENVIRONMENT = ("env", "DEBIAN_FRONTEND=noninteractive", "LC_ALL=C")  # the messages below are matched in English
_APT = (*_ENVIRONMENT, "apt-get", "--quiet")
_LOCKED = ("Could not get lock", "locked by another process")
_INTERRUPTED = "dpkg was interrupted"
_HALF_DONE = ("half-installed", "unpacked", "half-configured")


def install_missing(roles: Collection[str]) -> None:
    """Install what is missing, and say what. A host without apt is left to the checks that follow, as is a failure."""
    if shutil.which("apt-get") is None:
        return
    wanted = list(dict.fromkeys(package for role in roles for package in PACKAGES[role]))
    listed = _run("dpkg-query", "--show", "--showformat=${db:Status-Status} ${Package}\n", *wanted).stdout.splitlines()
    states = {name: state for state, _, name in (line.partition(" ") for line in listed)}
    # A Podman that the user has built is not replaced, but a package whose installation was interrupted is completed.
    missing = [
        name
        for name in wanted
        if states.get(name) in _HALF_DONE or (states.get(name) != "installed" and shutil.which(name) is None)
    ]
    if not missing:
        return
    click.echo(f"installing Debian packages: {' '.join(missing)}")
    deadline = time.monotonic() + _LOCK_SECONDS
    run_when_unlocked(deadline, *_APT, "update")  # one source that is down does not keep the others from serving
    install = (*_APT, "install", "--yes", "--no-install-recommends", "--no-remove", *missing)
    done = run_when_unlocked(deadline, *install)
    if _INTERRUPTED in done.stderr:
        click.echo("completing an interrupted package installation: dpkg --configure -a")
        run_when_unlocked(deadline, *_ENVIRONMENT, "dpkg", "--force-confold", "--configure", "-a")
        done = run_when_unlocked(deadline, *install)
    if done.returncode != 0:
        reason = "; ".join(done.stderr.strip().splitlines()[-3:])
        command = advice.as_root(f"apt install --no-install-recommends {' '.join(missing)}")
        output.print_warnings([f"the packages were not installed ({reason}): {command}"])


def run_when_unlocked(deadline: float, *words: str) -> subprocess.CompletedProcess[str]:
    """Run apt or dpkg, and retry until the deadline while another one holds a lock, as is common after first boot.

    apt's own DPkg::Lock::Timeout does not cover the locks of the package lists and of the download cache.
    """
    is_announced = False
    while True:
        done = _run(*words)
        if not done.returncode or not any(text in done.stderr for text in _LOCKED) or time.monotonic() >= deadline:
            return done
        if not is_announced:
            click.echo(f"waiting for another apt to finish, for up to {_LOCK_SECONDS // 60} minutes")
            is_announced = True
        time.sleep(_RETRY_SECONDS)


def _run(*words: str) -> subprocess.CompletedProcess[str]:
    try:
        return subprocess.run(
            words,
            stdin=subprocess.DEVNULL,
            capture_output=True,
            text=True,
            errors="replace",
            timeout=_APT_SECONDS,
            check=False,
        )
    except subprocess.TimeoutExpired:
        return subprocess.CompletedProcess(words, 1, "", f"apt has not ended within {_APT_SECONDS} s")
