"""The leader's jobs that send the requests of operations.py to the nodes: snapshots, clones and growth."""

from __future__ import annotations

from collections.abc import Callable, Iterator
from contextlib import suppress
from functools import partial
from typing import Any

import msgspec

from orchestr8.api.core.events import PurgedData
from orchestr8.api.operation import OperationSpec
from orchestr8.api.storage.volume import PersistentVolume
from orchestr8.errors import Conflict
from orchestr8.master.apiserver.deps import FeatureDeps
from orchestr8.master.controllers.transactions import transactions
from orchestr8.master.operations.runner import LeaderJob, StartedJob
from orchestr8.master.operations.turns import TurnLimit
from orchestr8.master.operations.writes import emit_event
from orchestr8.master.storage.access.streams import call_node
from orchestr8.master.storage.purges import record_purge
from orchestr8.master.storage.snapshots import objects, operations
from orchestr8.master.storage.snapshots.binding import NAME
from orchestr8.master.storage.snapshots.operations import NodeRequest
from orchestr8.rpc.methods.volumes import SNAPSHOT_DELETE, VOLUME_CLONE
from orchestr8.store.plan import Plan
from orchestr8.store.view import View
from orchestr8.util.retries import Attempts

_REQUESTS_PER_METHOD = 2  # on each node; limited per method, so that long copies do not delay snapshots
_WRITE_ATTEMPTS = 5


def snapshot_jobs(deps: FeatureDeps) -> Iterator[LeaderJob]:
    view = deps.store.view()
    for each in operations.pending_operations(view):
        key = each.subject, each.node, each.method.name, msgspec.json.encode(each.request)
        job = LeaderJob(key, partial(_send, deps, each), report=partial(_report, deps, each))
        volume = view.get(PersistentVolume, "", each.subject.name) if each.method is VOLUME_CLONE else None
        if volume is not None and (claim := volume.spec.claim_ref) is not None:
            job = job._replace(namespace=claim.namespace or "", shown_as=OperationSpec("Clone", claim.name or ""))
        yield job


async def _send(deps: FeatureDeps, request: NodeRequest[Any], run: StartedJob) -> None:
    on_node = TurnLimit((request.node, request.method.name), _REQUESTS_PER_METHOD)
    async with run.turn(on_node, TurnLimit(request.subject, 1)):
        if operations.operation_for(view := deps.store.view(), request.subject) != request:
            return
        deleted = objects.get(view, *request.subject) if request.method is SNAPSHOT_DELETE else None
        snapshot = objects.snapshot_of(view, deleted) if deleted is not None else None
        run.progress.step(f"waiting for node {request.node}")
        response = await call_node(deps.sessions, request.node, request.method, request.request)
        run.must_finish = True
        if deleted is not None:
            owner = (objects.text(deleted, f"spec.volumeSnapshotRef.{each}") for each in ("namespace", "name"))
            data = PurgedData("snapshot", request.request.id, *owner)
            await record_purge(deps, data, f"system:{NAME}", request.node, snapshot)
        await _record(deps, request, lambda view: operations.plan_success(view, request, response))


async def _report(deps: FeatureDeps, request: NodeRequest[Any], reason: str) -> None:
    await _record(deps, request, lambda view: operations.plan_failure(view, request, reason, deps.clock.now()))


async def _record(deps: FeatureDeps, request: NodeRequest[Any], decide: Callable[[View], Plan]) -> None:
    """Apply the plan, unless the request became obsolete while the node worked on it."""
    attempts = Attempts(_WRITE_ATTEMPTS)
    with suppress(Conflict):  # the request is still pending, so it is repeated
        while operations.operation_for(view := deps.store.view(), request.subject) == request:
            plan = decide(view)
            with attempts:
                for txn in transactions(view, request.subject, plan, deps.clock.now(), deps.names):
                    await deps.store.propose(txn)
                for event in plan.events:
                    await emit_event(deps, NAME, event)
                return
