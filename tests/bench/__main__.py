"""Run the main benchmarks of docs/development/benchmarks.md.

Usage: ``python -m tests.bench [--output FILE] [--quick] [--only NAME,...] [--database-mib SIZE]``.

Requires root, the Debian packages listed in the Makefile, and an otherwise idle machine, and takes about 25 minutes.
Prints a table and writes JSON. Missed targets and failed measurements are reported, not asserted. Parts: decisions,
store, bounds, idle, pods, restart, leader, worker, api, release, recovery, rehearsal. The parts `year` and
`fleet-year` run only when they are named, and take about an hour each. So do the parts of volumes/space.py, which
`volumes` selects together, and `everything`, which times all commands and pages, or those in ``--commands``.
"""

from __future__ import annotations

import argparse
import functools
import sys
import tempfile
from collections.abc import Sequence
from dataclasses import dataclass, replace
from pathlib import Path

from tests.bench import bounds, decisions, etcd, failover, idle, machine, pods, recovery, rehearsal, writes
from tests.bench.client import Way
from tests.bench.everything import rounds
from tests.bench.run import Run, parts_of
from tests.bench.volumes import space
from tests.bench.year import weeks
from tests.cluster.cluster import Cluster
from tests.cluster.lab import Lab, registry, traces
from tests.cluster.lab.inside import Inside

_WITH_WORKERS = ("idle", "pods", "restart", "leader", "worker")
_WITH_MASTERS_ONLY = ("api",)
_PARTS = ("decisions", "store", "bounds", *_WITH_WORKERS, *_WITH_MASTERS_ONLY, "release", "recovery", "rehearsal")


@dataclass(frozen=True)
class Length:
    """Repetition counts and durations. The defaults are used for docs/development/benchmarks.md."""

    pods: int = 10
    fifties: int = 5
    kills: int = 10
    cuts: int = 5
    hand_overs: int = 5
    workers: int = 5
    load_seconds: float = 3.0
    idle_seconds: float = 60.0
    etcd_idle_seconds: float = 20.0
    recoveries: int = 3
    database_mib: int = 1024
    release_rounds: int = 9
    rehearsals: int = 3


_QUICK = Length(3, 1, 2, 1, 1, 1, 1.0, 5.0, 3.0, 1, 8, 1, 1)


class Suite(Run):
    """A run of the main benchmarks."""

    def __init__(self, only: Sequence[str], length: Length) -> None:
        super().__init__("tests.bench", only)
        self.length = length


def without_a_cluster(run: Suite) -> None:
    length = run.length
    with tempfile.TemporaryDirectory() as directory:
        run.part("decisions", lambda: decisions.measure(Path(directory)))
    run.part("bounds", lambda: bounds.measure(kinds=("ConfigMap",)))
    run.part("store", lambda: writes.in_the_store(length.load_seconds))


def with_workers(run: Suite, peer: etcd.EtcdCluster) -> list[str]:
    """Run the parts that need three masters and two Podman workers. Return any leaked resources."""
    length = run.length
    lab = Lab(hosts=["m1", "m2", "m3", "w1", "w2"], registry=True)
    with lab, Cluster(lab, ["m1", "m2", "m3"], ["w1", "w2"]) as cluster, Inside(lab.segment) as inside:
        registry.start(lab)
        cluster.start_masters()
        cluster.start_workers()
        pods.pull(cluster)
        way = Way(inside, cluster.kubeconfig)
        run.part(
            "idle", lambda: idle.measure(cluster, way, length.idle_seconds, peer.idle_cost(length.etcd_idle_seconds))
        )
        run.part(
            "pods",
            lambda: (
                pods.one(cluster, way, length.pods)
                + pods.shown(cluster, length.pods)
                + pods.fifty(cluster, way, length.fifties)
            ),
        )
        run.part("restart", lambda: pods.killed(cluster, way, length.pods))
        run.part(
            "leader",
            lambda: (
                failover.leader_killed(cluster, way, length.kills, peer.kill_the_leader)
                + failover.leader_cut_off(cluster, way, length.cuts)
                + failover.handed_over(cluster, way, length.hand_overs)
            ),
        )
        run.part("worker", lambda: failover.worker_lost(cluster, way, length.workers))
    return traces(lab.id)


def with_masters_only(run: Suite, peer: etcd.EtcdCluster) -> list[str]:
    """Run the parts that need only three masters. Return any leaked resources."""
    lab = Lab(hosts=["m1", "m2", "m3"])
    with lab, Cluster(lab, ["m1", "m2", "m3"], []) as cluster, Inside(lab.segment) as inside:
        cluster.start_masters()
        way = Way(inside, cluster.kubeconfig)
        run.part("api", lambda: writes.through_the_api(cluster, way, run.length.load_seconds, peer))
    return traces(lab.id)


def main() -> int:
    parser = argparse.ArgumentParser(prog="python -m tests.bench", description=__doc__)
    parser.add_argument("--output", type=Path, default=machine.ROOT / ".tmp" / "bench-results.json")
    parser.add_argument("--quick", action="store_true", help="few repetitions: to see that all of it works")
    parser.add_argument("--only", default=",".join(_PARTS), help="parts to measure, separated by commas")
    parser.add_argument("--database-mib", type=int, help="size of the database that is recovered, rehearsed or copied")
    parser.add_argument("--commands", default="", help="commands that `everything` times, separated by commas")
    options = parser.parse_args()
    only = parts_of(options.only, (*_PARTS, "year", "fleet-year", "everything", "volumes", *space.PARTS))
    run = Suite([*only, *(space.PARTS if "volumes" in only else ())], _QUICK if options.quick else Length())
    without_a_cluster(run)
    if run.wants(*_WITH_WORKERS, *_WITH_MASTERS_ONLY):
        with etcd.running() as peer:
            if run.wants(*_WITH_WORKERS):
                run.cluster("a cluster with workers", lambda: with_workers(run, peer))
            if run.wants(*_WITH_MASTERS_ONLY):
                run.cluster("a cluster of masters", lambda: with_masters_only(run, peer))
    run.part("release", lambda: writes.against_the_release(run.length.load_seconds, run.length.release_rounds))
    database_mib = options.database_mib or run.length.database_mib
    run.part("recovery", lambda: recovery.measure(database_mib, run.length.recoveries))
    run.part("rehearsal", lambda: rehearsal.measure(database_mib, run.length.rehearsals))
    sizes = space.QUICK if options.quick else space.Sizes()
    sizes = replace(sizes, copied_mib=options.database_mib or sizes.copied_mib)
    for name, measure in space.PARTS.items():
        run.part(name, functools.partial(measure, sizes))
    run.part("year", lambda: weeks.measure(weeks.SHORT if options.quick else weeks.FULL))
    with_fleet = replace(weeks.WITH_FLEET, weeks=10, warm_up_weeks=6) if options.quick else weeks.WITH_FLEET
    run.part("fleet-year", lambda: weeks.measure(with_fleet))
    commands = [each for each in options.commands.split(",") if each]
    run.part("everything", lambda: rounds.measure(commands, run.report_failure))
    return run.finish(options.output)


if __name__ == "__main__":
    sys.exit(main())
