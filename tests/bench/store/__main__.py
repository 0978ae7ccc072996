"""Compare the replicated store with etcd: ``python -m tests.bench.store [--quick] [--output FILE] [--only ...]``.

Requires root and Debian's etcd-server. Takes about ten minutes, or under two with ``--quick``. Both clusters run at the
same time, on the same disk and the loopback interface of one network namespace. Each workload alternates between them
for five rounds. Missed targets are reported in the JSON and the table, not asserted. Parts: writes, mixes, plain (etcd
without TLS, and masters without encryption at rest), killed, memory.

One client sends 256-byte writes over the masters' internal RPC or etcd's gRPC, so the API server is not involved. Both
clusters use mutual TLS and fsync.
"""

from __future__ import annotations

import argparse
import datetime as dt
import json
import shlex
import sys
import tempfile
from contextlib import ExitStack
from pathlib import Path
from typing import Any

from tests.bench import machine
from tests.bench.store import cells, measure, report
from tests.bench.store.servers import Etcd, Identities, Masters
from tests.support.isolation import isolate

_PARTS = ("writes", "mixes", "plain", "killed", "memory")


def measured(directory: Path, only: list[str], rounds: int, seconds: float, kills: int, churns: int) -> dict[str, Any]:
    results: dict[str, Any] = {"runs": [], "killed": {}, "memory": {}}
    identities = Identities(directory / "identities")
    with ExitStack() as stack:
        masters, etcd = Masters(directory, identities), Etcd(directory, identities, tls=True)
        plain, clear = Etcd(directory, identities, tls=False), Masters(directory, identities, encrypted=False)
        systems: dict[str, Masters | Etcd] = {each.name: each for each in (masters, etcd, plain, clear)}
        for system in (masters, etcd, *((plain, clear) if "plain" in only else ())):
            stack.callback(system.close)
            system.start()
        client = identities.make("client", "127.0.0.1")
        load = measure.Load(client)
        stack.callback(load.close)
        for system in systems.values():
            if system.processes:
                measure.prepare(load, system)

        def run(cell: cells.Cell, number: int, order: tuple[str, ...]) -> None:
            for name in order:
                if name == "in-process":
                    result = measure.in_process(masters, cell, seconds)
                else:
                    result = measure.over_tcp(load, systems[name], cell, seconds)
                results["runs"].append({"cell": cell.name, "system": name, "round": number, **result})

        if "writes" in only:
            for number, order in enumerate(cells.interleaved(("masters", "etcd"), rounds)):
                for cell in cells.writes():
                    run(cell, number, (*order, "in-process"))
                    print_progress(results["runs"], cell.name)
        if "mixes" in only:
            for number, order in enumerate(cells.interleaved(("masters", "etcd"), rounds)):
                for cell in cells.mixes():
                    run(cell, number, tuple(order))
                    print_progress(results["runs"], cell.name)
        if "plain" in only:
            for number, order in enumerate(cells.interleaved(("masters-clear", "masters"), rounds)):
                for cell in cells.on_disk():
                    run(cell, number, tuple(order))
                    print_progress(results["runs"], cell.name)
                for cell in (each for each in cells.writes() if each.value_bytes == 256):
                    run(cell, number, ("etcd-plain",))
            plain.close()
            clear.close()
        if "killed" in only:
            for each in (masters, etcd):
                results["killed"][each.name] = [measure.leader_killed(each, client) for _ in range(kills)]
        if "memory" in only:
            for each in (masters, etcd):
                results["memory"][each.name] = measure.memory(load, each, churns)
    return results


def print_progress(runs: list[dict[str, Any]], cell: str) -> None:
    """Print one line with each system's latest result for ``cell``."""
    last = {run["system"]: run for run in runs if run["cell"] == cell}
    parts = []
    for name, run in last.items():
        writes = run["writes"]
        parts.append(f"{name} {run['requests_per_second']:,.0f}/s {writes['p50_ms']:.2f}/{writes['p99_ms']:.1f} ms")
    line = ", ".join(parts)
    print(f"{cell}: {line}", file=sys.stderr, flush=True)


def main() -> int:
    parser = argparse.ArgumentParser(prog="python -m tests.bench.store", description=__doc__)
    parser.add_argument("--output", type=Path, default=machine.ROOT / ".tmp" / "bench-store.json")
    parser.add_argument("--quick", action="store_true", help="one short round of everything")
    parser.add_argument("--only", default=",".join(_PARTS), help="parts to measure, separated by commas")
    parser.add_argument("--rounds", type=int)
    parser.add_argument("--seconds", type=float)
    parser.add_argument("--directory", default="/var/tmp", help="on the disk to measure on")
    options = parser.parse_args()
    only = options.only.split(",")
    if unknown := set(only) - set(_PARTS):
        parser.error(f"no such part: {', '.join(sorted(unknown))}; there are {', '.join(_PARTS)}")
    isolate()
    rounds, seconds, kills, churns = (1, 1.0, 2, 1) if options.quick else (5, 2.0, 10, 3)
    started, here = dt.datetime.now(dt.UTC), machine.describe()
    with tempfile.TemporaryDirectory(dir=options.directory) as directory:
        results = measured(Path(directory), only, options.rounds or rounds, options.seconds or seconds, kills, churns)
    document = {
        "date": started.isoformat(timespec="seconds"),
        "seconds": round((dt.datetime.now(dt.UTC) - started).total_seconds()),
        "command": shlex.join(["python", "-m", "tests.bench.store", *sys.argv[1:]]),
        "commit": machine.commit(),
        "machine": here,
        "load_at_end": machine.busyness(),
        **results,
        "ratios": report.ratios(results["runs"]),
    }
    options.output.parent.mkdir(parents=True, exist_ok=True)
    options.output.write_text(json.dumps(document, indent=1) + "\n")
    print(report.text(document))
    print(f"{document['seconds']} s; written to {options.output}")
    return 0


if __name__ == "__main__":
    sys.exit(main())
