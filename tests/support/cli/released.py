"""Run the command line and the master of an earlier release."""

from __future__ import annotations

import sys
from pathlib import Path

from tests.cluster.faults import previous

VERSION = previous.BINARY_RELEASES["961f5a10"].version


def released_program(directory: Path, commit: str = "961f5a10") -> list[str]:
    """Unpack the release, with the version that its build has, and return the command that runs its `orchestr8`."""
    release = previous.BINARY_RELEASES[commit]
    previous.extract_source(directory, release.archive)
    (directory / "orchestr8/version.py").write_text(f'VERSION = "{release.version}"\nCOMMIT = DATE = ""\n')
    return ["env", "-C", str(directory), sys.executable, "-m", "orchestr8"]
