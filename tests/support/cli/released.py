"""Run the last release beside this version, with this version's libraries.

Its source is checked in, because a clone may lack the history. tests/releases/README.md says how to replace it.
"""

from __future__ import annotations

import sys
import tarfile
from pathlib import Path

from tests.releases import RELEASES, fixture_path

COMMIT = RELEASES[-1]
VERSION = "0.3.0+20270104190104.ge66592f1"
UPGRADES_FROM = "0.1.0"
VERSION_MODULE = f'VERSION = "{VERSION}"\nCOMMIT = DATE = ""\n'
ARCHIVE = fixture_path(COMMIT, "source.tar.xz")


def extract_source(directory: Path) -> None:
    """Extract the release's source, with the version that its build has."""
    with tarfile.open(ARCHIVE) as archive:
        archive.extraction_filter = lambda member, _: member  # Python 3.11.2 has no filter argument
        archive.extractall(directory)
    (directory / "orchestr8/version.py").write_text(VERSION_MODULE)


def released_program(directory: Path) -> list[str]:
    """Unpack the release into ``directory``, and return the command that runs its `orchestr8`."""
    extract_source(directory)
    return ["env", f"PYTHONPATH={directory}", sys.executable, "-P", "-m", "orchestr8"]
