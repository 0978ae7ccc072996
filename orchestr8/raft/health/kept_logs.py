"""Tracks a log that was preserved because it contains acknowledged writes that the other masters have lost."""

from __future__ import annotations

import trio

from orchestr8.raft.files.disk import Disk
from orchestr8.raft.membership.founding import KEPT
from orchestr8.util.wakeup import next_tick

_POLL_SECONDS = 5.0


class KeptLogs:
    """Whether ``kept-*`` files exist. They are created only before the store opens, and an operator deletes them."""

    def __init__(self, disk: Disk) -> None:
        self.exist = False
        self._disk = disk

    async def refresh(self) -> None:
        self.exist = any(name.startswith(KEPT) for name in await self._disk.names())

    async def run(self) -> None:
        """Poll until the files have been deleted."""
        while self.exist:
            await trio.sleep_until(next_tick(_POLL_SECONDS))
            await self.refresh()
