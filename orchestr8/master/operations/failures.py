"""Find the failed releases that the status and alerts report. Pure."""

from __future__ import annotations

from collections.abc import Iterator

from orchestr8.api.application import UPDATE_CAUSE
from orchestr8.api.operation import (
    FAILED,
    REHEARSAL_FAILED,
    REHEARSAL_IMPOSSIBLE,
    RELEASE,
    REWIND,
    WATCH,
    Operation,
    operation_command,
)
from orchestr8.master.access.operation_requests import operations_in
from orchestr8.problems import Problem, affected_object
from orchestr8.store.view import View


def failed_releases(view: View) -> Iterator[tuple[Problem, Operation]]:
    """Report unattended failures. A later release or rollback ends the problem, as does the record's expiry."""
    found = (each for each in operations_in(view) if each.spec.type in (RELEASE, WATCH, REWIND))
    ordered = sorted(found, key=lambda each: each.status.arrival)
    for (namespace, name), each in {(e.namespace, e.spec.target.partition("/")[2]): e for e in ordered}.items():
        status = each.status
        hurts = affected_object("application", namespace, name)
        remedy = operation_command("follow", each.name, namespace)
        if status.phase == FAILED and each.spec.type == WATCH and status.result:
            remedy = (status.error and status.error.hint) or remedy
            reason, cause = "ErrorsAfterRelease", status.message
        elif status.phase == FAILED and status.change_cause.startswith(UPDATE_CAUSE):
            reason = "UpdateFailed"
            cause = f"the {status.change_cause} failed: {status.message}"
        elif each.is_finished and status.error and status.error.reason in (REHEARSAL_FAILED, REHEARSAL_IMPOSSIBLE):
            reason, cause = "RehearsalFailed", status.message
        else:
            continue
        yield Problem(reason=reason, cause=cause, hurts=hurts, remedy=remedy, lasting=True), each
