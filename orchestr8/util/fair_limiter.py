"""A concurrency limit under which namespaces take turns."""

from __future__ import annotations

import contextlib
import math
from collections import Counter, deque
from collections.abc import AsyncIterator

import trio


class FairLimiter:
    """Hands out ``slots`` to namespaces in turn, and within a namespace in order of arrival.

    A free slot goes to the waiting namespace that holds the fewest. Taking turns does not help against work that never
    ends, so a namespace that holds no slot gets one beyond the limit after it has waited for ``overflow_seconds``.
    """

    def __init__(self, slots: int, overflow_seconds: float = math.inf) -> None:
        self._slots = slots
        self._overflow_seconds = overflow_seconds
        self._held = Counter[str]()
        self._queues: dict[str, deque[trio.Event]] = {}  # the namespace that has waited longest for a turn is first

    @property
    def is_in_use(self) -> bool:
        return bool(self._held)

    def resize(self, slots: int) -> None:
        self._slots = slots
        self._dispatch()

    @contextlib.asynccontextmanager
    async def slot(self, namespace: str) -> AsyncIterator[None]:
        granted = trio.Event()
        self._queues.setdefault(namespace, deque()).append(granted)
        self._dispatch()
        try:
            while True:
                with trio.move_on_after(self._overflow_seconds):
                    await granted.wait()
                    break
                if not self._held[namespace]:
                    self._grant(namespace)
            yield
        finally:
            if granted.is_set():
                self._held -= Counter((namespace,))
                self._dispatch()
            else:
                self._queues[namespace].remove(granted)
                if not self._queues[namespace]:
                    del self._queues[namespace]

    def _dispatch(self) -> None:
        while self._queues and self._held.total() < self._slots:
            self._grant(min(self._queues, key=self._held.__getitem__))

    def _grant(self, namespace: str) -> None:
        queue = self._queues.pop(namespace)
        queue.popleft().set()
        self._held[namespace] += 1
        if queue:
            self._queues[namespace] = queue
