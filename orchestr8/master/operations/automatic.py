"""Show the jobs that the leader starts by itself as Operations.

The need for such a job is stored elsewhere, so the job runs even if its Operation cannot be written or is deleted. Each
run overwrites the Operation of the previous one, which keeps scheduled work from piling up.
"""

from __future__ import annotations

import hashlib
from contextlib import suppress
from functools import partial
from typing import Any, NoReturn

import trio

from orchestr8.api.core.namespace import Namespace
from orchestr8.api.meta import ObjectMeta
from orchestr8.api.operation import AUTOMATIC_PREFIX, CANCELLED, FAILED, RUNNING, SUCCEEDED, Operation, OperationSpec
from orchestr8.errors import Orchestr8Error
from orchestr8.master.access.operation_requests import operations_in
from orchestr8.master.apiserver.deps import FeatureDeps
from orchestr8.master.operations.objects import find_operation, progress_fields, status_step
from orchestr8.master.operations.progress import Progress
from orchestr8.master.operations.writes import propose_steps
from orchestr8.master.state.batches import TransactionStep, key_of, transaction
from orchestr8.store.command import Delete
from orchestr8.store.view import View
from orchestr8.util.clock import to_seconds

_FIRST_PROGRESS_SECONDS, _PROGRESS_SECONDS = 1.0, 10.0
_TARGET_CHARS = 200


class AutomaticRecord:
    """The Operation of one job. Nothing is written while the job waits, which is until it reports its first step."""

    def __init__(self, deps: FeatureDeps, namespace: str, spec: OperationSpec, progress: Progress) -> None:
        self._deps = deps
        self._namespace = namespace
        self._spec = spec
        self._progress = progress
        self._written: dict[str, Any] = {}
        self._failure = ""

    async def write_progress(self) -> NoReturn:
        while True:
            await trio.sleep(_PROGRESS_SECONDS if self._written else _FIRST_PROGRESS_SECONDS)
            fields = progress_fields(self._progress.line)
            if not self._failure or fields["bytes"]:  # a job that keeps failing must not keep writing
                await self._write(phase=RUNNING, **fields)

    async def succeeded(self, result: object) -> None:
        self._failure = ""
        await self._write(phase=SUCCEEDED, result=result, message="", step="", progress="")

    async def failed(self, message: str) -> None:
        self._failure = message
        await self._write(phase=RUNNING, message=message, step="", progress="")

    async def close(self) -> None:
        """Record that the job is no longer needed."""
        if self._written.get("phase") == RUNNING:
            await self._write(phase=FAILED if self._failure else CANCELLED, message=self._failure or "no longer needed")

    async def _write(self, **fields: Any) -> None:
        if self._progress.has_begun and fields != self._written:
            with suppress(Orchestr8Error):
                await propose_steps(self._deps, partial(self._step, fields))
                self._written = fields

    def _step(self, fields: dict[str, Any], view: View) -> TransactionStep | None:
        now, namespace = to_seconds(self._deps.clock.now()), view.get(Namespace, "", self._namespace)
        if namespace is None or namespace.metadata.deletion_timestamp:
            return None
        target = self._spec.target.replace("/", "-")
        if len(target) > _TARGET_CHARS:
            target = hashlib.sha256(target.encode()).hexdigest()
        name = f"{AUTOMATIC_PREFIX}{self._spec.type.lower()}-{target}"
        stored = find_operation(view, self._namespace, name)
        if stored is not None and self._written:
            return status_step(view, stored, now, **fields)
        fresh = ObjectMeta(name=name, namespace=self._namespace, uid=self._deps.names.uid(), creation_timestamp=now)
        operation = Operation.new(stored.obj.metadata if stored is not None else fresh, self._spec)
        return status_step(view, operation, now, started_at=now, **fields)


async def remove_interrupted_records(deps: FeatureDeps) -> None:
    """Delete the unfinished records of an earlier leader. The jobs that are still needed write theirs again."""
    for each in operations_in(deps.store.view()):
        if each.is_automatic and not each.is_finished:
            step = TransactionStep((), (Delete(key_of(each.obj)),))
            with suppress(Orchestr8Error):  # it expires anyway
                await deps.store.propose(transaction(deps.names.uid(), [step]))
