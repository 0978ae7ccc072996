"""The request for a copy of a namespace, and the conditions under which it is accepted. Pure."""

from __future__ import annotations

from typing import Annotated

import msgspec

from orchestr8.api.access.rbac import DEVELOPER_ROLE
from orchestr8.api.access.rules import Attributes
from orchestr8.api.operation import PointInTime
from orchestr8.applications.clone_selection import CopiedPart
from orchestr8.master.access.identity import Identity
from orchestr8.master.access.operation_requests import operation_permission
from orchestr8.master.apiserver.authorization import check
from orchestr8.master.state.copy_records import PreviewOf, find_original
from orchestr8.store.view import View

CLONE = "NamespaceClone"
NEEDS_ADMINISTRATOR = (
    "a clone needs a role such as cluster-admin, because it copies objects and data into a new namespace"
)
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


def check_may_clone(view: View, user: Identity, source: str, copy: str = "", action: str = "a clone") -> None:
    """Raise Forbidden unless the user could read the source's Secrets and data.

    Omit ``copy`` for a preview or rehearsal, which the leader names and deletes, and in which the source's roles apply.
    For any other copy, and for a copy of a copy, the user must also be allowed to create and delete the namespace.
    """
    if copy or find_original(view, source):
        check(user, Attributes("create", resource="namespaces"), view, NEEDS_ADMINISTRATOR)
        check(user, Attributes("delete", resource="namespaces", namespace=copy, name=copy), view, NEEDS_ADMINISTRATOR)
    explanation = f"{action} needs the role {DEVELOPER_ROLE} or admin, because it copies the namespace's data"
    for permission in (
        Attributes("list", resource="secrets", namespace=source),
        Attributes("create", resource="pods", namespace=source),
        operation_permission("create", source),
    ):
        check(user, permission, view, explanation)
