"""Installs git on a booted system."""

from __future__ import annotations

import re
import subprocess
from pathlib import Path

from tests.install.machine import Machine

GIT = ("/usr/bin/git", "/usr/lib/git-core/git", "/usr/lib/git-core/git-remote-http")


def copy_git(machine: Machine) -> None:
    """Copy this host's git, which is from the same Debian release. The machine cannot download packages."""
    machine.run("mkdir", "-p", "/usr/lib/git-core")
    libraries = set(re.findall(r"=> (/\S+)", subprocess.check_output(["ldd", *GIT], text=True)))
    for path in machine.text(
        "sh", "-c", 'for each; do [ -e "$each" ] || echo "$each"; done', "sh", *GIT, *libraries
    ).split():
        machine.put(Path(path).resolve(), path)
