"""Run the command line and the master of an earlier release."""

from __future__ import annotations

import sys
from pathlib import Path

from tests.cluster.faults import previous

VERSION = "0.1.20261229215934+g961f5a10"
_VERSIONS = {"961f5a10": VERSION, "feb1bfb6": "0.2.0+20261231231734.gfeb1bfb6"}


def released_program(directory: Path, commit: str = "961f5a10") -> list[str]:
    """Unpack the release, with the version that its build has, and return the command that runs its `orchestr8`."""
    previous.extract_source(directory, previous.ARCHIVE.with_name(f"{commit}.tar.xz"))
    (directory / "orchestr8/version.py").write_text(f'VERSION = "{_VERSIONS[commit]}"\nCOMMIT = DATE = ""\n')
    return ["env", "-C", str(directory), sys.executable, "-m", "orchestr8"]
