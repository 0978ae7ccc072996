"""Describe a release, and put versions in order."""

from __future__ import annotations

import platform
import re
from typing import Annotated

import msgspec

from orchestr8.errors import Invalid

MAX_ARCHIVE_BYTES = 256 * 1024 * 1024  # some five times today's; a file is held in memory while it is unpacked
MAX_TREE_BYTES = 1024 * 1024 * 1024
MAX_STUB_BYTES = 64 * 1024

# A version names a folder and stands in shell scripts.
VERSION_PATTERN = r"\A[0-9]{1,20}(\.[0-9]{1,20}){1,3}(\+[0-9A-Za-z.]{1,64})?\Z"

_Version = Annotated[str, msgspec.Meta(pattern=VERSION_PATTERN)]
_Sha256 = Annotated[str, msgspec.Meta(pattern=r"\A[0-9a-f]{64}\Z")]


class BadRelease(Invalid):
    """Raised for a file that is no release, is damaged, is not signed by a trusted key, or is not for this host."""


class ReleaseManifest(msgspec.Struct, frozen=True, kw_only=True):
    """Hold what a release says of itself, under its signature. Fields that later releases add are ignored."""

    version: _Version
    commit: Annotated[str, msgspec.Meta(pattern=r"\A[0-9a-f]{0,64}\Z")]
    architecture: Annotated[str, msgspec.Meta(pattern=r"\A[0-9a-z_]{1,16}\Z")]  # as `uname -m` prints it
    upgrades_from: _Version  # the oldest version that may be upgraded to this one
    stub_bytes: Annotated[int, msgspec.Meta(gt=0, le=MAX_STUB_BYTES)]
    stub_sha256: _Sha256
    archive_bytes: Annotated[int, msgspec.Meta(gt=0, le=MAX_ARCHIVE_BYTES)]
    archive_sha256: _Sha256
    tree_bytes: Annotated[int, msgspec.Meta(ge=0, le=MAX_TREE_BYTES)]  # of all files in the archive


def version_order(version: str) -> tuple[int, ...]:
    """Return what versions are sorted by. Builds that differ only after the ``+`` are equal; no version is lowest."""
    numbers = re.match(r"v?([0-9]{1,20}(?:\.[0-9]{1,20})*)", version)
    return tuple(int(each) for each in numbers[1].split(".")) if numbers else ()


def own_architecture() -> str:
    return platform.machine()


def check_architecture(manifest: ReleaseManifest, architecture: str) -> None:
    """Raise BadRelease unless the release runs on hosts of this architecture."""
    if manifest.architecture != architecture:
        raise BadRelease(
            f"this file of {manifest.version} is for {manifest.architecture}, and the host is {architecture}: "
            f"take the file for {architecture}"
        )
