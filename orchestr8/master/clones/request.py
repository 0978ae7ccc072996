"""The request for a copy of a namespace."""

from __future__ import annotations

from typing import Annotated

import msgspec

from orchestr8.api.operation import PointInTime
from orchestr8.applications.clone_selection import CopiedPart
from orchestr8.master.state.copy_records import PreviewOf

CLONE = "NamespaceClone"
_YEAR_SECONDS = 365 * 86_400


class NamespaceCloneRequest(msgspec.Struct, frozen=True, kw_only=True, rename="camel", forbid_unknown_fields=True):
    """A ``ttl_seconds`` of 0 means never, and None keeps that of an existing copy.

    ``wait_seconds`` limits the wait for the copy's pods.
    """

    copy: str
    host: str = ""
    ttl_seconds: Annotated[int, msgspec.Meta(ge=0, le=10 * _YEAR_SECONDS)] | None = None
    from_backup: bool = False
    at: PointInTime | msgspec.UnsetType = msgspec.UNSET
    wait_seconds: Annotated[float, msgspec.Meta(ge=0, le=86_400)] = 120.0


class CloneParameters(NamespaceCloneRequest, frozen=True, kw_only=True):
    """Only the leader sets these fields. ``main_host`` is production's host name that ``host`` replaces.

    Without a ``part``, the whole namespace is copied.
    """

    part: CopiedPart | msgspec.UnsetType = msgspec.UNSET
    preview: PreviewOf | None = None
    main_host: str = ""
    rehearsal: str | msgspec.UnsetType = msgspec.UNSET
    images: dict[str, str] | msgspec.UnsetType = msgspec.UNSET  # replacements for tags that may have moved
