"""Queue the controllers' events, and write them to the store in batches."""

from __future__ import annotations

from collections.abc import Awaitable, Callable

import structlog
import trio

from orchestr8.errors import Orchestr8Error
from orchestr8.master.state import events
from orchestr8.master.state.protocols import StateReader
from orchestr8.store.command import Txn
from orchestr8.store.plan import PlannedEvent
from orchestr8.util.clock import Clock
from orchestr8.util.names import NameGenerator

_QUEUE_SIZE = 1_000  # further events are dropped, because they are informational and must not overload the store
_BATCH_SIZE = 200
_BATCH_SECONDS = 0.2

_log = structlog.get_logger("orchestr8.controllers")


class EventWriter:
    def __init__(
        self, store: StateReader, clock: Clock, names: NameGenerator, propose: Callable[[Txn], Awaitable[None]]
    ) -> None:
        self._store, self._clock, self._names, self._propose = store, clock, names, propose
        self._sender, self._pending = trio.open_memory_channel[tuple[str, PlannedEvent]](_QUEUE_SIZE)

    def record(self, component: str, event: PlannedEvent) -> None:
        try:
            self._sender.send_nowait((component, event))
        except trio.WouldBlock:
            _log.debug("event dropped: queue is full", reason=event.reason)

    async def run(self) -> None:
        while True:
            batch = [await self._pending.receive()]
            await trio.sleep(_BATCH_SECONDS)
            while len(batch) < _BATCH_SIZE:
                try:
                    batch.append(self._pending.receive_nowait())
                except trio.WouldBlock:
                    break
            txn = events.record_events(self._store.view(), batch, self._clock.now(), self._names)
            if txn.writes:
                try:
                    await self._propose(txn)
                except Orchestr8Error as error:
                    _log.debug("events not recorded", events=len(batch), code=error.code)
