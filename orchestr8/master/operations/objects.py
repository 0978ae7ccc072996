"""Read stored Operations, and compute the changes to their status. Pure."""

from __future__ import annotations

import datetime as dt
from typing import Any

from orchestr8 import limits
from orchestr8.api.custom.object import CustomObject
from orchestr8.api.operation import STORED_KIND, Operation
from orchestr8.api.operation_limits import shorten_status
from orchestr8.master.access.operation_requests import is_sealed, sealed
from orchestr8.master.state.batches import TransactionStep, put, unchanged
from orchestr8.store.view import View
from orchestr8.util.clock import to_seconds
from orchestr8.util.sizes import format_size


def find_operation(view: View, namespace: str, name: str) -> Operation | None:
    stored = view.stored(STORED_KIND, namespace, name)
    return Operation.of(stored.obj) if stored is not None and isinstance(stored.obj, CustomObject) else None


def predates_restore(view: View, revision: int) -> bool:
    """Return whether the cluster's state may have been restored since ``revision``, as revisions then jump."""
    return view.revision - revision >= limits.RESTORE_REVISIONS


def progress_fields(line: dict[str, Any]) -> dict[str, Any]:
    """Return the fields of the status for a line of progress.py."""
    done, total, step = line["bytes"], line.get("total", 0), line.get("step", "")
    text = f"{min(100, 100 * done // total)}%" if total else format_size(done) if done else ""
    return {"bytes": done, "total_bytes": total, "step": step, "progress": text, "message": step}


def status_step(view: View, operation: Operation, now: dt.datetime, **changes: Any) -> TransactionStep:
    """Return the step that changes fields of the status. It renews a valid seal, and never adds one."""
    changed = operation.with_status(**shorten_status(changes), updated_at=to_seconds(now), revision=view.revision)
    if is_sealed(view, operation):
        changed = sealed(view, changed)
    return TransactionStep((unchanged(operation.obj),), (put(changed.obj),))
