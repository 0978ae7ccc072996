"""Operation counts and durations since the worker started, for the metrics that kubelet dashboards use."""

from __future__ import annotations

from collections import Counter, defaultdict
from collections.abc import Awaitable, Callable
from functools import partial
from typing import Any, cast

from orchestr8.errors import Orchestr8Error
from orchestr8.util.clock import Clock
from orchestr8.util.exposition import Histogram
from orchestr8.worker.runtime.base import Runtime

# The same bucket bounds as the kubelet's, so that both kinds of nodes can be aggregated.
_OPERATION_BOUNDS_SECONDS = tuple(0.005 * 2.5**step for step in range(14))
_POD_START_BOUNDS_SECONDS = (
    *(0.5, 1, 2, 3, 4, 5, 6, 8, 10, 20, 30, 45, 60, 120, 180, 240, 300, 360, 480, 600, 900, 1200, 1800, 2700, 3600),
)
# Runtime methods and the kubelet's names for them.
_OPERATIONS = {
    "create_sandbox": "run_podsandbox",
    "start_sandbox": "run_podsandbox",
    "list_sandboxes": "list_podsandbox",
    "remove_sandbox": "remove_podsandbox",
    "create_container": "create_container",
    "start_container": "start_container",
    "update_container": "update_container",
    "inspect_container": "container_status",
    "stop_container": "stop_container",
    "remove_container": "remove_container",
}


class Timings:
    """The counters. Operations are keyed by their kubelet name, and evictions by signal."""

    def __init__(self) -> None:
        self.pod_starts = Histogram(_POD_START_BOUNDS_SECONDS)
        self.operations = defaultdict[str, Histogram](partial(Histogram, _OPERATION_BOUNDS_SECONDS))
        self.failed_operations = Counter[str]()
        self.evictions = Counter[str]()


def timed(runtime: Runtime, timings: Timings, clock: Clock) -> Runtime:
    """Wrap the runtime so that its operations are recorded in ``timings``."""
    return cast(Runtime, _TimedRuntime(runtime, timings, clock))


class _TimedRuntime:
    def __init__(self, runtime: Runtime, timings: Timings, clock: Clock) -> None:
        self._runtime = runtime
        self._timings = timings
        self._clock = clock

    def __getattr__(self, name: str) -> Any:
        member = getattr(self._runtime, name)
        return partial(self._call, _OPERATIONS[name], member) if name in _OPERATIONS else member

    async def _call(self, operation: str, method: Callable[..., Awaitable[Any]], /, *args: Any, **named: Any) -> Any:
        started_at = self._clock.monotonic_seconds()
        try:
            return await method(*args, **named)
        except Orchestr8Error:
            self._timings.failed_operations[operation] += 1
            raise
        finally:
            self._timings.operations[operation].observe(self._clock.monotonic_seconds() - started_at)
