"""The manifest of a release, and the ordering of versions."""

from __future__ import annotations

import platform
import re
from typing import Annotated

import msgspec

from orchestr8.errors import Forbidden, Invalid

MAX_ARCHIVE_BYTES = 256 * 1024 * 1024  # about five times the current size; the file is held in memory during unpacking
MAX_TREE_BYTES = 1024 * 1024 * 1024
MAX_STUB_BYTES = 64 * 1024

UPGRADES_FROM = "0.3.0"  # the oldest version that this one runs beside. The data of every release still opens.

# Strict, because a version is used as a directory name and in shell scripts.
VERSION_PATTERN = r"\A[0-9]{1,20}(\.[0-9]{1,20}){1,3}(\+[0-9A-Za-z.]{1,64})?\Z"

_Version = Annotated[str, msgspec.Meta(pattern=VERSION_PATTERN)]
_Sha256 = Annotated[str, msgspec.Meta(pattern=r"\A[0-9a-f]{64}\Z")]


class BadRelease(Invalid):
    """The file is not a release, is damaged, is not signed by a trusted key, or is not for this host."""


class ReleaseManifest(msgspec.Struct, frozen=True, kw_only=True):
    """The signed metadata of a release. Unknown fields from later releases are ignored."""

    version: _Version
    commit: Annotated[str, msgspec.Meta(pattern=r"\A[0-9a-f]{0,64}\Z")]
    architecture: Annotated[str, msgspec.Meta(pattern=r"\A[0-9a-z_]{1,16}\Z")]  # as `uname -m` prints it
    upgrades_from: _Version  # the oldest version that may be upgraded to this one
    stub_bytes: Annotated[int, msgspec.Meta(gt=0, le=MAX_STUB_BYTES)]
    stub_sha256: _Sha256
    archive_bytes: Annotated[int, msgspec.Meta(gt=0, le=MAX_ARCHIVE_BYTES)]
    archive_sha256: _Sha256
    tree_bytes: Annotated[int, msgspec.Meta(ge=0, le=MAX_TREE_BYTES)]  # the total for all files in the archive


def version_order(version: str) -> tuple[int, ...]:
    """Return the sort key of a version. The part after ``+`` is ignored, and a missing version sorts first."""
    numbers = re.match(r"v?([0-9]{1,20}(?:\.[0-9]{1,20})*)", version)
    return tuple(int(each) for each in numbers[1].split(".")) if numbers else ()


def build_time(version: str) -> str:
    """Return the time in the version of an untagged build as YYYYMMDDHHMMSS, or "" for a tagged release."""
    time = re.search(r"\+([0-9]{14})\.", version)
    return time[1] if time else ""


def is_older(version: str, number: str) -> bool:
    """Return whether ``version`` is known to precede every build with this ``number``."""
    return () < version_order(version) < version_order(number)


def check_supported(host: str, version: str) -> None:
    """Raise Forbidden if a master or worker is too old to run beside this version."""
    if is_older(version, UPGRADES_FROM):
        raise Forbidden(
            f"{host} runs {version.removeprefix('v')}, but this master accepts only {UPGRADES_FROM} or later: upgrade "
            f"every host to {UPGRADES_FROM} first, or run `orchestr8 install` on {host} with the masters' binary"
        )


def is_newer(version: str, other: str) -> bool:
    """Return whether replacing ``version`` with ``other`` is a downgrade.

    An untagged build may precede or follow the tagged release with its number, so neither of those is newer.
    """
    if version_order(version) != version_order(other):
        return version_order(version) > version_order(other)
    return build_time(version) > build_time(other) > ""


def own_architecture() -> str:
    return platform.machine()


def check_architecture(manifest: ReleaseManifest, architecture: str) -> None:
    """Raise BadRelease unless the release runs on hosts of this architecture."""
    if manifest.architecture != architecture:
        raise BadRelease(
            f"this binary of {manifest.version} is for {manifest.architecture}, but the host is {architecture}: use "
            f"the file for {architecture}"
        )
