"""Measurements of one store: workload throughput and cost, leader failover, and memory."""

from __future__ import annotations

import json
import subprocess
import sys
import time
from collections.abc import Callable, Iterator
from contextlib import contextmanager
from functools import partial
from pathlib import Path
from typing import Any

from tests.bench.machine import ROOT
from tests.bench.store.cells import KEYS, Cell
from tests.bench.store.load import value_of
from tests.bench.store.pipes import MastersPipe, dial
from tests.bench.store.servers import Etcd, Masters
from tests.bench.writers import Open, writing

_GIVE_UP_SECONDS = 0.5  # etcd never responds to a proposal sent to a dead leader, so clients need a timeout
FILL = 10_000


class Load:
    """Handle to the load generator process."""

    def __init__(self, identity: Path) -> None:
        self._identity = str(identity)
        self._process = subprocess.Popen(
            [sys.executable, "-m", "tests.bench.store.load"], stdin=subprocess.PIPE, stdout=subprocess.PIPE, cwd=ROOT
        )

    def ask(self, system: Masters | Etcd, address: str, **order: Any) -> dict[str, Any]:
        assert self._process.stdin is not None and self._process.stdout is not None
        order |= {"system": system.name, "address": address, "identity": self._identity}
        self._process.stdin.write(json.dumps(order).encode() + b"\n")
        self._process.stdin.flush()
        answer: dict[str, Any] = json.loads(self._process.stdout.readline())
        if "failed" in answer:
            raise OSError(f"{system.name}: {answer['failed']}")
        return answer

    def close(self) -> None:
        self._process.kill()
        self._process.wait()


def prepare(load: Load, system: Masters | Etcd) -> None:
    """Create the keys that the workloads use."""
    address = system.address(system.leader())
    load.ask(system, address, fill=KEYS, rounds=1, prefix="k", value_bytes=256)


def over_tcp(load: Load, system: Masters | Etcd, cell: Cell, seconds: float) -> dict[str, Any]:
    address = system.address(system.leader())
    order = {"clients": cell.clients, "value_bytes": cell.value_bytes, "reads": cell.reads, "watchers": cell.watchers}
    with _cost(system) as cost:
        result = load.ask(system, address, seconds=seconds, **order)
    return result | cost(result)


def in_process(system: Masters, cell: Cell, seconds: float) -> dict[str, Any]:
    """Measure writers that run inside the leader, as the API server, controllers and scheduler do."""
    with _cost(system) as cost:
        answer = system.ask(
            system.leader(), "load", writers=cell.clients, seconds=seconds, bytes=cell.value_bytes, prefix="in"
        )
    writes = {"count": answer["writes"], "p50_ms": answer["p50_ms"], "p99_ms": answer["p99_ms"]}
    result = {"seconds": answer["writes"] / answer["per_second"], "writes": writes, "reads": None, "seen": None}
    return result | cost(result)


@contextmanager
def _cost(system: Masters | Etcd) -> Iterator[Callable[[dict[str, Any]], dict[str, Any]]]:
    syncs, cpu = system.syncs(), system.cpu_seconds()

    def cost(result: dict[str, Any]) -> dict[str, Any]:
        writes = result["writes"]["count"]
        requests = writes + (result["reads"]["count"] if result["reads"] else 0)
        return {
            "requests_per_second": requests / result["seconds"],
            "syncs_per_write": (system.syncs() - syncs) / writes,
            "cpu_us_per_request": 1e6 * (system.cpu_seconds() - cpu) / requests,
        }

    yield cost


def leader_killed(system: Masters | Etcd, identity: Path) -> float:
    """Return the seconds from SIGKILL to the next acknowledged write, with a writer on each survivor."""
    leader = system.leader()
    survivors = [system.address(member) for member in system.processes if member != leader]
    opens: list[Open] = [partial(_writer, system.name, address, identity) for address in survivors]
    with writing(opens) as writers:
        killed = time.monotonic()
        system.kill(leader)
        seconds = writers.longest_silence(killed)[1] - killed
    system.start(leader)
    if isinstance(system, Masters):
        system.all_connected()
    return seconds


@contextmanager
def _writer(name: str, address: str, identity: Path) -> Iterator[Callable[[int], object]]:
    pipe = dial(name, address, identity, _GIVE_UP_SECONDS)
    if isinstance(pipe, MastersPipe):
        pipe.write_method = "bench.put"
    key = f"probe-{address}"

    def write(number: int) -> None:
        pipe.write(0, key, value_of(key, number, 256))
        pipe.flush()
        while not pipe.receive():
            pipe.flush()

    try:
        yield write
    finally:
        pipe.close()


def memory(load: Load, system: Masters | Etcd, churns: int) -> dict[str, float]:
    """Return the largest member's memory in MB: initially, with 10,000 more 1 KiB objects, and after overwrites."""
    address = system.address(system.leader())
    megabytes = {"before": system.memory_mb()}
    load.ask(system, address, fill=FILL, rounds=1, prefix="fill", value_bytes=1_024)
    megabytes["with_10000"] = system.memory_mb()
    for number in range(1, 3):
        load.ask(system, address, fill=FILL, rounds=churns, prefix="fill", value_bytes=1_024)
        megabytes[f"after {number * churns * FILL:,} more writes of those"] = system.memory_mb()
    return megabytes
