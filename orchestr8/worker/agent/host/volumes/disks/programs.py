"""Runs the programs that create and change file systems. Blocking."""

from __future__ import annotations

import os
import shutil
from pathlib import Path

from orchestr8.util import programs
from orchestr8.worker.agent.host.volumes.base import VolumeFailed, volume_failures

_SECONDS = 600  # a snapshot first flushes the volume's dirty data


def find_program(name: str) -> str | None:
    """Return a program's path. The sbin directories are searched even if PATH omits them."""
    return shutil.which(name, path=f"{os.environ.get('PATH', os.defpath)}:/usr/sbin:/sbin")


def run_program(name: str, *arguments: str | Path, also_ok: int = 0) -> str:
    """Run a program and return its output. Raises VolumeFailed unless its exit code is 0 or ``also_ok``."""
    program = find_program(name)
    if program is None:
        raise VolumeFailed(f"{name} is not installed on this node; `orchestr8 doctor` names the missing package")
    with volume_failures():
        return programs.run_program([program, *arguments], seconds=_SECONDS).check(also_ok).text
