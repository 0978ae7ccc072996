"""Let sources take turns, so that a slow source delays the others only for a bounded time."""

from __future__ import annotations

import contextlib
from collections.abc import AsyncIterator, Awaitable, Callable
from weakref import WeakValueDictionary

import trio

from orchestr8 import limits

ShareTurn = Callable[[], Awaitable[None]]


class SyncTurns:
    """The slots for syncs. A namespace holds or awaits only one at a time, however many sources it has."""

    def __init__(self) -> None:
        self._slots = trio.CapacityLimiter(limits.SOURCES_AT_ONCE)
        self._namespaces = WeakValueDictionary[str, trio.Lock]()

    @contextlib.asynccontextmanager
    async def take(self, namespace: str) -> AsyncIterator[ShareTurn]:
        """Wait for a turn. Yield a checkpoint that lets waiting sources go first once the turn has lasted too long."""
        lock, ends = self._namespaces.setdefault(namespace, trio.Lock()), trio.current_time()

        async def share() -> None:
            nonlocal ends
            await trio.lowlevel.checkpoint()
            if trio.current_time() >= ends:
                await held.aclose()
                await held.enter_async_context(lock)
                await held.enter_async_context(self._slots)
                ends = trio.current_time() + limits.SOURCE_TURN_SECONDS

        async with contextlib.AsyncExitStack() as held:
            await share()
            yield share
