"""Keeps a deleted pod running while requests can still reach it. termination.py has the rules."""

from __future__ import annotations

import math
from collections.abc import Awaitable, Callable

import trio

from orchestr8.api.network.service import EndpointSlice
from orchestr8.worker.agent.pods import termination


class StopDelay:
    """The delay of one pod's stop: the other nodes' confirmations, a minimum time, and the server's backlog.

    If ``wait_until_unused()`` returns true, the minimum time ends as soon as ``is_idle()``. ``wake`` is called at the
    end of the delay.
    """

    def __init__(
        self,
        uid: str,
        slices: Callable[[], list[EndpointSlice]],
        wait_until_unused: Callable[[], Awaitable[bool]],
        is_idle: Callable[[], Awaitable[bool]],
        has_backlog: Callable[[], Awaitable[bool]],
        wake: Callable[[], None],
    ) -> None:
        self._is_idle, self._has_backlog, self._wake = is_idle, has_backlog, wake
        self._uid, self._slices, self._wait_until_unused = uid, slices, wait_until_unused
        self._serving_until = -math.inf
        self._awaits_nodes_until, self._deadline, self._is_waiting = math.inf, math.inf, False

    def record_deletion(self, now: float, grace_seconds: float, *, is_first: bool) -> None:
        """Start the delay. If the pod was already terminating, its deletion can only shorten the delay."""
        latest = termination.serves_at_most_until(now, grace_seconds)
        self._serving_until = latest if is_first else min(self._serving_until, latest)
        self._awaits_nodes_until = min(self._awaits_nodes_until, termination.awaits_nodes_until(now, grace_seconds))
        self._deadline = min(self._deadline, termination.awaits_backlog_until(now, grace_seconds))

    def is_serving(self, now: float) -> bool:
        """Return whether the delay is still running."""
        return self._ends_at > now

    def advance(self, now: float, nursery: trio.Nursery) -> float:
        """Return until when a deleted pod keeps serving its Services. Any other terminating pod stops now."""
        if self._serving_until > now:
            self._serving_until = termination.serves_until(self._serving_until, self._uid, self._slices(), now)
        if self._serving_until > now and not self._is_waiting:
            self._is_waiting = True
            nursery.start_soon(self._wait)
        return self._ends_at

    @property
    def _ends_at(self) -> float:
        return max(self._serving_until, self._deadline if self._is_waiting else -math.inf)

    async def _wait(self) -> None:
        may_stop_early = False
        with trio.move_on_at(self._awaits_nodes_until):
            may_stop_early = await self._wait_until_unused()
        while (now := trio.current_time()) < self._serving_until:
            if may_stop_early and await self._is_idle():
                break
            await trio.sleep_until(min(now + termination.POLL_SECONDS, self._serving_until))
        with trio.move_on_at(self._deadline):
            while await self._has_backlog():  # noqa: ASYNC110 (the kernel sends no event)
                await trio.sleep(termination.POLL_SECONDS)
        self._serving_until = self._deadline = -math.inf
        self._wake()
