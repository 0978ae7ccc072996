"""Measure large clusters: ``python -m tests.bench.scale [--output FILE] [--quick] [--only NAME,...]``.

Requires root and an otherwise idle machine with two cores. `hosts` boots fifty real hosts. `nodes-N` simulates N nodes,
and `kubernetes-N` does the same with Kubernetes' control plane. Each part takes 5 to 40 minutes.

The real hosts are three masters and 47 workers, each a Debian 13 container with systemd, Podman and the binary. Each
worker runs two pods. A step fails if a healthy node is reported down, or if one of its containers is replaced.

Kubernetes runs one API server, etcd, scheduler and controller manager, with raised rate limits. Its work is not
identical: it stores the routine events that we drop during a flood, whereas its nodes report no usage, do not watch
each other and need no authorization.
"""

from __future__ import annotations

import argparse
import dataclasses
import sys
from functools import partial
from pathlib import Path

from tests.bench import machine
from tests.bench.figures import table
from tests.bench.run import Run, parts_of
from tests.bench.scale import real_hosts, real_worker, systems
from tests.bench.scale.simulated import Scenario
from tests.bench.scale.workload import Size

_SIZES = (
    Size(40, 1_200, 80),
    Size(50, 5_500, 500, masters=3, memory_target_mb=250),
    Size(125, 3_750, 250),
    Size(250, 7_500, 500),
    Size(500, 15_000, 1_000),
    # Five minutes include one resync of all controllers.
    Size(1_000, 30_000, 2_000, memory_target_mb=1_000, idle_target_percent=15, idle_seconds=300),
)
_QUICK_SIZE = Size(20, 200, 20, rollout=50, seconds=3, idle_seconds=3)
_SYSTEMS = {"nodes": systems.orchestr8, "kubernetes": systems.kubernetes}
_SIMULATED = {f"{name}-{size.nodes}": (start, size) for name, start in _SYSTEMS.items() for size in _SIZES}
_DEFAULT = "hosts,nodes-50,nodes-500,nodes-1000,kubernetes-40,kubernetes-50"


def _record(run, part, steps):
    """Keep and show the figures of each step at once, because a later step may fail."""
    for step in steps:
        figures = [dataclasses.replace(each, name=f"{part}: {each.name}") for each in step()]
        run.figures += figures
        print(f"\n{table(figures)}", file=sys.stderr, flush=True)
    return []


def _hosts(run, workers, screens):
    with real_hosts.booted(workers, screens) as hosts:
        return _record(run, "hosts", hosts.steps())


def _simulated(run, part, start, size):
    with start(size) as system:
        steps = Scenario(system, size).steps()
        if system.cluster is None:
            run.peers.append(system.name)
        else:
            steps.append(partial(real_worker.measure, system))
        return _record(run, part, steps)


def main():
    parser = argparse.ArgumentParser(prog="python -m tests.bench.scale", description=__doc__)
    parser.add_argument("--output", type=Path, default=machine.ROOT / ".tmp" / "bench-scale.json")
    parser.add_argument("--quick", action="store_true", help="tiny clusters, to check that the benchmark works")
    parser.add_argument("--only", default=_DEFAULT, help="parts to measure, separated by commas")
    options = parser.parse_args()
    run = Run("tests.bench.scale", parts_of(options.only, ("hosts", *_SIMULATED)))
    run.part("hosts", partial(_hosts, run, 3 if options.quick else 47, options.output.with_suffix(".screens")))
    for part, (start, size) in _SIMULATED.items():
        run.part(part, partial(_simulated, run, part, start, _QUICK_SIZE if options.quick else size))
    return run.finish(options.output)


if __name__ == "__main__":
    sys.exit(main())
