"""The request and response of master/exports/route.py."""

from __future__ import annotations

from typing import Annotated

import msgspec

SNAPSHOT_PREFIX = "export-"


class HoldRequest(msgspec.Struct, frozen=True, rename="camel", forbid_unknown_fields=True):
    """If the application ``is_stopped``, a running database can be dumped without a copy."""

    application: Annotated[str, msgspec.Meta(max_length=63)]
    claims: Annotated[tuple[str, ...], msgspec.Meta(max_length=500)]
    is_stopped: bool = False


class HeldClaim(msgspec.Struct, frozen=True, rename="camel"):
    """Without a ``snapshot``, only the present data can be read. ``pod`` runs the server of a database's claim."""

    snapshot: str = ""
    pod: str = ""
    has_other_databases: bool = False


class HeldData(msgspec.Struct, frozen=True):
    """``claims`` omits those without data. ``problem`` says why the snapshots are not of one instant."""

    claims: dict[str, HeldClaim]
    problem: str = ""
