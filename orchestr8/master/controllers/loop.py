"""Run all controllers while this master is the leader: watch the store, reconcile changed keys, propose the writes.

Each controller has its own queue and task, so a blocked controller does not delay the others. A round takes the keys
that are due, reconciles them against one view without yielding, and then proposes their transactions concurrently. A
transaction is retried with the same request ID until its outcome is known, so a later reconcile never duplicates work
that is still in progress. If the transaction is rejected, the key is requeued with backoff, and plans that keep failing
are reported in an event. A key whose reconcile is expensive may have to wait before its next one
(policy/cpu_shares.py).

A missed change only causes a delay, because every controller resyncs all its keys every FULL_PASS_SECONDS. An
unexpected exception is logged, recorded as an event on the object, and fails only that object's reconcile. Objects are
user input, and one that triggers a bug must not crash one leader after another.
"""

from __future__ import annotations

import math
from collections import defaultdict
from collections.abc import Awaitable, Callable, Iterator, Sequence
from contextlib import contextmanager, suppress
from dataclasses import dataclass
from itertools import chain

import structlog
import trio

from orchestr8 import limits
from orchestr8.error_boundary import UNFORESEEN_ERROR, ErrorBoundary, run_with_restarts
from orchestr8.errors import (
    AlreadyExists,
    Conflict,
    DeadlineExceeded,
    Expired,
    Forbidden,
    NotFound,
    Orchestr8Error,
    OutcomeUnknown,
    TooManyRequests,
    Unavailable,
)
from orchestr8.master.controllers import Controller, Denial, Moment
from orchestr8.master.controllers.denials import denial_event, denial_of
from orchestr8.master.controllers.event_writer import EventWriter
from orchestr8.master.controllers.key_queue import KeyQueue
from orchestr8.master.controllers.transactions import lazy_transactions, within_namespace_limits
from orchestr8.master.controllers.warm_ups import SLICE_SECONDS, warm_up
from orchestr8.master.policy.cpu_shares import CpuShares
from orchestr8.master.state import events
from orchestr8.master.state.batches import key_of
from orchestr8.master.state.protocols import StateReader, TransactionProposer
from orchestr8.store.command import Key, Txn
from orchestr8.store.plan import Plan, PlannedEvent, UpdateStatus
from orchestr8.store.view import Change, View
from orchestr8.util.clock import Clock
from orchestr8.util.names import NameGenerator
from orchestr8.util.retries import Backoff

FULL_PASS_SECONDS = 300.0
KEYS_AT_ONCE = 64
_ROUND_SECONDS = 0.02  # time limit for one round, so that other tasks in this process can run
_PROPOSE_SECONDS = 5.0
_RETRY_SECONDS = 0.2
_BACKOFF_SECONDS_FIRST = 0.01
_REJECTED_BACKOFF_SECONDS_FIRST = 1.0
_BACKOFF_SECONDS_MAX = 10.0
_REPORT_AFTER_SECONDS, _REPORT_AFTER_FAILURES = 10.0, 4  # a few conflicts in a row are normal
_STALE_PLAN_ERRORS = (Conflict, AlreadyExists, NotFound)
_RETRYABLE_ERRORS = (Unavailable, OutcomeUnknown, TooManyRequests, DeadlineExceeded)

# Admission hook that takes (controller name, transaction) and returns the possibly mutated transaction, or raises
# WritesDenied. See apiserver/admission/own_writes.py.
AdmitTransaction = Callable[[str, Txn], Awaitable[Txn]]

_log = structlog.get_logger("orchestr8.controllers")


async def run(
    selected: Sequence[Controller],
    leadership: TransactionProposer,
    store: StateReader,
    clock: Clock,
    names: NameGenerator,
    admit: AdmitTransaction | None = None,
    eviction_seconds: int = limits.EVICTION_SECONDS,
) -> None:
    """Run these controllers until cancelled."""
    async with trio.open_nursery() as nursery:
        context = _Context(leadership, store, clock, names, admit or _admit_unchanged, eviction_seconds)
        workers = [_Worker(controller, context) for controller in selected]
        for worker in workers:
            nursery.start_soon(run_with_restarts, "a controller", worker.run)
        nursery.start_soon(run_with_restarts, "the controllers' events", context.events.run)
        nursery.start_soon(_resync_periodically, workers, store, clock)
        await _watch_changes(workers, store, clock)


async def _admit_unchanged(controller: str, txn: Txn) -> Txn:
    return txn


async def _watch_changes(workers: Sequence[_Worker], store: StateReader, clock: Clock) -> None:
    """Watch the store and queue the keys that each change affects."""
    present: list[str] = []
    by_kind: dict[str, list[_Worker]] = {}  # valid until the set of kinds in the cluster changes
    while True:
        since = store.revision
        await _resync(workers, store, clock)
        try:
            async with store.watch(since) as changes:
                async for batch in changes:
                    view, started = store.view(), clock.processor_seconds()
                    if view.kinds() != present:
                        present, by_kind = view.kinds(), {}
                    for change in batch:
                        kind = change.key.kind
                        if kind not in by_kind:
                            by_kind[kind] = [worker for worker in workers if worker.watches(kind, present)]
                        for worker in by_kind[kind]:
                            worker.queue_change(change, view)
                        if clock.processor_seconds() - started >= SLICE_SECONDS:  # one pod can affect many selectors
                            await trio.lowlevel.checkpoint()
                            view, started = store.view(), clock.processor_seconds()
        except Expired:
            _log.info("controllers fell behind the watch; resyncing from the full state")


async def _resync_periodically(workers: Sequence[_Worker], store: StateReader, clock: Clock) -> None:
    while True:
        await clock.sleep_unless_stepped(FULL_PASS_SECONDS)  # a step outdates every plan's ``wake_at``
        await _resync(workers, store, clock)


async def _resync(workers: Sequence[_Worker], store: StateReader, clock: Clock) -> None:
    for worker in workers:
        started = clock.processor_seconds()
        worker.queue_all_keys(store.view())
        if clock.processor_seconds() - started >= SLICE_SECONDS:  # many controllers read every pod
            await trio.lowlevel.checkpoint()


class _Context:
    """Shared state of all controllers."""

    def __init__(
        self,
        leadership: TransactionProposer,
        store: StateReader,
        clock: Clock,
        names: NameGenerator,
        admit: AdmitTransaction,
        eviction_seconds: int,
    ) -> None:
        self._leadership = leadership
        self.events = EventWriter(store, clock, names, self.propose)
        self.store = store
        self.clock = clock
        self.names = names
        self.admit = admit
        self.eviction_seconds = eviction_seconds
        self.cpu_shares = CpuShares()

    def now(self) -> Moment:
        return Moment(self.clock.now(), self.clock.monotonic_seconds(), self.clock.skipped())

    async def propose(self, txn: Txn) -> None:
        """Propose until the outcome is known. Raises the state machine's error if it rejects the transaction."""
        while True:
            with trio.move_on_after(_PROPOSE_SECONDS):
                try:
                    await self._leadership.propose(txn)
                    return
                except _RETRYABLE_ERRORS as error:
                    _log.debug("retrying proposal", code=error.code)
            await trio.sleep(_RETRY_SECONDS)


@dataclass
class _Failures:
    """The consecutive failures of one key's plans.

    ``report_at`` is the earliest time of the next event, and ``reported_on`` is the object that got the last one.
    """

    report_at: float
    count: int = 0
    reported_on: Key | None = None
    denial: Denial | None = None
    keep_denial_until: float = 0.0


class _Worker:
    """The queue and reconcile loop of one controller."""

    def __init__(self, controller: Controller, context: _Context) -> None:
        self._controller = controller
        self._context = context
        self._queue = KeyQueue(controller.pause_seconds, controller.burst)
        self._failures: dict[Key, _Failures] = {}
        self._cpu_seconds: dict[Key, float] = defaultdict(float)  # of the keys in the current round
        self._woken = trio.Event()

    def watches(self, kind: str, present: Sequence[str]) -> bool:
        """Return whether a change of ``kind`` matters, given the kinds ``present`` in the cluster."""
        kinds, subjects = self._controller.kinds, self._controller.subjects
        return (kinds is None or kind in kinds) and (not subjects or any(each in present for each in subjects))

    def queue_change(self, change: Change, view: View) -> None:
        try:
            for key in self._controller.affected(change, view):
                self._queue.add(key)
                self._woken.set()
        except Exception:  # creating a boundary for every change would cost more than the work above
            with self._boundary(change.key):  # the next resync queues the keys
                raise

    def queue_all_keys(self, view: View) -> None:
        with ErrorBoundary(f"the {self._controller.name} controller"):
            for key in self._controller.all_keys(view):
                self._queue.add(key)
        self._woken.set()

    async def run(self) -> None:
        warm_up_seconds = 0.0
        while True:
            await self._wait_until_due()
            steps, context = self._controller.warm_caches, self._context
            if steps is not None:
                warm_up_seconds += await warm_up(steps, context.store.view(), context.clock)
            await self._run_round()
            if self._cpu_seconds:  # a round can be empty, for example at the end of a cooldown
                self._charge_round(warm_up_seconds)
                warm_up_seconds = 0.0

    @contextmanager
    def _measuring(self, key: Key) -> Iterator[None]:
        """Add the CPU time of a block, which must not await, to the cost of the key's reconcile."""
        started = self._context.clock.processor_seconds()
        try:
            yield
        finally:
            self._cpu_seconds[key] += self._context.clock.processor_seconds() - started

    def _charge_round(self, shared_seconds: float) -> None:
        """Hold back the round's keys that exceed their CPU share. ``shared_seconds`` is divided among the keys."""
        now = trio.current_time()
        for key, own_seconds in self._cpu_seconds.items():
            cpu_seconds = own_seconds + shared_seconds / len(self._cpu_seconds)
            if seconds := self._context.cpu_shares.charge(key, cpu_seconds, now):
                _log.debug("reconcile throttled", controller=self._controller.name, key="/".join(key), seconds=seconds)
                self._queue.hold(key, now, seconds)
        self._cpu_seconds.clear()

    async def _wait_until_due(self) -> None:
        await trio.lowlevel.checkpoint()
        while (due := self._queue.next_due()) > trio.current_time():
            self._woken = trio.Event()
            with trio.move_on_at(due) if due < math.inf else trio.CancelScope():
                await self._woken.wait()

    async def _run_round(self) -> None:
        view, now = self._context.store.view(), self._context.now()
        started = trio.current_time()
        decided: list[tuple[Key, Plan, Iterator[Txn] | None]] = []
        while len(decided) < KEYS_AT_ONCE and trio.current_time() - started < _ROUND_SECONDS:
            key = self._queue.pop(now.monotonic_seconds)
            if key is None:
                break
            with self._boundary(key) as boundary, self._measuring(key):
                plan = within_namespace_limits(view, key, self._controller.decide(view, key, now), now.wall)
                txns = lazy_transactions(view, key, plan, now.wall, self._context.names, self._context.eviction_seconds)
                first = next(txns, None)  # encoding all of a large plan at once would block the event loop
            if boundary.message:
                self._retry_later(key, now)
                continue
            self._queue.done(key, now.monotonic_seconds)
            if plan.wake_at is not None:
                seconds = max(0.0, (plan.wake_at - now.wall).total_seconds())
                self._queue.add_at(key, now.monotonic_seconds + seconds)
            decided.append((key, plan, None if first is None else chain([first], txns)))
        async with trio.open_nursery() as nursery:
            for key, plan, pending in decided:
                if pending is not None:
                    nursery.start_soon(self._execute, key, plan, pending, now)
                else:
                    self._succeeded(key, plan)

    def _boundary(self, key: Key) -> ErrorBoundary:
        name = self._controller.name

        def report(message: str) -> None:
            if (subject := self._context.store.view().stored(*key)) is not None:
                self._context.events.record(name, PlannedEvent(subject.obj, "Warning", UNFORESEEN_ERROR, message))

        return ErrorBoundary(f"the {name} controller", report, key=key)

    def _retry_later(self, key: Key, now: Moment) -> None:
        self._queue.done(key, now.monotonic_seconds)
        self._queue.add_at(key, now.monotonic_seconds + _BACKOFF_SECONDS_MAX)
        self._woken.set()

    async def _execute(self, key: Key, plan: Plan, txns: Iterator[Txn], now: Moment) -> None:
        with self._boundary(key) as boundary:
            await self._propose(key, plan, txns)
        if boundary.message:
            self._retry_later(key, now)

    async def _propose(self, key: Key, plan: Plan, txns: Iterator[Txn]) -> None:
        try:
            while True:
                with self._measuring(key):
                    txn = next(txns, None)
                if txn is None:
                    break
                await self._context.propose(await self._context.admit(self._controller.name, txn))
        except _STALE_PLAN_ERRORS as error:
            if self._failed(key, plan, error, _BACKOFF_SECONDS_FIRST):
                await self._propose_fallback(key, plan)
        except Orchestr8Error as error:
            name = self._controller.name
            _log.warning("plan rejected", controller=name, key="/".join(key), code=error.code, error=error.message)
            if isinstance(error, Forbidden):
                await self._propose_fallback(key, plan, self._denied(key, plan, error))
            else:
                self._failed(key, plan, error, _REJECTED_BACKOFF_SECONDS_FIRST)
                await self._propose_fallback(key, plan)
        else:
            self._succeeded(key, plan)

    async def _propose_fallback(self, key: Key, plan: Plan, denial: Denial | None = None) -> None:
        """Propose the status separately, because the rest of the fallback may be rejected too."""
        context, after_denial = self._context, self._controller.after_denial
        for is_status in (False, True):
            view, now = context.store.view(), context.now()
            if is_status and denial is not None and after_denial is not None:
                part = after_denial(view, key, now, denial)
            else:
                part = Plan(tuple(write for write in plan.fallback if isinstance(write, UpdateStatus) == is_status))
            txns = lazy_transactions(view, key, part, now.wall, context.names, context.eviction_seconds)
            with suppress(Orchestr8Error):  # the key is already requeued
                for txn in txns:
                    await context.propose(await context.admit(self._controller.name, txn))

    def _succeeded(self, key: Key, plan: Plan) -> None:
        failures = self._failures.pop(key, None)
        if failures is not None and failures.reported_on is not None:
            stored = self._context.store.view().stored(*failures.reported_on)
            if stored is not None:
                self._record(PlannedEvent(stored.obj, "Normal", events.RECONCILED, "Changes are applied again"))
        for event in plan.events:
            self._record(event)

    def _record(self, event: PlannedEvent) -> None:
        self._context.events.record(self._controller.name, event)

    def _back_off(self, key: Key, error: Orchestr8Error, first_seconds: float) -> tuple[_Failures, float]:
        """Count a failure and requeue the key. Return its failures and the time of the retry."""
        now = trio.current_time()
        failures = self._failures.setdefault(key, _Failures(now + _REPORT_AFTER_SECONDS))
        failures.count += 1
        _log.debug(
            "plan failed; requeuing with backoff", controller=self._controller.name, key="/".join(key), code=error.code
        )
        retry_at = now + Backoff(first_seconds, _BACKOFF_SECONDS_MAX).after(failures.count)
        self._queue.add_at(key, retry_at)
        self._woken.set()
        return failures, retry_at

    def _failed(self, key: Key, plan: Plan, error: Orchestr8Error, first_seconds: float) -> bool:
        """Requeue the key with backoff. Return whether its plans keep failing."""
        failures, _ = self._back_off(key, error, first_seconds)
        if failures.count < _REPORT_AFTER_FAILURES:
            return False
        if trio.current_time() >= failures.report_at:
            # Identical messages share one event, so omit the revisions that a conflict quotes.
            why = "another writer keeps changing the same objects" if isinstance(error, Conflict) else error.message
            self._report_failure(key, plan, failures, why)
        return True

    def _denied(self, key: Key, plan: Plan, error: Forbidden) -> Denial:
        """Requeue the key with backoff, and report the denial at once. Return the denial that the status should show.

        It changes at most once per backoff. Writing it to the status triggers the next attempt, so a message that
        differs each time would otherwise cause a busy loop.
        """
        failures, retry_at = self._back_off(key, error, _REJECTED_BACKOFF_SECONDS_FIRST)
        now, before = trio.current_time(), failures.denial
        if before is not None and now < failures.keep_denial_until:
            return before
        denial = denial_of(plan, error)
        failures.denial, failures.keep_denial_until = denial, retry_at
        subject = self._context.store.view().stored(*key)
        if subject is not None and (event := denial_event(subject.obj, denial)) is not None:
            self._record(event)
        if denial != before or now >= failures.report_at:
            self._report_failure(key, plan, failures, denial.message)
        return denial

    def _report_failure(self, key: Key, plan: Plan, failures: _Failures, why: str) -> None:
        subject = self._context.store.view().stored(*key)
        regarding = subject.obj if subject is not None else plan.writes[0].obj  # some keys name no object
        failures.report_at = trio.current_time() + events.FAILED_RECONCILE_INTERVAL_SECONDS
        failures.reported_on = key_of(regarding)
        self._record(PlannedEvent(regarding, "Warning", events.FAILED_RECONCILE, events.FAILED_RECONCILE_PREFIX + why))
