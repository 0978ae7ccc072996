"""Leaves Podman's service alone while the node is idle, so that it exits and frees its memory.

The service exits after a few seconds without a connection, and the next connection starts it again. The agent's
periodic pings and listings would keep it running, so on an idle node they get the previous response instead. The node
stops being idle when it changes something in Podman, when a container exits, and when a call fails. Changes by other
programs are detected by the modification times of Podman's storage, and a recheck every few minutes catches the rest.
"""

from __future__ import annotations

import contextlib
import math
import os
import time
from collections.abc import Awaitable, Callable, Iterator
from typing import Generic, TypeVar

import trio

from orchestr8.util.wakeup import next_tick

T = TypeVar("T")

RECHECK_SECONDS = 300.0  # a multiple of the callers' periods, so that one start of the service serves them all
_SETTLE_SECONDS = 3.0  # responses are not kept during a burst of changes, which would outdate them at once
_RESPONSES_MAX = 256
_MTIME_RESOLUTION_SECONDS = 2.0


class IdleTracker(Generic[T]):
    """Decides whether a call can be skipped. The node is idle ``idle_seconds`` after its last activity; 0 means never.

    ``storage`` is Podman's storage directory. No response is reused until it is known.
    """

    def __init__(self, idle_seconds: float = 0) -> None:
        self.idle_seconds = idle_seconds
        self.storage = ""
        self._active_at = trio.current_time()
        self._activities = 0
        self._next_ping_at = -math.inf
        self._responses: dict[str, T] = {}
        self._version: object = None  # the state of Podman that the responses describe

    def record_activity(self) -> None:
        self._active_at = trio.current_time()

    @contextlib.contextmanager
    def active(self) -> Iterator[None]:
        """Wrap work that changes something in Podman."""
        self._activities += 1
        try:
            yield
        finally:
            self._activities -= 1
            self.record_activity()

    async def ping(self, send: Callable[[], Awaitable[None]]) -> None:
        """Call ``send``, unless the node is idle and no recheck is due."""
        if self._is_quiet(self.idle_seconds) and trio.current_time() < self._next_ping_at:
            return
        with self._active_on_failure():
            await send()
        self._next_ping_at = next_tick(RECHECK_SECONDS)

    async def read(self, key: str, send: Callable[[], Awaitable[T]]) -> T:
        """Return the result of ``send``, or its previous result if the node is idle and Podman has not changed."""
        version = await self._current_version()
        if version != self._version:
            self._version, self._responses = version, {}
        responses = self._responses
        if key in responses and self._is_quiet(self.idle_seconds):
            return responses[key]
        with self._active_on_failure():
            response = await send()
        if version is not None and (key in responses or len(responses) < _RESPONSES_MAX):
            responses[key] = response
        return response

    async def _current_version(self) -> object:
        """Return a value that changes whenever Podman's responses may, or None if they must not be reused."""
        if not self._is_quiet(_SETTLE_SECONDS):
            return None
        times = await trio.to_thread.run_sync(modification_times, self.storage, abandon_on_cancel=True)
        return (self._active_at, times, next_tick(RECHECK_SECONDS)) if times else None

    def _is_quiet(self, seconds: float) -> bool:
        return self.idle_seconds > 0 and not self._activities and trio.current_time() - self._active_at >= seconds

    @contextlib.contextmanager
    def _active_on_failure(self) -> Iterator[None]:
        try:
            yield
        except Exception:
            self.record_activity()
            raise


def modification_times(storage: str) -> tuple[float, ...]:
    """Return when Podman last replaced its indexes of images and containers, or nothing if that is not conclusive."""
    try:
        with os.scandir(storage) as entries:
            times = tuple(each.stat().st_mtime for each in entries if each.name.endswith(("-images", "-containers")))
    except OSError:
        return ()
    # A further change could get the same timestamp as a very recent one.
    return () if any(time.time() - each < _MTIME_RESOLUTION_SECONDS for each in times) else times
