"""Unpack the source of earlier versions, to run them alongside this one.

``previous.tar.xz`` is `git archive BASELINE orchestr8 systemd`. It is checked in because a clone may lack the history.
BASELINE is the last commit that operators may upgrade from without downtime. A release updates both:

    git archive BASELINE orchestr8 systemd | xz -9 > tests/cluster/faults/previous.tar.xz

``latest.tar.xz`` is the same for commit 175e209e, and the other archives are named after their commits. They run with
the current libraries.
"""

from __future__ import annotations

import shutil
import subprocess
import sys
import tarfile
from pathlib import Path
from typing import NamedTuple

from tests.support.download_cache import CACHE

BASELINE = "40eb196291cb2dc984cce9ae6fd48c33d10ba7d9"
# The baseline's own libraries: its workers fail with a newer cryptography, and this version has no CEL library.
LIBRARIES = ("cryptography==50.0.2", "cel-expr-python==0.1.4")
ARCHIVE = Path(__file__).with_name("previous.tar.xz")
LATEST_ARCHIVE = ARCHIVE.with_name("latest.tar.xz")


class BinaryRelease(NamedTuple):
    version: str
    archive: Path


# The releases that were built as a binary, and can therefore upgrade themselves.
BINARY_RELEASES = {
    "175e209e": BinaryRelease("0.1.20261226202820+g175e209e", LATEST_ARCHIVE),
    "961f5a10": BinaryRelease("0.1.20261229215934+g961f5a10", ARCHIVE.with_name("961f5a10.tar.xz")),
    "feb1bfb6": BinaryRelease("0.2.0+20261231231734.gfeb1bfb6", ARCHIVE.with_name("feb1bfb6.tar.xz")),
    "e66592f1": BinaryRelease("0.3.0+20270104190104.ge66592f1", ARCHIVE.with_name("e66592f1.tar.xz")),
}


def extract_source(directory: Path, source: Path = ARCHIVE) -> None:
    """Extract only the source, which is enough to import its object classes and validation."""
    with tarfile.open(source) as archive:
        archive.extraction_filter = lambda member, _: member  # Python 3.11.2 has no filter argument
        archive.extractall(directory)


def unpacked(directory: Path) -> list[str]:
    """Unpack the previous version into ``directory``, and return the command that runs its `orchestr8`."""
    extract_source(directory)
    shutil.copytree(libraries(), directory, dirs_exist_ok=True)
    return _command(directory)


def libraries() -> Path:
    """Return a directory in which the baseline's own libraries are installed."""

    def install(directory: Path) -> None:
        pip = [sys.executable, "-m", "pip", "install", "--quiet", "--disable-pip-version-check", "--no-deps"]
        subprocess.run([*pip, f"--target={directory}", *LIBRARIES], check=True)

    return CACHE.download("previous-libraries", [each.encode() for each in (sys.version, *LIBRARIES)], install)


def unpacked_latest(directory: Path, source: Path = LATEST_ARCHIVE) -> list[str]:
    """Unpack a binary release's source into ``directory``, and return the command that runs its `orchestr8`."""
    extract_source(directory, source)
    return _command(directory)


def _command(directory: Path) -> list[str]:
    program = ["env", f"PYTHONPATH={directory}", sys.executable]
    where = subprocess.run(
        [*program, "-c", "import orchestr8; print(orchestr8.__file__)"],
        capture_output=True,
        text=True,
        check=True,
        cwd="/",
    ).stdout
    assert Path(where.strip()).is_relative_to(directory), f"the previous version would not run, but {where.strip()}"
    return [*program, "-m", "orchestr8"]
