"""Who may copy a namespace, as a clone, a preview or a rehearsal. Pure."""

from __future__ import annotations

from orchestr8.api.access.rbac import DEVELOPER_ROLE
from orchestr8.api.access.rules import Attributes
from orchestr8.master.access.identity import Identity
from orchestr8.master.access.operation_requests import operation_permission
from orchestr8.master.apiserver.authorization import check
from orchestr8.master.state.copy_records import find_original
from orchestr8.store.view import View

NEEDS_ADMINISTRATOR = (
    "a clone needs a role such as cluster-admin, because it copies objects and data into a new namespace"
)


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
