"""Decides whether the container runtime is healthy, slow or down.

The health check is a ping on a dedicated connection, so it never queues behind container starts or image loads.
Containers run independently of the runtime's service, so a slow runtime only keeps new pods off the node. A runtime
that is down makes the node NotReady, which removes its pods from Services and eventually evicts them.
"""

from __future__ import annotations

from collections.abc import Callable

import msgspec
import trio

from orchestr8 import limits
from orchestr8.logs import get_logger
from orchestr8.util.clock import Clock
from orchestr8.util.wakeup import next_tick
from orchestr8.worker.runtime.base import Runtime, RuntimeFailed, RuntimeTooSlow, RuntimeUnavailable

# Under systemd, Podman's service exits after five seconds without a call. The pings keep it running on a busy node.
PING_SECONDS = 4.0
GRACE_SECONDS = 15.0  # long enough for the service to restart
STALLED_SECONDS = 180.0  # the same as the kubelet's timeout for listing containers


class RuntimeProblem(msgspec.Struct, frozen=True):
    """The reason why the node cannot start pods. ``is_down`` is false if the runtime is only slow."""

    message: str
    is_down: bool


class RuntimeObservations(msgspec.Struct):
    """The monotonic time since which each check has been failing or pending, or None if it last succeeded."""

    unanswered_since: float | None = None  # start of the oldest pending ping
    refused_since: float | None = None
    waiting_since: float | None = None  # start of the oldest pending regular call
    unlisted_since: float | None = None
    listing_error: str = ""
    listing_timed_out: bool = False


def find_problem(seen: RuntimeObservations, now: float) -> RuntimeProblem | None:
    """Return the most serious problem that the observations show."""

    def lasted(since: float | None, seconds: float) -> bool:
        return since is not None and now - since >= seconds

    if lasted(seen.unlisted_since, GRACE_SECONDS) and not seen.listing_timed_out:
        return RuntimeProblem(f"podman is not responding: {seen.listing_error}", is_down=True)
    if lasted(seen.refused_since, GRACE_SECONDS) or lasted(seen.unanswered_since, limits.PODMAN_CALL_SECONDS):
        return RuntimeProblem("podman is not responding", is_down=True)
    if seen.refused_since is None and lasted(seen.unanswered_since, GRACE_SECONDS):
        return RuntimeProblem(f"podman is slow: a ping takes more than {GRACE_SECONDS:g} s", is_down=False)
    if seen.listing_timed_out:
        return RuntimeProblem(f"podman is slow: {seen.listing_error}", is_down=False)
    if lasted(seen.waiting_since, STALLED_SECONDS):
        return RuntimeProblem(f"podman is slow: it has not listed its images for {STALLED_SECONDS:g} s", is_down=False)
    return None


class RuntimeHealth:
    """Pings the runtime and keeps ``problem`` current. ``on_change`` is called when it changes."""

    def __init__(self, runtime: Runtime, clock: Clock, on_change: Callable[[], None]) -> None:
        self.problem: RuntimeProblem | None = None
        self._runtime = runtime
        self._clock = clock
        self._on_change = on_change
        self._seen = RuntimeObservations()

    def record_listing(self, error: RuntimeUnavailable | RuntimeFailed | None) -> None:
        """Record an attempt to list the running pods at startup. No pod starts until one attempt has succeeded."""
        seen = self._seen
        seen.unlisted_since = None if error is None else self._or_now(seen.unlisted_since)
        seen.listing_error = "" if error is None else error.message
        seen.listing_timed_out = isinstance(error, RuntimeTooSlow)
        self._update()

    def record_call_started(self) -> None:
        """Record the start of a periodic call that waits in the runtime's queue, unlike the ping."""
        self._seen.waiting_since = self._or_now(self._seen.waiting_since)

    def record_call_answered(self) -> None:
        self._seen.waiting_since = None
        self._update()

    async def run(self) -> None:
        async with trio.open_nursery() as nursery:
            nursery.start_soon(self._ping_periodically)
            while True:
                await trio.sleep_until(next_tick(PING_SECONDS))
                self._update()

    async def _ping_periodically(self) -> None:
        seen = self._seen
        while True:
            seen.unanswered_since = self._or_now(seen.unanswered_since)
            try:
                await self._runtime.ping()
            except RuntimeTooSlow:
                pass
            except (RuntimeUnavailable, RuntimeFailed):
                seen.refused_since = self._or_now(seen.refused_since)
            else:
                seen.unanswered_since = seen.refused_since = None
            self._update()
            await trio.sleep_until(next_tick(PING_SECONDS))

    def _or_now(self, since: float | None) -> float:
        return self._clock.monotonic_seconds() if since is None else since

    def _update(self) -> None:
        problem = find_problem(self._seen, self._clock.monotonic_seconds())
        if problem == self.problem:
            return
        if problem is None:
            get_logger().info("the runtime has recovered")
        else:
            get_logger().warning("the runtime is not ready", why=problem.message)
        self.problem = problem
        self._on_change()
