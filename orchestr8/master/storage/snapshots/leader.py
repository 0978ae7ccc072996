"""Run the pending snapshot operations on the leader, and retry each until it succeeds or is obsolete."""

from __future__ import annotations

from collections.abc import Callable
from contextlib import suppress
from typing import Any

import trio

from orchestr8.error_boundary import raising
from orchestr8.errors import Conflict, Expired, Orchestr8Error
from orchestr8.master.apiserver.deps import FeatureDeps
from orchestr8.master.controllers.transactions import transactions
from orchestr8.master.state.events import record_events
from orchestr8.master.state.protocols import TransactionProposer
from orchestr8.master.storage.access.streams import call_node
from orchestr8.master.storage.snapshots import operations
from orchestr8.master.storage.snapshots.binding import NAME
from orchestr8.master.storage.snapshots.objects import CONTENT_KIND, SNAPSHOT_KIND
from orchestr8.master.storage.snapshots.operations import Operation
from orchestr8.store.command import Key
from orchestr8.store.plan import Plan
from orchestr8.store.view import View
from orchestr8.util.retries import Attempts, Backoff
from orchestr8.util.wakeup import Wakeup

_BACKOFF = Backoff(1.0, 30.0)
_REQUESTS_PER_METHOD = 2  # on each node; limited per method, so that long copies do not delay snapshots
_WRITE_ATTEMPTS = 5


async def run_volume_operations(leadership: TransactionProposer, deps: FeatureDeps) -> None:
    """Run for one leadership term, until cancelled."""
    await _Runner(leadership, deps).run()


class _Runner:
    def __init__(self, leadership: TransactionProposer, deps: FeatureDeps) -> None:
        self._leadership = leadership
        self._deps = deps
        self._changed = Wakeup()
        self._running: dict[Key, tuple[Operation[Any], trio.CancelScope]] = {}
        self._limiters: dict[tuple[str, str], trio.CapacityLimiter] = {}

    async def run(self) -> None:
        async with trio.open_nursery() as nursery:
            for kind in ("PersistentVolume", CONTENT_KIND, SNAPSHOT_KIND):
                nursery.start_soon(self._watch, Key(kind, "", ""))
            while True:
                await self._changed.wait()
                pending = {each.subject: each for each in operations.pending_operations(self._deps.store.view())}
                for subject, (operation, scope) in self._running.items():
                    if pending.get(subject) != operation:
                        scope.cancel()
                for subject in sorted(pending.keys() - self._running.keys()):
                    self._running[subject] = (pending[subject], trio.CancelScope())
                    nursery.start_soon(self._complete, *self._running[subject])
                in_use = {(operation.node, operation.method.name) for operation, _ in self._running.values()}
                self._limiters = {key: each for key, each in self._limiters.items() if key in in_use}

    async def _watch(self, topic: Key) -> None:
        while True:
            with suppress(Expired):
                async with self._deps.store.watch(self._deps.store.revision, topic) as changes:
                    self._changed.set()
                    async for _ in changes:
                        self._changed.set()
            await trio.lowlevel.checkpoint()

    async def _complete(self, operation: Operation[Any], scope: trio.CancelScope) -> None:
        delay_seconds = _BACKOFF.first_seconds
        with scope:
            while operations.operation_for(self._deps.store.view(), operation.subject) == operation:
                await self._attempt(operation)
                await trio.sleep(delay_seconds)  # after a success, the resulting change cancels this wait
                delay_seconds = _BACKOFF.following(delay_seconds)
        del self._running[operation.subject]
        self._changed.set()

    async def _attempt(self, operation: Operation[Any]) -> None:
        key = (operation.node, operation.method.name)
        try:
            with raising(Orchestr8Error, "a volume operation", Orchestr8Error, key=operation.subject):
                async with self._limiters.setdefault(key, trio.CapacityLimiter(_REQUESTS_PER_METHOD)):
                    response = await call_node(self._deps.sessions, operation.node, operation.method, operation.request)
                await self._record(operation, lambda view: operations.plan_success(view, operation, response))
        except Orchestr8Error as error:
            reason, now = error.message, self._deps.clock.now()
            with suppress(Orchestr8Error):  # the next attempt reports it
                await self._record(operation, lambda view: operations.plan_failure(view, operation, reason, now))

    async def _record(self, operation: Operation[Any], decide: Callable[[View], Plan]) -> None:
        """Apply the plan, unless the operation became obsolete while the node worked on it."""
        deps = self._deps
        attempts = Attempts(_WRITE_ATTEMPTS)
        with suppress(Conflict):  # the operation is still pending, so it is repeated
            while True:
                view, now = deps.store.view(), deps.clock.now()
                if operations.operation_for(view, operation.subject) != operation:
                    return
                plan = decide(view)
                txns = transactions(view, operation.subject, plan, now, deps.names)
                events = record_events(view, ((NAME, each) for each in plan.events), now, deps.names)
                # The events go first, because the write ends the operation and thereby cancels this task.
                with suppress(Conflict):
                    if events.writes:
                        await self._leadership.propose(events)
                with attempts:
                    for txn in txns:
                        await self._leadership.propose(txn)
                    return
