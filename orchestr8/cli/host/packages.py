"""Install those packages of Debian that a role needs and this host lacks."""

from __future__ import annotations

import shutil
import subprocess
from collections.abc import Collection

import click

from orchestr8.cli import output
from orchestr8.doctor.model import PACKAGES

_APT_SECONDS = 1800
# Another apt, such as that of a host's first boot, is waited for.
_APT = ("env", "DEBIAN_FRONTEND=noninteractive", "apt-get", "--quiet", "--option=DPkg::Lock::Timeout=300")


def install_missing(roles: Collection[str]) -> None:
    """Install what is missing, and say what. A host without apt is left to the checks that follow, as is a failure."""
    if shutil.which("apt-get") is None:
        return
    wanted = list(dict.fromkeys(package for role in roles for package in PACKAGES[role]))
    listed = _run("dpkg-query", "--show", "--showformat=${db:Status-Status} ${Package}\n", *wanted).stdout.splitlines()
    # A Podman that somebody has built himself is not replaced.
    missing = [name for name in wanted if f"installed {name}" not in listed and shutil.which(name) is None]
    if not missing:
        return
    click.echo(f"installing Debian packages: {' '.join(missing)}")
    _run(*_APT, "update")  # one source that is down does not keep the others from serving
    done = _run(*_APT, "install", "--yes", "--no-install-recommends", "--no-remove", *missing)
    if done.returncode != 0:
        reason = "; ".join(done.stderr.strip().splitlines()[-3:])
        command = f"apt install --no-install-recommends {' '.join(missing)}"
        output.print_warnings([f"the packages were not installed ({reason}): {command}"])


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
