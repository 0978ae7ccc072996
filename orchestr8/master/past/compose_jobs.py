"""Make `compose up` run a Job again after a rollback with data has undone its work. Pure."""

from __future__ import annotations

import datetime as dt

from orchestr8.api.meta import with_metadata
from orchestr8.api.workloads.jobs import Job
from orchestr8.applications.boundary import Ref, Scope
from orchestr8.compose.objects import SPEC_DIGEST
from orchestr8.master.state.batches import TransactionStep
from orchestr8.master.state.boundaries import boundaries_in
from orchestr8.master.storage.access.lock_steps import put_step
from orchestr8.store.view import View

_UNDONE = "rolled-back"  # differs from every digest, so the Job counts as changed


def outdate_jobs_step(view: View, namespace: str, scope: Scope, restored_to: dt.datetime) -> TransactionStep | None:
    """Return the step that marks the scope's Jobs that had not completed by then. They may have written the data."""
    own = boundaries_in(view, namespace).of(scope).own
    since = restored_to.replace(microsecond=0)  # completion times are whole seconds
    marked = [
        with_metadata(each, annotations=each.metadata.annotations | {SPEC_DIGEST: _UNDONE})
        for each in view.list(Job, namespace)
        if Ref("Job", each.metadata.name) in own
        and each.metadata.annotations.get(SPEC_DIGEST, _UNDONE) != _UNDONE
        and (each.status.completion_time or since) >= since
    ]
    return put_step(marked) if marked else None
