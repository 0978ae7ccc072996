"""Lets this cluster write to its backup target only while it owns it. backup/ownership.py has the rules.

The leader reads the owner records every minute, and stores the outcome for schedules and `status`. That outcome may be
old, for example after the cluster was switched off, so every write also needs a recent reading by its own master.
The leader also stores whether its readings succeed, because no backup in an unreachable target is up to date.
Nodes write only when a master asks them to, so all of their requests pass through ``GuardedStreams``.
"""

from __future__ import annotations

import datetime as dt
import math
from collections.abc import AsyncIterator
from contextlib import AsyncExitStack, asynccontextmanager, suppress
from dataclasses import dataclass, field
from typing import Any

import trio

from orchestr8.backup import ownership
from orchestr8.backup.cluster_repository import add_owner_record, read_owner_records
from orchestr8.backup.manager import BackupManager
from orchestr8.backup.ownership import FOREIGN, OWNED, PENDING, OwnerRecord, Ownership
from orchestr8.backup.protocols import CopyStatus
from orchestr8.backup.restic import image_messages as image_rpc
from orchestr8.backup.restic import messages as restic_rpc
from orchestr8.backup.restic.address import CLUSTER_REPOSITORY
from orchestr8.backup.restic.output import RepositoryMissing
from orchestr8.backup.restic.runner import Restic, open_restic
from orchestr8.errors import Conflict, Orchestr8Error, Unavailable
from orchestr8.logs import get_logger
from orchestr8.master.state.drill_record import DRILL_CAUSE, is_drill
from orchestr8.master.volume_rules.backup_target import (
    BackupTarget,
    TargetNotOwned,
    TargetOutage,
    explain_ownership,
    outage_writes,
    ownership_writes,
    read_outage,
    read_ownership,
    read_target,
    target_repository,
)
from orchestr8.rpc.methods import StreamOpener
from orchestr8.rpc.service import MessageStream
from orchestr8.store.command import Txn
from orchestr8.util.clock import Clock
from orchestr8.util.names import NameGenerator
from orchestr8.util.wakeup import next_tick

_POLL_SECONDS = 2.0
_RETRY_SECONDS = 10.0
_OUTAGE_SECONDS = 60.0  # a shorter interruption, such as a restart of the target, is not reported
_ERROR_CHARS = 500
_ROUNDS = 4  # of reading and writing; more are needed only while other clusters keep writing too
_READING_STREAMS = {
    each.name
    for each in (
        *(restic_rpc.BACKUP_LIST, restic_rpc.BACKUP_RESTORE, restic_rpc.BACKUP_REFILL, restic_rpc.BACKUP_CATALOG),
        *(restic_rpc.WAL_LIST, image_rpc.IMAGE_BACKUP_RESTORE),
    )
}


@dataclass(slots=True)
class _Reading:
    """What this master has last learned about one target. The times are monotonic."""

    address: str
    lock: trio.Lock = field(default_factory=trio.Lock)
    owned_until: float = -math.inf
    ended_at: float = -math.inf
    outcome: Ownership | Orchestr8Error = FOREIGN
    request: OwnerRecord | None = None
    request_seen_at: float = math.inf


@dataclass(slots=True)
class _Attempts:
    """The leader's readings of one target. ``unanswered_since`` is monotonic, and None after a success."""

    target: BackupTarget | None
    unanswered_since: float | None
    error: str = "it does not respond"


class TargetOwner:
    def __init__(self, keeper: BackupManager, names: NameGenerator) -> None:
        self._keeper = keeper
        self._names = names
        self._reading = _Reading("")
        self._writes: set[trio.CancelScope] = set()
        self._attempts = _Attempts(None, None)

    async def run(self, clock: Clock) -> None:
        """Answer other clusters and store the outcome while this master leads, forever. A drill never asks."""
        async with trio.open_nursery() as nursery:
            nursery.start_soon(self._record_outages, clock)  # a reading can hang for minutes
            await self._check_periodically()

    async def _record_outages(self, clock: Clock) -> None:
        store = self._keeper.store
        while True:
            await trio.sleep_until(next_tick(_POLL_SECONDS))
            attempts, view = self._attempts, store.view()
            if not store.leads or attempts.target is None or attempts.target != read_target(view):
                continue
            outage = stored = read_outage(view)
            if attempts.unanswered_since is None:
                outage = None
            elif stored is None and (seconds := trio.current_time() - attempts.unanswered_since) >= _OUTAGE_SECONDS:
                outage = TargetOutage(clock.now() - dt.timedelta(seconds=seconds), attempts.error[:_ERROR_CHARS])
            if outage != stored:
                with suppress(Orchestr8Error):  # the next poll tries again
                    await store.propose(Txn(self._names.uid(), *outage_writes(view, outage)))

    async def _check_periodically(self) -> None:
        store = self._keeper.store

        def triggers() -> tuple[object, ...]:
            return store.leads, read_target(store.view()), read_ownership(store.view())

        while True:
            handled, pause_seconds = triggers(), ownership.CHECK_SECONDS
            target, failure = None if is_drill(store.view()) else read_target(store.view()), None
            watched = target if store.leads else None
            if self._attempts.target != watched or self._attempts.unanswered_since is None:
                self._attempts = _Attempts(watched, trio.current_time())
            try:
                if store.leads and target:
                    outcome = await self._check(target.address)
                    self._attempts.unanswered_since = None
                    if triggers() == handled and outcome != read_ownership(store.view()):
                        await store.propose(Txn(self._names.uid(), *ownership_writes(store.view(), outcome)))
                    if outcome == PENDING:
                        pause_seconds = ownership.CONTEST_SECONDS / 3
            except Orchestr8Error as error:
                get_logger().warning("cannot check who owns the backup target", reason=error.message)
                pause_seconds, self._attempts.error = _RETRY_SECONDS, error.message
                address = target.address if target else ""
                failure = CopyStatus(target=address, problem=f"{address}: {error.message}")
            if read_ownership(store.view()) != OWNED:  # no copy of the state is tried, which would report this
                self._keeper.report_target(failure)
            with trio.move_on_after(pause_seconds):
                while True:
                    await trio.sleep(_POLL_SECONDS)
                    if triggers() != handled:
                        break

    @asynccontextmanager
    async def writing(self, address: str) -> AsyncIterator[None]:
        """Run a block that changes the target. Raises TargetNotOwned, which also ends a block that has begun."""
        outcome, reading = read_ownership(self._keeper.store.view()), self._reading
        if outcome == OWNED and (reading.address != address or trio.current_time() >= reading.owned_until):
            outcome = await self._check(address)
        if outcome == OWNED:
            self._writes.add(scope := trio.CancelScope())
            try:
                with scope:
                    yield
                    return
            finally:
                self._writes.remove(scope)
            outcome = FOREIGN
        cause, remedy = explain_ownership(read_target(self._keeper.store.view()), outcome)
        raise TargetNotOwned(f"{cause}. Next: {remedy}")

    async def wait_while_pending(self) -> None:
        with trio.move_on_after(2 * ownership.CONTEST_SECONDS):
            while read_ownership(self._keeper.store.view()) == PENDING:  # noqa: ASYNC110 - the store has no event for it
                await trio.sleep(_POLL_SECONDS)

    async def claim(self, restic: Restic, address: str, *, takes_over: bool) -> Ownership:
        """Settle the ownership of a target that is being set. Only ``takes_over`` challenges a new target's owner."""
        target = read_target(self._keeper.store.view())
        if not takes_over and (target is None or target.address != address):
            step = ownership.decide(await read_owner_records(restic), self._history)
            if isinstance(step, OwnerRecord) and step.kind == ownership.ASK:
                return FOREIGN
        return await self._settle(restic, _Reading(address), takes_over=takes_over)

    @property
    def _history(self) -> str:
        return str(self._keeper.store.status().history)

    async def _check(self, address: str) -> Ownership:
        """Read the records. Callers that arrive together share one reading, which is slow if the target is down."""
        if self._reading.address != address:
            self._reading = _Reading(address)
        reading, called_at = self._reading, trio.current_time()
        async with reading.lock:
            if reading.ended_at <= called_at:
                try:
                    reading.outcome = await self._read(reading)
                except Orchestr8Error as error:
                    reading.outcome = error
                reading.ended_at = trio.current_time()
            if isinstance(reading.outcome, Orchestr8Error):
                raise type(reading.outcome)(reading.outcome.message)
            return reading.outcome

    async def _read(self, reading: _Reading) -> Ownership:
        await self._keeper.store.read_barrier()  # masters without a quorum must not defend the target
        repository = target_repository(self._keeper.store.view(), CLUSTER_REPOSITORY)
        if repository.address != reading.address:
            raise Conflict("the backup target has just changed: try again")
        with suppress(RepositoryMissing):
            async with open_restic(repository, self._keeper.directory.path / ".restic") as restic:
                return await self._settle(restic, reading)
        return OWNED  # the target is empty, and the next copy of the state creates the repository

    async def _settle(self, restic: Restic, reading: _Reading, *, takes_over: bool = False) -> Ownership:
        if is_drill(self._keeper.store.view()):
            raise TargetNotOwned(DRILL_CAUSE)
        for _ in range(_ROUNDS):
            started_at, records = trio.current_time(), await read_owner_records(restic)
            if (request := ownership.open_request(records, self._history)) != reading.request:
                reading.request, reading.request_seen_at = request, trio.current_time()
            has_waited = started_at - reading.request_seen_at >= ownership.CONTEST_SECONDS
            step = ownership.decide(records, self._history, has_waited=has_waited, takes_over=takes_over)
            reading.owned_until = started_at + ownership.LEASE_SECONDS if step == OWNED else -math.inf
            if isinstance(step, OwnerRecord):
                await add_owner_record(restic, step)
                continue
            for scope in self._writes if step != OWNED and reading is self._reading else ():
                scope.cancel()
            return step
        raise Unavailable("other clusters are competing for the backup target: stop them, and try again")


class GuardedStreams:
    """Opens streams to nodes. A request that names a repository counts as a write, unless it is known to only read."""

    def __init__(self, nodes: StreamOpener, owner: TargetOwner) -> None:
        self._nodes = nodes
        self._owner = owner

    @asynccontextmanager
    async def open_stream(self, host: str, method: str, params: Any, /) -> AsyncIterator[MessageStream]:
        repository = params.get("repository") if isinstance(params, dict) else None
        async with AsyncExitStack() as stack:
            if isinstance(repository, dict) and method not in _READING_STREAMS:
                if method == restic_rpc.BACKUP_CREATE.name:  # a user may ask for one right after a restore
                    await self._owner.wait_while_pending()
                await stack.enter_async_context(self._owner.writing(repository["address"]))
            yield await stack.enter_async_context(self._nodes.open_stream(host, method, params))
