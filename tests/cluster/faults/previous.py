"""Unpack the previous version from its source, to run it beside this one.

``previous.tar.xz`` is `git archive BASELINE orchestr8 systemd`, kept here because a clone need not hold the history.
BASELINE is the last commit that operators may upgrade from without a stop; a release moves both forward:

    git archive BASELINE orchestr8 systemd | xz -9 > tests/cluster/faults/previous.tar.xz

``latest.tar.xz`` is the same for the latest release, commit 175e209e, which runs with the current libraries.
"""

from __future__ import annotations

import subprocess
import sys
import tarfile
from pathlib import Path

BASELINE = "40eb196291cb2dc984cce9ae6fd48c33d10ba7d9"
# Of its own time: its workers do not start with a newer cryptography, and this version has no CEL library.
LIBRARIES = ("cryptography==50.0.2", "cel-expr-python==0.1.4")
ARCHIVE = Path(__file__).with_name("previous.tar.xz")
LATEST_ARCHIVE = ARCHIVE.with_name("latest.tar.xz")


def extract_source(directory: Path, source: Path = ARCHIVE) -> None:
    """Extract the source alone, which is enough to import its object classes and its validation."""
    with tarfile.open(source) as archive:
        archive.extraction_filter = lambda member, _: member  # Python 3.11.2 has no argument for it
        archive.extractall(directory)


def unpacked(folder: Path) -> list[str]:
    """Unpack the source into ``folder``, and return the command line that stands for its `orchestr8`."""
    extract_source(folder)
    pip = [sys.executable, "-m", "pip", "install", "--quiet", "--disable-pip-version-check", "--no-deps"]
    subprocess.run([*pip, f"--target={folder}", *LIBRARIES], check=True)
    return _command(folder)


def unpacked_latest(directory: Path) -> list[str]:
    """Do the same for the latest release."""
    extract_source(directory, LATEST_ARCHIVE)
    return _command(directory)


def _command(folder: Path) -> list[str]:
    program = ["env", f"PYTHONPATH={folder}", sys.executable]
    where = subprocess.run(
        [*program, "-c", "import orchestr8; print(orchestr8.__file__)"],
        capture_output=True,
        text=True,
        check=True,
        cwd="/",
    ).stdout
    assert Path(where.strip()).is_relative_to(folder), f"the previous version would not run, but {where.strip()}"
    return [*program, "-m", "orchestr8"]
