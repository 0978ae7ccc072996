"""Measure the cost of a full store: ``python -m tests.bench.bounds [--output FILE] [--objects N]``.

Runs real masters with 100,000 objects each, using TLS and fsync on the loopback interface of a network namespace.
Measures startup time, memory, disk usage relative to the size of the state, and the longest event loop stall while
snapshots are created, sent and installed and while objects are overwritten. A task that wakes every millisecond detects
the stalls.
"""

from __future__ import annotations

import argparse
import json
import statistics
import tempfile
import threading
import time
from collections.abc import Iterator
from contextlib import contextmanager
from pathlib import Path
from typing import Any

from orchestr8 import limits
from orchestr8.store.state import State
from orchestr8.util.trees import remove_tree
from tests.bench import machine
from tests.bench.figures import Figure, Series, as_json, table
from tests.cluster.api import until
from tests.cluster.cluster import RPC_PORT, Cluster
from tests.cluster.lab import Lab
from tests.cluster.raft.masters import Master, Masters, masters
from tests.cluster.raft.strain import add, plant, state_of

OBJECTS = 100_000
START_UP_SECONDS = 20.0
PAUSE_MILLISECONDS = 200.0
DISK_RATIO = 4.0
DISK_FLOOR_BYTES = 64 << 20
RSS_MB = 600.0
_INDEX = 1_000_000  # log index of the pre-built snapshot
_PODS = 50 * limits.PODS_PER_NODE
_OWN = 100  # objects that a master creates itself
_RAFT = "/var/lib/orchestr8/master/raft"


class Directories:
    """Background sampler of the peak size of the masters' Raft directories."""

    def __init__(self, cluster: Masters) -> None:
        self._directories = [cluster.directory / name / "raft" for name in cluster.members]
        self.largest_bytes = 0
        self._done = threading.Event()

    def look(self) -> None:
        while not self._done.wait(0.1):
            self.largest_bytes = max(self.largest_bytes, *map(size_bytes, self._directories))

    @contextmanager
    def watched(self) -> Iterator[Directories]:
        thread = threading.Thread(target=self.look)
        thread.start()
        try:
            yield self
        finally:
            self._done.set()
            thread.join()


def size_bytes(directory: Path) -> int:
    """Return the disk usage of the directory, excluding holes and the reserve file."""
    total = 0
    for path in directory.iterdir():
        try:
            total += 0 if path.name.startswith("reserve") else path.stat().st_blocks * 512
        except FileNotFoundError:
            continue
    return total


def churned(cluster: Masters, by: Master, kind: str, objects: int, seconds: float, **how: int) -> dict[str, Any]:
    """Overwrite objects on the leader. Return every master's stalls and the peak directory size."""
    for master in cluster.running.values():
        master.ask("stalls")
    with Directories(cluster).watched() as directories:
        done = by.ask("churn", kind=kind, objects=objects, seconds=seconds, **{"writers": 16, **how})
    stalls = {name: master.ask("stalls") for name, master in cluster.running.items()}
    statuses = {name: master.ask("status") for name, master in cluster.running.items()}
    return {
        **done,
        "stalls": stalls,
        "disk_bytes": directories.largest_bytes,
        "snapshots": {name: status["snapshot_index"] for name, status in statuses.items()},
        "rss_mb": {name: machine.memory_mb(pid_of(master))["rss"] for name, master in cluster.running.items()},
    }


def pid_of(master: Master) -> int:
    return master.process.pid  # `ip netns exec` execs the program, so the PID is the same


def installed(cluster: Masters, name: str) -> dict[str, Any]:
    """Start ``name``, wait until it has caught up, and return the stalls of the sender and the receiver."""
    for master in cluster.running.values():
        master.ask("stalls")
    leader = cluster.leader()
    started = time.monotonic()
    cluster.start(name)
    cluster.running[name].order("tick")
    end = leader.ask("status")["applied_index"]
    while cluster.running[name].ask("status")["applied_index"] < end:
        time.sleep(0.05)
        if time.monotonic() - started > 120:
            raise TimeoutError(f"{name} did not catch up")
    seconds = time.monotonic() - started
    return {
        "seconds": round(seconds, 2),
        "sender": leader.ask("stalls"),
        "receiver": cluster.running[name].ask("stalls"),
        "receiver_rss_mb": machine.memory_mb(pid_of(cluster.running[name]))["rss"],
        "same_leader": cluster.leader().name == leader.name,
    }


def of_kind(kind: str, objects: int, directory: Path) -> dict[str, Any]:
    state = state_of(kind, objects)
    measurements: dict[str, Any] = {"kind": kind, "objects": objects, "state_bytes": state.json_bytes}
    with masters(directory) as cluster:
        names = list(cluster.members)
        for name in names[:2]:
            plant(cluster.directory / name / "raft", name, cluster.members, state, _INDEX)
        plant(cluster.directory / names[2] / "raft", names[2], cluster.members, State(), 10)  # far behind the others
        del state
        started = time.monotonic()
        cluster.start(*names[:2])
        measurements["start_up_seconds"] = round(time.monotonic() - started, 2)
        leader = cluster.leader()
        measurements["start_up_to_leader_seconds"] = round(time.monotonic() - started, 2)
        measurements["rss_mb_after_start"] = machine.memory_mb(pid_of(leader))["rss"]
        for master in cluster.running.values():
            master.order("tick")
        measurements["far_behind"] = installed(cluster, names[2])
        leader = cluster.leader()
        measurements["small_writes"] = churned(cluster, leader, kind, objects, 5, puts=1)
        # Run long enough for every master to create its own snapshot.
        measurements["own_snapshot"] = churned(cluster, leader, kind, objects, 25, writers=4, puts=8)
        leader = cluster.leader()
        away = next(name for name in names if name != leader.name)
        cluster.kill(away)
        measurements["heavy_writes"] = churned(cluster, leader, kind, objects, 20, writers=16, puts=50)
        measurements["old_follower"] = installed(cluster, away)
        cluster.kill()
        started = time.monotonic()
        cluster.start()
        measurements["restart_seconds"] = round(time.monotonic() - started, 2)
        cluster.leader()
        measurements["restart_to_leader_seconds"] = round(time.monotonic() - started, 2)
    return measurements


def empty_rss_mb(directory: Path) -> float:
    with masters(directory, size=1) as cluster:
        cluster.start()
        return machine.memory_mb(pid_of(cluster.leader()))["rss"]


def figures(measurements: dict[str, Any], empty_mb: float) -> list[Figure]:
    what = f"{measurements['objects']:,} {measurements['kind']}s"
    runs = [measurements["small_writes"], measurements["own_snapshot"], measurements["heavy_writes"]]
    started = [measurements["start_up_to_leader_seconds"], measurements["restart_to_leader_seconds"]]
    disk = [run["disk_bytes"] / measurements["state_bytes"] for run in runs]
    largest = [max(run["rss_mb"].values()) for run in runs]
    per_10k = [(mb - empty_mb) / measurements["objects"] * 10_000 for mb in largest]
    pauses = {
        "small writes": _of_all(measurements["small_writes"]),
        "making its own snapshot under writes": _of_all(measurements["own_snapshot"]),
        "heavy writes": _of_all(measurements["heavy_writes"]),
        "sending a snapshot": [measurements[way]["sender"] for way in ("far_behind", "old_follower")],
        "installing a snapshot": [measurements[way]["receiver"] for way in ("far_behind", "old_follower")],
    }
    return [
        Figure(
            f"{what}: start of a master to leader", "s", started, START_UP_SECONDS, judged="max", details=measurements
        ),
        *(_pause(f"{what}: longest pause, {when}", stalls) for when, stalls in pauses.items()),
        Figure(f"{what}: journal and snapshots beside the state, at most", "x", disk, DISK_RATIO, judged="max"),
        Figure(f"{what}: RSS of a master, at most", "MB", largest, RSS_MB, judged="max"),
        Figure(f"{what}: RSS for each 10,000 objects", "MB", [statistics.median(per_10k)]),
    ]


def _pause(name: str, stalls: list[dict[str, float]]) -> Figure:
    own = Series("of it the loop's own processor time", [each["busy_ms"] for each in stalls])
    values = [each["max_ms"] for each in stalls]
    return Figure(name, "ms", values, PAUSE_MILLISECONDS, judged="max", beside=[own])


def _of_all(run: dict[str, Any]) -> list[dict[str, float]]:
    return [each for each in run["stalls"].values() if "max_ms" in each]


def small_store(directory: Path, objects: int = 200) -> Figure:
    """Measure the disk usage of a small store whose objects are overwritten repeatedly."""
    with masters(directory) as cluster:
        cluster.start()
        leader = cluster.leader()
        for master in cluster.running.values():
            master.order("tick")
        run = churned(cluster, leader, "ConfigMap", objects, 15, puts=20)
    over_mb = max(0, run["disk_bytes"] - DISK_RATIO * objects * 1_000) / 1e6
    name = "200 ConfigMaps: journal and snapshots above four times the state"
    return Figure(name, "MB", [over_mb], DISK_FLOOR_BYTES / 1e6, details=run)


def whole_master(objects: int) -> list[Figure]:
    """Measure a complete master's time from start to its first linearizable read, and its memory at that point.

    The store holds as many pods as 50 full nodes can run. The remaining objects are ConfigMaps.
    """
    lab = Lab(hosts=["m1"])
    with lab, Cluster(lab, ["m1"], []) as cluster:
        cluster.start_masters()
        host = lab["m1"]
        api = cluster.api.at(host.ip)
        cluster.kill("m1", "master")
        state = state_of("Pod", _PODS)
        add(state, "ConfigMap", objects - _PODS - _OWN)
        planted = lab.directory / "planted"
        plant(planted, "m1", {"m1": f"{host.ip}:{RPC_PORT}"}, state, _INDEX)
        host.run(["sh", "-c", f"rm -r {_RAFT} && cp -r {planted} {_RAFT} && chmod 700 {_RAFT}"])
        started = time.monotonic()
        cluster.start_master("m1")
        until("it serves reads", lambda: api.items("/api/v1/pods?limit=1"), holds=bool, seconds=60)
        seconds = time.monotonic() - started
        status = api.get("/orchestr8/v1/status")
        assert status["store"]["objects"] >= objects - _OWN, status["store"]
        rss_mb = machine.memory_mb(cluster.processes["m1-master"].inner_pid)["rss"]
    what = f"{objects:,} objects, {_PODS:,} of them Pods: whole master"
    return [
        Figure(f"{what}, start to first read", "s", [seconds], START_UP_SECONDS, details=status["store"]),
        Figure(f"{what}, RSS then", "MB", [rss_mb], RSS_MB),
    ]


def measure(objects: int = OBJECTS, kinds: tuple[str, ...] = ("ConfigMap", "Pod")) -> list[Figure]:
    made: list[Figure] = []
    with tempfile.TemporaryDirectory(dir="/var/tmp") as top:
        empty_mb = empty_rss_mb(Path(top) / "empty")
        for kind in kinds:
            directory = Path(top) / kind
            made += figures(of_kind(kind, objects, directory), empty_mb)
            remove_tree(directory)
        made.append(small_store(Path(top) / "small"))
    return made + whole_master(objects)


def main() -> None:
    parser = argparse.ArgumentParser(prog="python -m tests.bench.bounds", description=__doc__)
    parser.add_argument("--output", type=Path)
    parser.add_argument("--objects", type=int, default=OBJECTS)
    parser.add_argument("--kinds", default="ConfigMap,Pod", help="none, to measure the rest only")
    options = parser.parse_args()
    made = measure(options.objects, tuple(filter(None, options.kinds.split(","))))
    document = {"commit": machine.commit(), **machine.busyness(), "figures": [as_json(figure) for figure in made]}
    if options.output:
        options.output.write_text(json.dumps(document, indent=1) + "\n")
    print(table(made))


if __name__ == "__main__":
    main()
