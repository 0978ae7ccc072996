"""Keeps a deleted pod running while requests can still reach it. termination.py has the rules."""

from __future__ import annotations

import math
from collections.abc import Awaitable, Callable

import trio

from orchestr8.api.network.service import EndpointSlice
from orchestr8.worker.agent.pods import termination


class StopDelay:
    """The delay of one pod's stop: a fixed time for the Service rules, and the wait for the proxies."""

    def __init__(
        self, uid: str, slices: Callable[[], list[EndpointSlice]], wait_for_holds: Callable[[], Awaitable[None]]
    ) -> None:
        self._uid, self._slices, self._wait_for_holds = uid, slices, wait_for_holds
        self._serving_until = -math.inf
        self._holds_deadline, self._awaits_holds = math.inf, False

    def record_deletion(self, now: float, grace_seconds: float, *, is_first: bool) -> None:
        """Start the delay. If the pod was already terminating, its deletion can only shorten the delay."""
        latest = termination.serves_at_most_until(now, grace_seconds)
        self._serving_until = latest if is_first else min(self._serving_until, latest)
        self._holds_deadline = min(self._holds_deadline, termination.awaits_holds_until(now, grace_seconds))

    def is_serving(self, now: float) -> bool:
        """Return whether the fixed part of the delay is still running."""
        return self._serving_until > now

    def advance(self, now: float, nursery: trio.Nursery) -> float:
        """Return until when a deleted pod keeps serving its Services. Any other terminating pod stops now."""
        if self.is_serving(now):
            self._serving_until = termination.serves_until(self._serving_until, self._uid, self._slices(), now)
        if self.is_serving(now) and not self._awaits_holds:
            self._awaits_holds = True
            nursery.start_soon(self._wait)
        return max(self._serving_until, self._holds_deadline if self._awaits_holds else -math.inf)

    async def _wait(self) -> None:
        with trio.move_on_at(self._holds_deadline):
            await self._wait_for_holds()
        self._holds_deadline = -math.inf
