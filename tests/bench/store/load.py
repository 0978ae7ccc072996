"""Load generator process that reads JSON commands from stdin: ``python -m tests.bench.store.load``.

A command has the keys "system", "address", "identity", "clients", "value_bytes", "reads", "watchers" and "seconds".
With "fill" instead of "seconds", it writes that many distinct objects. The response contains request counts, latencies,
watch delays, and this process's own CPU usage.
"""

from __future__ import annotations

import gc
import json
import sys
import time
from pathlib import Path
from typing import Any

from tests.bench.store.cells import KEYS
from tests.bench.store.pipes import NAMESPACE, Pipe, dial

_SEQUENCE_DIGITS = 12


def value_of(name: str, sequence: int, size_bytes: int) -> bytes:
    """Return a ConfigMap of ``size_bytes`` whose payload starts with the write's sequence number."""
    head = f'{{"metadata":{{"name":"{name}","namespace":"{NAMESPACE}"}},"data":{{"x":"{sequence:0{_SEQUENCE_DIGITS}}'
    return head.encode() + b"x" * max(0, size_bytes - len(head) - 3) + b'"}}'


def sequence_of(value: bytes) -> int:
    at = value.index(b'"x":"') + 5
    return int(value[at : at + _SEQUENCE_DIGITS])


def names(prefix: str, count: int) -> list[str]:
    return [f"{prefix}-{number:06}" for number in range(count)]


def run(pipe: Pipe, order: dict[str, Any]) -> dict[str, Any]:
    """Run a closed-loop load: each client sends its next request as soon as the previous one completes."""
    keys = names("k", KEYS)
    reads, size = order["reads"], order["value_bytes"]
    if order["watchers"]:
        pipe.watch(keys[: order["watchers"]])
    took: list[tuple[bool, float]] = []
    seen: list[float] = []
    started: dict[int, tuple[bool, float]] = {}
    written: list[float] = []
    ready = list(range(order["clients"]))
    start = now = time.perf_counter()
    end, issued, cpu = start + order["seconds"], 0, time.process_time()
    first = int(start * 1000) % 10**6 * 10**6  # keep sequence numbers distinct from those of earlier runs
    while ready or started:
        for client in ready:
            issued += 1
            name = keys[issued % KEYS]
            is_read = reads > 0 and issued % 10 < reads
            started[client] = (is_read, now)
            if is_read:
                pipe.read(client, name)
            else:
                pipe.write(client, name, value_of(name, first + len(written), size))
                written.append(now)
        pipe.flush()
        done = pipe.receive()
        now = time.perf_counter()
        for client in done:
            is_read, since = started.pop(client)
            took.append((is_read, now - since))
        if pipe.seen:
            seen += [now - written[sequence_of(value) - first] for value in pipe.seen]
            pipe.seen.clear()
        ready = done if now < end else []
    return {
        "seconds": now - start,
        "cpu_share": (time.process_time() - cpu) / (now - start),
        "writes": _summary([each for is_read, each in took if not is_read]),
        "reads": _summary([each for is_read, each in took if is_read]),
        "seen": _summary(seen),
    }


def fill(pipe: Pipe, order: dict[str, Any]) -> dict[str, Any]:
    """Write ``fill`` objects ``rounds`` times, 128 at a time."""
    todo = [name for _ in range(order["rounds"]) for name in names(order["prefix"], order["fill"])]
    todo.reverse()
    ready = list(range(128))
    outstanding = 0
    while todo or outstanding:
        for client in ready:
            if todo:
                name = todo.pop()
                pipe.write(client, name, value_of(name, len(todo), order["value_bytes"]))
                outstanding += 1
        pipe.flush()
        ready = pipe.receive()
        outstanding -= len(ready)
    return {}


def _summary(values: list[float]) -> dict[str, float] | None:
    if not values:
        return None
    values.sort()
    at = [values[len(values) * share // 1000] for share in (500, 990)]
    return {"count": len(values), "p50_ms": 1000 * at[0], "p99_ms": 1000 * at[1], "max_ms": 1000 * values[-1]}


def main() -> None:
    gc.disable()  # a GC pause here would be counted as server latency
    for line in sys.stdin:
        order = json.loads(line)
        pipe = dial(order["system"], order["address"], Path(order["identity"]))
        try:
            answer = fill(pipe, order) if "fill" in order else run(pipe, order)
        except OSError as error:
            answer = {"failed": str(error)}
        finally:
            pipe.close()
        gc.collect()
        sys.stdout.write(json.dumps(answer) + "\n")
        sys.stdout.flush()


if __name__ == "__main__":
    main()
