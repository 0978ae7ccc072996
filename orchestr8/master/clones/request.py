"""The request for a copy of a namespace, and the conditions under which it is accepted. Pure."""

from __future__ import annotations

from typing import Annotated

import msgspec

from orchestr8.api.access.rules import Attributes
from orchestr8.api.operation import PointInTime
from orchestr8.applications.clone_selection import CopiedPart
from orchestr8.master.access.identity import Identity
from orchestr8.master.access.operation_requests import operation_permission
from orchestr8.master.apiserver.authorization import check
from orchestr8.master.clones.record import PreviewOf
from orchestr8.store.view import View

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


def to_delete_namespace(name: str) -> Attributes:
    return Attributes("delete", resource="namespaces", namespace=name, name=name)


def describe_needed_role(action: str) -> str:
    return f"{action} needs a role such as cluster-admin, because it copies objects and data into a new namespace"


def check_may_clone(view: View, user: Identity, source: str, copy: str = "", action: str = "a clone") -> None:
    """Raise Forbidden unless the user could read the source's Secrets and data, and could remove the copy.

    Without ``copy``, the user must be allowed to remove any namespace.
    """
    for permission in (
        Attributes("list", resource="secrets", namespace=source),
        Attributes("create", resource="pods", namespace=source),
        operation_permission("create", source),
        Attributes("create", resource="namespaces"),
        to_delete_namespace(copy),
    ):
        check(user, permission, view, describe_needed_role(action))
