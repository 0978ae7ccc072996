"""Run the scheduler while this master leads: follow the store, decide in rounds, commit the decisions.

This is the only file of the scheduler that waits. It is one task: a round starts when pods are ready to be tried and
this master has followed all changes up to its own last commit. Whatever changes meanwhile is taken up by the next
round, which is what batches work under load. A round is small enough (``_ROUND_PODS``, ``_ROUND_RATINGS``) that the
process stays responsive.

Every commit is a transaction that holds only while this master leads. When one does not go through it is halved until
the decision that spoils it stands alone, and that pod is tried again on newer facts.
"""

from __future__ import annotations

import functools
import math
from collections.abc import Awaitable, Callable
from typing import Protocol

import structlog
import trio

from orchestr8.clock import Clock
from orchestr8.errors import AlreadyExists, Conflict, Expired, NotFound, Orchestr8Error
from orchestr8.master import protocols
from orchestr8.master.batches import TransactionStep, step_batches, transaction
from orchestr8.master.controllers.disruption import eviction_allowance
from orchestr8.master.protocols import TransactionProposer
from orchestr8.master.scheduler.cluster import SchedulerCache, in_dependency_order
from orchestr8.master.scheduler.cycle import schedule
from orchestr8.master.scheduler.decisions import (
    ReservedVolumes,
    SchedulingDecision,
    binding_decisions,
    pending_decision,
    transaction_step,
)
from orchestr8.master.scheduler.framework import ClusterEvent
from orchestr8.master.scheduler.info import PodInfo
from orchestr8.master.scheduler.queue import SchedulingQueue
from orchestr8.names import NameGenerator
from orchestr8.store.view import Change, View

_ROUND_PODS = 500
_ROUND_RATINGS = 15_000  # families times nodes looked at in one round: some 20 ms, or 100 when none of them fits
_ROUND_COMPARISONS = 50_000  # pods times nodes in one round where pods ask something of others: some 100 ms
_READ_AT_ONCE = 500
FULL_PASS_SECONDS = 30.0
# A waiting pod's message names counts that change with every placement: it is rewritten no more often than this.
MESSAGE_INTERVAL_SECONDS = 5.0
_RETRY_SECONDS = 0.5

_log = structlog.get_logger("orchestr8.scheduler")


class LeaderStore(protocols.StateReader, Protocol):
    """Reads the state as ``StateReader`` does, and calls back while this master leads."""

    async def while_leading(self, fn: Callable[[TransactionProposer], Awaitable[None]]) -> None: ...


async def run_scheduler(store: LeaderStore, clock: Clock, names: NameGenerator) -> None:
    """Place pods whenever this master leads; never returns."""
    await store.while_leading(functools.partial(schedule_while_leading, store=store, clock=clock, names=names))


async def schedule_while_leading(
    leadership: TransactionProposer, *, store: LeaderStore, clock: Clock, names: NameGenerator
) -> None:
    """Place pods during one term of leadership, until cancelled from outside."""
    while True:
        try:
            await _Scheduler(leadership, store, clock, names, await read_cache(store.view())).run()
        except Expired:
            _log.info("scheduler fell behind the changes and starts from the whole state")


async def read_cache(view: View) -> SchedulerCache:
    """Build the cache from the state as it is now, in turns: a new leader with many pods must go on sending
    heartbeats."""
    cluster = SchedulerCache(view.revision)
    for i, stored in enumerate(in_dependency_order(view)):
        cluster.put(stored.obj)
        if i % _READ_AT_ONCE == 0:
            await trio.lowlevel.checkpoint()
    return cluster


def next_round(queue: SchedulingQueue, cluster: SchedulerCache) -> list[PodInfo]:
    """Take as many pods from the queue as one round may decide about."""
    nodes = max(1, len(cluster.nodes()))
    pods_max = _ROUND_PODS
    if cluster.affinity.has_constraints:
        pods_max = min(pods_max, max(1, _ROUND_COMPARISONS // nodes))
    return queue.pop(pods_max, max(1, _ROUND_RATINGS // nodes))


class _Scheduler:
    """Follows the store, decides and commits during one term of leadership."""

    def __init__(
        self,
        leadership: TransactionProposer,
        store: LeaderStore,
        clock: Clock,
        names: NameGenerator,
        cluster: SchedulerCache,
    ) -> None:
        self._leadership = leadership
        self._store = store
        self._clock = clock
        self._names = names
        self._cluster = cluster
        self._queue = SchedulingQueue()
        self._cursor = 0
        self._placed: list[tuple[str, str]] = []
        self._reported_at: dict[tuple[str, str], float] = {}
        self._to_report: dict[tuple[str, str], SchedulingDecision] = {}
        for pod in self._cluster.pending_pods():
            self._take_in(pod)

    async def run(self) -> None:
        """Work until the store's history no longer has the next change (Expired)."""
        full_pass_at = trio.current_time() + FULL_PASS_SECONDS
        async with self._store.watch(self._cluster.revision) as changes:
            while True:
                while self._cluster.revision < self._store.revision:
                    self._follow(await anext(changes))
                self._check_placed()
                now = trio.current_time()
                if now >= full_pass_at:
                    self._queue.retry_all()
                    full_pass_at = now + FULL_PASS_SECONDS
                if self._queue or self._due(now):
                    await self._round()
                    continue
                with trio.move_on_at(min(full_pass_at, self._next_due())):
                    self._follow(await anext(changes))

    # -- following ------------------------------------------------------------------------------------

    def _follow(self, changes: list[Change]) -> None:
        events = ClusterEvent.NONE
        for change in changes:
            if change.revision <= self._cluster.revision:
                continue
            events |= self._cluster.apply(change)
            if change.key.kind == "Pod":
                key = (change.key.namespace, change.key.name)
                pod = self._cluster.pods.get(key)
                if pod is not None and pod.is_pending:
                    self._take_in(pod)
                else:
                    self._queue.discard(key)
                    self._reported_at.pop(key, None)
                    self._to_report.pop(key, None)
            for pod in self._cluster.take_changed_pods():
                if pod.is_pending:
                    self._take_in(pod)
        self._queue.retry_after(events)

    def _take_in(self, pod: PodInfo) -> None:
        if pod.gates:
            self._queue.discard(pod.key)
            message = f"Scheduling is held back by the pod's gates: {', '.join(pod.gates)}"
            self._to_report[pod.key] = SchedulingDecision(pod, reason="SchedulingGated", message=message)
        else:
            self._queue.add(pod)

    def _check_placed(self) -> None:
        """Try those again that still wait after our own commits were followed: they were not placed after all."""
        for key in self._placed:
            pod = self._cluster.pods.get(key)
            if pod is not None and pod.is_pending:
                self._take_in(pod)
        self._placed = []

    # -- deciding and committing ----------------------------------------------------------------------

    async def _round(self) -> None:
        pods = next_round(self._queue, self._cluster)
        view = self._store.view()  # nothing is awaited until all is decided
        protected = functools.partial(eviction_allowance, view, self._clock.now())
        plan = schedule(pods, self._cluster, self._cursor, protected)
        self._cursor = plan.cursor
        for binding in plan.placements:
            self._to_report.pop(binding.pod.key, None)
        decisions = binding_decisions(plan, view)
        nominated = {each.pod.key: each for each in plan.nominations}
        preempting: list[SchedulingDecision] = []
        for pod, refusal in plan.unschedulable:
            decision = pending_decision(pod, refusal, nominated.get(pod.key))
            if decision.victims or decision.nominated_node not in ("", pod.nominated_node):
                preempting.append(decision)  # at once, and looked at again behind the commit
                self._to_report.pop(pod.key, None)
            else:
                self._queue.add_unschedulable(pod, refusal.retry_events)
                self._to_report[pod.key] = decision
        decisions += preempting
        now = trio.current_time()
        for decision in self._due(now):
            del self._to_report[decision.pod.key]
            self._reported_at[decision.pod.key] = now
            decisions.append(decision)
        committed = await self._commit(decisions)
        self._placed = [*(each.pod.key for each in plan.placements), *(each.pod.key for each in preempting)]
        if not committed:
            late = (each for each in decisions if not each.node_name and not each.victims)
            self._to_report = {each.pod.key: each for each in late} | self._to_report
        await trio.sleep(0 if committed else _RETRY_SECONDS)

    def _due(self, now: float) -> list[SchedulingDecision]:
        return [decision for key, decision in self._to_report.items() if now >= self._report_at(key)][:_ROUND_PODS]

    def _next_due(self) -> float:
        return min((self._report_at(key) for key in self._to_report), default=math.inf)

    def _report_at(self, key: tuple[str, str]) -> float:
        return self._reported_at.get(key, -math.inf) + MESSAGE_INTERVAL_SECONDS

    async def _commit(self, decisions: list[SchedulingDecision]) -> bool:
        """Propose the decisions; return whether the store took them, apart from those that had become void."""
        view, now = self._store.view(), self._clock.now()
        reserved = ReservedVolumes()
        steps = [
            (each, made)
            for each in decisions
            if (made := transaction_step(each, view, now, self._names, reserved)) is not None
        ]
        for batch in step_batches(steps):
            if not await self._propose(batch):
                return False
        return True

    async def _propose(self, batch: list[tuple[SchedulingDecision, TransactionStep]]) -> bool:
        try:
            await self._leadership.propose(transaction(self._names.uid(), [each for _, each in batch]))
        except (Conflict, NotFound, AlreadyExists) as error:
            if len(batch) == 1:
                _log.debug("decision overtaken", pod="/".join(batch[0][0].pod.key), error=error.message)
                return True
            middle = len(batch) // 2
            return await self._again(batch[:middle]) and await self._again(batch[middle:])
        except Orchestr8Error as error:
            _log.warning("decisions not committed", decisions=len(batch), code=error.code, error=error.message)
            return False
        return True

    async def _again(self, batch: list[tuple[SchedulingDecision, TransactionStep]]) -> bool:
        return await self._commit([decision for decision, _ in batch])
