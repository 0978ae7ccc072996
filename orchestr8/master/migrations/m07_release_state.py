"""Complete the state of a release that feb1bfb6 has left unfinished, so that it can be resumed or undone.

That version released only single containers, so the state did not name the objects, which have the application's name.
"""

from __future__ import annotations

from typing import Any

from orchestr8.api.custom.object import CustomObject
from orchestr8.api.operation import RELEASE, STORED_KIND, Operation
from orchestr8.applications.hosts import HostChange
from orchestr8.applications.release_request import ReleaseRequest
from orchestr8.applications.restore_point import PlannedRestorePoint
from orchestr8.master.access.operation_requests import is_sealed, sealed
from orchestr8.master.migrations.migration import Migration
from orchestr8.master.state.concealment import conceal, reveal
from orchestr8.store.view import View


def _convert(obj: CustomObject, view: View) -> CustomObject:
    operation = Operation.of(obj)
    if operation.spec.type != RELEASE or operation.is_finished or not isinstance(operation.status.state, str):
        return obj
    if not is_sealed(view, operation):  # the leader refuses to run it, and the new seal must not change that
        return obj
    state = reveal(view, operation.status.state, dict[str, Any])
    if state.get("planned_at"):
        return obj
    state["planned_at"] = operation.status.updated_at or obj.metadata.creation_timestamp
    if not (state.get("main") or state.get("project") or state.get("databases")):
        app = reveal(view, operation.spec.parameters["request"], ReleaseRequest).application
        key = ("Deployment", app.name)
        state |= {
            "main": app.name,
            "ingress": app.name,
            "hosts": HostChange.of(app),
            "restarted": [key] if state["changes_pods"] else [],
            "restore_point": PlannedRestorePoint(key, state.get("image", "")) if state["runs_command"] else None,
        }
    return sealed(view, operation.with_status(state=conceal(view, state, obj.metadata.uid))).obj


MIGRATION = Migration(kinds=(STORED_KIND,), marker='"state"', convert=_convert)
