"""Decide which writes are revisions: changes made through the API, and deletions of user-created objects. Pure.

Status updates, leases and the cluster's other own writes are not revisions. The deletion of a git source is one, so
that the revert of its namespace can bring it back.
"""

from __future__ import annotations

from typing import Any

import msgspec

from orchestr8.api.application import RELEASING, Application
from orchestr8.api.application import STORED_KIND as APPLICATION_KIND
from orchestr8.api.apply.last_applied import LAST_APPLIED
from orchestr8.api.custom.object import CustomObject
from orchestr8.api.meta import Object, controller_of
from orchestr8.api.operation import STORED_KIND as OPERATION_KIND
from orchestr8.api.well_known import DEPLOYMENT_REVISION, HOST_APPROVALS
from orchestr8.manifests import export
from orchestr8.master.history.entry import CREATED, DELETED, UPDATED, HistoryEntry
from orchestr8.master.history.timeline_notes import node_and_owner
from orchestr8.master.sources import record as sources
from orchestr8.store.stored import StoredObject
from orchestr8.store.view import Change

_IGNORED_KINDS = frozenset({"Event", "Lease", OPERATION_KIND})  # reverting an operation would run it again
# Annotations that tools use for bookkeeping. Older controllers use the last one as their lease.
_BOOKKEEPING_ANNOTATIONS = (
    LAST_APPLIED,
    DEPLOYMENT_REVISION,
    HOST_APPROVALS,
    "control-plane.alpha.kubernetes.io/leader",
)


def revision_of(change: Change) -> HistoryEntry | None:
    """Return the revision for a write, if any. A deletion counts when it is requested, not when it completes."""
    before, after = change.before, change.after
    if change.key.kind in _IGNORED_KINDS or (before is None and not change.author):
        return None
    if before is None:
        return _entry(change, CREATED, None, after)
    if before.obj.metadata.deletion_timestamp is not None:
        is_rescued = after is not None and after.obj.metadata.deletion_timestamp is None and change.author
        return _entry(change, CREATED, None, after) if is_rescued else None
    if after is None or after.obj.metadata.deletion_timestamp is not None:
        is_revision = change.author or sources.is_record(change.key) or _is_user_created(before)
        return _entry(change, DELETED, before, None) if is_revision else None
    if (change.author or _follows_user(before)) and _authored(before.obj) != _authored(after.obj):
        return _entry(change, UPDATED, before, after)
    return None


def _entry(change: Change, reason: str, before: StoredObject | None, after: StoredObject | None) -> HistoryEntry:
    newest = after or before
    assert newest is not None
    node, owner = node_and_owner(newest.obj)
    return HistoryEntry(
        change.revision,
        change.unix_millis,
        change.key,
        reason,
        change.author,
        node=node,
        owner=owner,
        before=before.json if before is not None else b"",
        after=after.json if after is not None else b"",
    )


def _follows_user(before: StoredObject) -> bool:
    """An Application's spec follows `deploy` and edits of its objects. The end of a release is no edit to revert."""
    if before.kind != APPLICATION_KIND or not isinstance(before.obj, CustomObject):
        return False
    return Application.of(before.obj).status.health != RELEASING


def _is_user_created(stored: StoredObject) -> bool:
    return controller_of(stored.obj) is None and not export.is_created_by_cluster(msgspec.json.decode(stored.json))


def _authored(obj: Object) -> tuple[Any, ...]:
    """Return the fields that distinguish two revisions, without decoding or copying anything large."""
    meta = obj.metadata
    annotations = {key: text for key, text in meta.annotations.items() if key not in _BOOKKEEPING_ANNOTATIONS}
    if isinstance(obj, CustomObject):
        return meta.labels, annotations, {name: item for name, item in obj.content.items() if name != "status"}
    return meta.labels, annotations, msgspec.structs.asdict(obj) | {"metadata": None, "status": None}
