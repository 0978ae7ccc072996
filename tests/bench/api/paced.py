"""Open-loop latency benchmark: 50 requests per second on a fixed schedule, regardless of response times."""

from __future__ import annotations

import statistics
import threading
import time

from tests.bench.client import Requests, Way
from tests.bench.figures import Figure, Series
from tests.bench.objects import PODS

_PER_SECOND = 50
_ASKERS = 8
_TARGETS_MS = {"get": 20.0, "list of 500 pods": 150.0}
_PATHS = {"get": f"{PODS}/there-0001", "list of 500 pods": f"{PODS}?limit=500"}


def measure(way: Way, seconds: float) -> list[Figure]:
    figures = []
    for name, path in _PATHS.items():
        taken = sorted(_ask(way, path, seconds))
        p99 = taken[int(len(taken) * 0.99)]
        title = f"API {name} at {_PER_SECOND} requests/s: p99"
        beside = [Series("p50", [statistics.median(taken)])]
        figures.append(Figure(title, "ms", [p99], target=_TARGETS_MS[name], beside=beside))
    return figures


def _ask(way: Way, path: str, seconds: float) -> list[float]:
    """Return the milliseconds from each request's scheduled time to the last byte of its response."""
    taken: list[float] = []
    count, begin = int(seconds * _PER_SECOND), time.monotonic() + 0.5

    def asker(first: int) -> None:
        with Requests(way, way.servers[first % len(way.servers)]) as ask:
            for number in range(first, count, _ASKERS):
                due = begin + number / _PER_SECOND
                time.sleep(max(0.0, due - time.monotonic()))
                ask.bytes("GET", path)
                taken.append(1000 * (time.monotonic() - due))

    askers = [threading.Thread(target=asker, args=(first,)) for first in range(_ASKERS)]
    for each in askers:
        each.start()
    for each in askers:
        each.join()
    if len(taken) != count:
        raise AssertionError(f"{count - len(taken)} of {count} requests were not answered")
    return taken
