"""Messages of the stream ``backup.catalog``, which sends the encrypted files that list a repository's backups. Pure."""

from __future__ import annotations

from typing import Annotated

import msgspec

CATALOG_FILE = r"\A(config|(keys|snapshots)/[0-9a-f]{64})\Z"


class CatalogRequest(msgspec.Struct, frozen=True, kw_only=True):
    """``target`` is the directory of a ``file://`` target, and ``repository`` is a path below it."""

    target: str
    repository: str


class CatalogPage(msgspec.Struct, frozen=True, kw_only=True):
    """Files by their path in the repository. An empty page ends the stream."""

    files: dict[Annotated[str, msgspec.Meta(pattern=CATALOG_FILE)], bytes]
