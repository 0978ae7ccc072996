"""Runs the programs that create and change file systems. Blocking."""

from __future__ import annotations

import os
import shutil
import subprocess
from pathlib import Path

from orchestr8.worker.agent.host.volumes.base import VolumeFailed

_SECONDS = 600  # a snapshot first flushes the volume's dirty data


def find_program(name: str) -> str | None:
    """Return a program's path. The sbin directories are searched even if PATH omits them."""
    return shutil.which(name, path=f"{os.environ.get('PATH', os.defpath)}:/usr/sbin:/sbin")


def run_program(name: str, *arguments: str | Path, also_ok: int = 0) -> str:
    """Run a program and return its output. Raises VolumeFailed unless its exit code is 0 or ``also_ok``."""
    program = find_program(name)
    if program is None:
        raise VolumeFailed(f"{name} is not installed on this node; `orchestr8 doctor` names the missing package")
    try:
        done = subprocess.run(
            [program, *arguments], stdin=subprocess.DEVNULL, capture_output=True, check=False, timeout=_SECONDS
        )
    except subprocess.TimeoutExpired as error:
        raise VolumeFailed(f"{name} timed out after {_SECONDS} s") from error
    if done.returncode not in (0, also_ok):
        reason = " ".join(done.stderr.decode(errors="replace").split())[:500]
        raise VolumeFailed(f"{name} failed with exit code {done.returncode}: {reason}")
    return done.stdout.decode(errors="replace")
