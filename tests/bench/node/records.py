"""Benchmarks of a worker's 24-hour usage history and log search. Neither needs a cluster."""

from __future__ import annotations

import contextlib
import random
import tempfile
import time
import tracemalloc
from pathlib import Path

import trio

from orchestr8 import limits
from orchestr8.api.pods.log_lines import LineReader, LogSearch
from orchestr8.rpc.methods.nodes import ContainerUsage, NodeUsage, PodUsage
from orchestr8.util.clock import Clock
from orchestr8.worker.agent.assignments import Assignments
from orchestr8.worker.agent.node.usage_history import FILE, UsageHistory
from orchestr8.worker.runtime.base import LogOptions
from orchestr8.worker.runtime.logs import read_log
from tests.bench.figures import Figure
from tests.fakes.host import FakeHost
from tests.support.agent.world import pod

POD_BYTES = 12_000
_LOG_MEGABYTES = 10
_ENTRY = '2026-01-01T00:00:00.123456789+00:00 stdout F level=info msg="GET /orders/{} answered" status=200 took=3ms\n'


def measure(repetitions: int) -> list[Figure]:
    samples = [trio.run(_sample_ms) for _ in range(repetitions)]
    with tempfile.TemporaryDirectory() as directory:
        log = Path(directory) / "0.log"
        log.write_text("".join(map(_ENTRY.format, range(_LOG_MEGABYTES * 10**6 // len(_ENTRY)))))
        searches = [_LOG_MEGABYTES / trio.run(_search_seconds, log) for _ in range(repetitions)]
    return [
        Figure("24 hours of usage: memory and disk for each pod", "KB", [trio.run(pod_bytes) / 1000], POD_BYTES / 1000),
        Figure(f"24 hours of usage: processor time of a sample of {limits.PODS_PER_NODE} pods", "ms", samples),
        Figure("search in a log, on the worker", "MB/s", searches),
    ]


async def pod_bytes() -> float:
    """Return the bytes per additional pod, with a full ring buffer of incompressible values."""
    return (await _bytes_of(11) - await _bytes_of(1)) / 10


async def _bytes_of(pods: int) -> int:
    host, assignments, rng = FakeHost(), _assigned(pods), random.Random(1)
    history, again = (UsageHistory(host, Clock(0.0), lambda: assignments) for _ in range(2))
    for minute in range(limits.USAGE_HISTORY_MINUTES + 60):
        history.add(_report(assignments, 60 * minute, rng), 1)
    with trio.move_on_after(0):
        await history.save_periodically()
    tracemalloc.start()
    await again.load()
    memory_bytes, _ = tracemalloc.get_traced_memory()
    tracemalloc.stop()
    return memory_bytes + len(host.saved[FILE])


async def _sample_ms() -> float:
    assignments, rng = _assigned(limits.PODS_PER_NODE), random.Random(1)
    history = UsageHistory(FakeHost(), Clock(0.0), lambda: assignments)
    reports = [_report(assignments, limits.USAGE_SECONDS * number, rng) for number in range(600)]
    started = time.process_time()
    for report in reports:
        history.add(report, 1)
    return 1000 * (time.process_time() - started) / len(reports)


async def _search_seconds(log: Path) -> float:
    reader = LineReader(LogSearch(namespace="", namespace_uid="", match="timeout"), "web", "main", None)
    started = time.monotonic()
    async with contextlib.aclosing(read_log(str(log), LogOptions(timestamps=True), trio.sleep_forever)) as pieces:
        async for piece in pieces:
            reader.feed(piece)
    return time.monotonic() - started


def _assigned(pods: int) -> Assignments:
    made = [pod(f"p{number}", uid=f"{number:036}") for number in range(pods)]
    return Assignments(objects={("Pod", "default", each.metadata.name): each for each in made})


def _report(assignments: Assignments, at: float, rng: random.Random) -> NodeUsage:
    used = [
        PodUsage(uid, (ContainerUsage("main", rng.getrandbits(33), rng.getrandbits(33)),)) for uid in assignments.pods()
    ]
    return NodeUsage(at, limits.USAGE_SECONDS, 1, 1, tuple(used))
