"""Run all controllers while this master leads: follow the store, decide about changed keys, propose the writes.

A controller has its own queue and its own task, so that one that waits holds up no other. A round takes the keys that
are due, decides all of them on one view without waiting in between, and then proposes their transactions side by side.
A transaction is repeated under its own request id until its outcome is known, so that a look at the newer view never
repeats work that is still under way. A refused one is decided again after a back-off.

Missing a change costs time, never correctness: every FULL_PASS_SECONDS each controller looks at everything. An
unforeseen error is logged, shown as an event of the object, and costs only this object its look: users write objects,
and one that triggers a bug must not end leader after leader.
"""

from __future__ import annotations

import math
from collections.abc import Awaitable, Callable, Sequence

import structlog
import trio

from orchestr8 import limits
from orchestr8.clock import Clock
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
from orchestr8.master import events
from orchestr8.master.controllers import Controller, Moment
from orchestr8.master.controllers.failure_detector import (
    NO_HOST_EVIDENCE,
    FailureDetector,
    HeartbeatTimes,
    HostEvidenceSource,
)
from orchestr8.master.controllers.key_queue import KeyQueue
from orchestr8.master.controllers.registry import ControllerSettings, controllers
from orchestr8.master.controllers.transactions import transactions, within_namespace_limits
from orchestr8.master.protocols import StateReader, TransactionProposer
from orchestr8.names import NameGenerator
from orchestr8.store.command import Key, Txn
from orchestr8.store.plan import Plan, PlannedEvent
from orchestr8.store.view import Change, View

FULL_PASS_SECONDS = 300.0
KEYS_AT_ONCE = 64
UNFORESEEN_ERROR = "UnforeseenError"  # reason of the event
_ROUND_SECONDS = 0.02  # decide no longer than this in one go: others run in this process too
_PROPOSE_SECONDS = 5.0
_RETRY_SECONDS = 0.2
_BACKOFF_SECONDS_FIRST = 0.01
_BACKOFF_SECONDS_MAX = 10.0
_NOTES_WAITING = 1_000  # more are dropped: events are for people, and the store comes first
_NOTES_AT_ONCE = 200
_NOTES_SECONDS = 0.2
_OVERTAKEN = (Conflict, AlreadyExists, NotFound)
_UNDECIDED = (Unavailable, OutcomeUnknown, TooManyRequests, DeadlineExceeded)

# (name of the controller, transaction) to the transaction as others want it: apiserver/admission/controller_pods.py.
# Raises Forbidden.
AdmitTransaction = Callable[[str, Txn], Awaitable[Txn]]

_log = structlog.get_logger("orchestr8.controllers")


async def run_controllers(
    leadership: TransactionProposer,
    store: StateReader,
    clock: Clock,
    names: NameGenerator,
    heartbeats: HeartbeatTimes,
    settings: ControllerSettings | None = None,
    admit: AdmitTransaction | None = None,
    evidence_source: HostEvidenceSource = NO_HOST_EVIDENCE,
) -> None:
    """Run all controllers during one term of leadership, until cancelled."""
    settings = settings or ControllerSettings()
    detector = FailureDetector(heartbeats, clock.monotonic_seconds(), settings.eviction_seconds, evidence_source)
    await run(controllers(settings, names, detector), leadership, store, clock, names, admit, settings.eviction_seconds)


async def run(
    which: Sequence[Controller],
    leadership: TransactionProposer,
    store: StateReader,
    clock: Clock,
    names: NameGenerator,
    admit: AdmitTransaction | None = None,
    eviction_seconds: int = limits.EVICTION_SECONDS,
) -> None:
    """Run these controllers until cancelled."""
    async with trio.open_nursery() as nursery:
        note_sender, note_receiver = trio.open_memory_channel[tuple[str, PlannedEvent]](_NOTES_WAITING)
        context = _Context(leadership, store, clock, names, note_sender, admit or _as_it_is, eviction_seconds)
        workers = [_Worker(controller, context) for controller in which]
        for worker in workers:
            nursery.start_soon(worker.run)
        nursery.start_soon(_record, context, note_receiver)
        nursery.start_soon(_pass_over_everything, workers, store)
        await _follow(workers, store)


async def _as_it_is(controller: str, txn: Txn) -> Txn:
    return txn


async def _follow(workers: Sequence[_Worker], store: StateReader) -> None:
    """Queue the keys that changes concern."""
    present: list[str] = []
    by_kind: dict[str, list[_Worker]] = {}  # for as long as the cluster has objects of the same kinds
    while True:
        since = store.revision
        _look_at_everything(workers, store)
        try:
            async with store.watch(since) as changes:
                async for batch in changes:
                    view = store.view()
                    if view.kinds() != present:
                        present, by_kind = view.kinds(), {}
                    for change in batch:
                        kind = change.key.kind
                        if kind not in by_kind:
                            by_kind[kind] = [worker for worker in workers if worker.concerns(kind, present)]
                        for worker in by_kind[kind]:
                            worker.queue_change(change, view)
        except Expired:
            _log.info("controllers fell behind the changes and start from the whole state")


async def _pass_over_everything(workers: Sequence[_Worker], store: StateReader) -> None:
    while True:
        await trio.sleep(FULL_PASS_SECONDS)
        _look_at_everything(workers, store)


def _look_at_everything(workers: Sequence[_Worker], store: StateReader) -> None:
    view = store.view()
    for worker in workers:
        worker.queue_everything(view)


class _Context:
    """Holds what all controllers share."""

    def __init__(
        self,
        leadership: TransactionProposer,
        store: StateReader,
        clock: Clock,
        names: NameGenerator,
        notes: trio.MemorySendChannel[tuple[str, PlannedEvent]],
        admit: AdmitTransaction,
        eviction_seconds: int,
    ) -> None:
        self._leadership = leadership
        self._notes = notes
        self.store = store
        self.clock = clock
        self.names = names
        self.admit = admit
        self.eviction_seconds = eviction_seconds

    def now(self) -> Moment:
        return Moment(self.clock.now(), self.clock.monotonic_seconds())

    def note(self, component: str, note: PlannedEvent) -> None:
        try:
            self._notes.send_nowait((component, note))
        except trio.WouldBlock:
            _log.debug("event dropped: too many at once", reason=note.reason)

    async def propose(self, txn: Txn) -> None:
        """Propose until the outcome is known. Raises what the state machine refuses the transaction with."""
        while True:
            with trio.move_on_after(_PROPOSE_SECONDS):
                try:
                    await self._leadership.propose(txn)
                    return
                except _UNDECIDED as error:
                    _log.debug("proposal repeated", code=error.code)
            await trio.sleep(_RETRY_SECONDS)


class _Worker:
    """Runs one controller."""

    def __init__(self, controller: Controller, context: _Context) -> None:
        self._controller = controller
        self._context = context
        self._timetable = KeyQueue(controller.pause_seconds)
        self._failures: dict[Key, int] = {}
        self._woken = trio.Event()

    def concerns(self, kind: str, present: Sequence[str]) -> bool:
        """Return whether a change of ``kind`` may concern it in a cluster with objects of the ``present`` kinds."""
        kinds, subjects = self._controller.kinds, self._controller.subjects
        return (kinds is None or kind in kinds) and (not subjects or any(each in present for each in subjects))

    def queue_change(self, change: Change, view: View) -> None:
        for key in self._controller.affected(change, view):
            self._timetable.add(key)
            self._woken.set()

    def queue_everything(self, view: View) -> None:
        for key in self._controller.all_keys(view):
            self._timetable.add(key)
        self._woken.set()

    async def run(self) -> None:
        while True:
            await self._until_due()
            await self._round()

    async def _until_due(self) -> None:
        await trio.lowlevel.checkpoint()
        while (due := self._timetable.next_due()) > trio.current_time():
            self._woken = trio.Event()
            with trio.move_on_at(due) if due < math.inf else trio.CancelScope():
                await self._woken.wait()

    async def _round(self) -> None:
        view, now = self._context.store.view(), self._context.now()
        started = trio.current_time()
        decided: list[tuple[Key, Plan, list[Txn]]] = []
        while len(decided) < KEYS_AT_ONCE and trio.current_time() - started < _ROUND_SECONDS:
            key = self._timetable.pop(now.monotonic_seconds)
            if key is None:
                break
            try:
                plan = within_namespace_limits(view, key, self._controller.decide(view, key, now), now.wall)
                txns = transactions(view, key, plan, now.wall, self._context.names, self._context.eviction_seconds)
            except Exception as error:  # noqa: BLE001 - see the head of this file
                self._record_error(view, key, now, error)
                continue
            self._timetable.done(key, now.monotonic_seconds)
            if plan.wake_at is not None:
                seconds = max(0.0, (plan.wake_at - now.wall).total_seconds())
                self._timetable.add_at(key, now.monotonic_seconds + seconds)
            decided.append((key, plan, txns))
        async with trio.open_nursery() as nursery:
            for key, plan, txns in decided:
                if txns:
                    nursery.start_soon(self._execute, key, plan, txns)
                else:
                    self._succeeded(key, plan)

    def _record_error(self, view: View, key: Key, now: Moment, error: Exception) -> None:
        name, subject = self._controller.name, view.stored(*key)
        _log.error("unforeseen error", controller=name, key="/".join(key), exc_info=error)
        if subject is not None:
            self._context.note(
                name, PlannedEvent(subject.obj, "Warning", UNFORESEEN_ERROR, f"{type(error).__name__}: {error}")
            )
        self._timetable.done(key, now.monotonic_seconds)
        self._timetable.add_at(key, now.monotonic_seconds + _BACKOFF_SECONDS_MAX)

    async def _execute(self, key: Key, plan: Plan, txns: list[Txn]) -> None:
        try:
            for txn in txns:
                await self._context.propose(await self._context.admit(self._controller.name, txn))
        except _OVERTAKEN as error:
            self._failed(key, error, _BACKOFF_SECONDS_FIRST)
        except Orchestr8Error as error:
            name = self._controller.name
            _log.warning("plan refused", controller=name, key="/".join(key), code=error.code, error=error.message)
            subject = self._context.store.view().stored(*key)
            if isinstance(error, Forbidden) and subject is not None:
                self._context.note(
                    name, PlannedEvent(subject.obj, "Warning", "FailedCreate", f"Error creating: {error.message}")
                )
            self._failed(key, error, 100 * _BACKOFF_SECONDS_FIRST)
        else:
            self._succeeded(key, plan)

    def _succeeded(self, key: Key, plan: Plan) -> None:
        self._failures.pop(key, None)
        for note in plan.events:
            self._context.note(self._controller.name, note)

    def _failed(self, key: Key, error: Orchestr8Error, first_seconds: float) -> None:
        failures = self._failures[key] = self._failures.get(key, 0) + 1
        _log.debug("plan overtaken", controller=self._controller.name, key="/".join(key), code=error.code)
        seconds = min(_BACKOFF_SECONDS_MAX, first_seconds * 2 ** min(failures - 1, 20))
        self._timetable.add_at(key, trio.current_time() + seconds)
        self._woken.set()


async def _record(context: _Context, notes: trio.MemoryReceiveChannel[tuple[str, PlannedEvent]]) -> None:
    """Write notes as Events, many in one transaction."""
    while True:
        batch = [await notes.receive()]
        await trio.sleep(_NOTES_SECONDS)
        while len(batch) < _NOTES_AT_ONCE:
            try:
                batch.append(notes.receive_nowait())
            except trio.WouldBlock:
                break
        txn = events.record_events(context.store.view(), batch, context.clock.now(), context.names)
        if txn.writes:
            try:
                await context.propose(txn)
            except Orchestr8Error as error:
                _log.debug("events not recorded", events=len(batch), code=error.code)
