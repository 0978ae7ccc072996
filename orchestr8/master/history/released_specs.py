"""Find the version of an Application to which a revert may return. Pure.

A revert releases the spec in the name of the user who reverts, so it must be one that has run before.
"""

from __future__ import annotations

import msgspec

from orchestr8.api.application import RELEASING, Application
from orchestr8.api.application import STORED_KIND as APPLICATION_KIND
from orchestr8.api.custom.object import CustomObject
from orchestr8.api.encoding import codec
from orchestr8.api.operation import SUCCEEDED
from orchestr8.applications.spec import differing_fields
from orchestr8.master.access.operation_requests import operations_in
from orchestr8.master.history.entry import DELETED, HistoryEntry
from orchestr8.store.view import View


def is_deleted_application(entry: HistoryEntry) -> bool:
    """Its objects have the user's edits, so a rewind without data restores them, and the leader adopts them."""
    is_deletion = (entry.key.kind, entry.reason) == (APPLICATION_KIND, DELETED)
    return is_deletion and bool(msgspec.json.decode(entry.before).get("status", {}).get("workloads"))


def released_version(json: bytes, outcome: bytes, view: View) -> bytes | None:
    """Return the version if it describes what ran, or else its ``outcome`` if that shows that it took effect.

    A version is recorded before its release, and may still hold the fields of another user's failed edit. The outcome,
    which is the object before its next revision, has neither flaw.
    """
    if _describes_workloads(written := _decode(json)):
        return json
    if not outcome or not _describes_workloads(later := _decode(outcome)):
        return json if _was_deployed(written, view) else None
    started, ended = written.status.current_release, later.status.current_release
    if ended and ended.phase == SUCCEEDED:
        is_edit = written.has_new_spec and ended.generation == written.generation
        is_deploy = not written.has_new_spec and started and started.operation == ended.operation
        if is_edit or is_deploy:
            return outcome
    return None if differing_fields(written.spec, later.spec) else outcome


def _describes_workloads(app: Application) -> bool:
    status, release = app.status, app.status.current_release
    # The condition stays until the controller has compared the spec with the objects, also if no release was needed.
    if app.has_new_spec or status.held_for or RELEASING in (status.health, status.ready and status.ready.reason):
        return False
    if release is None or release.phase == SUCCEEDED:
        return bool(status.version)
    return bool(status.workloads) and release.generation != app.generation


def _was_deployed(app: Application, view: View) -> bool:
    """Return whether a successful deploy wrote the spec. It must not have copied the fields of a failing release."""
    release, operations = app.status.current_release, operations_in(view, app.obj.metadata.namespace)
    own = next((each for each in operations if release and each.name == release.operation), None)
    if release is None or own is None or release.generation or app.has_new_spec or app.status.held_for:
        return False
    began, same = (
        own.obj.metadata.creation_timestamp,
        (each for each in operations if each.spec.target == own.spec.target),
    )
    failed = (
        each.status for each in same if each.status.phase != SUCCEEDED and each.status.arrival <= own.status.arrival
    )
    return own.status.phase == SUCCEEDED and all(
        began and each.updated_at and each.updated_at < began for each in failed
    )


def _decode(json: bytes) -> Application:
    obj = codec.decode(APPLICATION_KIND, json)
    assert isinstance(obj, CustomObject)
    return Application.of(obj)
