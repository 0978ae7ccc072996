"""Remembers when the cluster last had a leader before this master took over.

A new leader can trust what its predecessor recorded up to that time, but not for a longer period without a quorum.
"""

from __future__ import annotations

import datetime as dt

import trio

from orchestr8.raft.store import ReplicatedStore
from orchestr8.util.clock import Clock
from orchestr8.util.wakeup import next_tick

_SAMPLE_SECONDS = 5.0


class Predecessor:
    def __init__(self, store: ReplicatedStore, clock: Clock) -> None:
        self._store, self._clock = store, clock
        self._seen_at: dt.datetime | None = None

    def seen_at(self) -> dt.datetime | None:
        """Return None if this master has seen no other leader since it started."""
        return self._seen_at

    async def run(self) -> None:
        while True:
            seconds = None if self._store.leads else self._store.last_contact_seconds
            if seconds is not None and self._store.status().role != "leader":
                self._seen_at = self._clock.now() - dt.timedelta(seconds=seconds)
            await trio.sleep_until(next_tick(_SAMPLE_SECONDS))
