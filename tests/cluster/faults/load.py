"""Inject a fault while clients write and watch, then check everything that they observed.

    with under_load(cluster, "1 leader killed") as load:
        load.fault_begins(); cluster.kill(leader, "master"); load.wait_for_writes(); load.fault_ends("it exited")

A fault in an idle cluster would prove nothing, so it starts only once every client has had several writes acknowledged.
On exit, the block repairs the cluster, waits until all masters agree and runs the checks. The measurements are saved
for the report (`python -m tests.cluster.faults --report FILE`).
"""

from __future__ import annotations

import json
import os
import subprocess
import sys
import time
from collections import Counter
from collections.abc import Iterator
from contextlib import contextmanager
from dataclasses import asdict, dataclass
from pathlib import Path
from typing import Any

import msgspec

from orchestr8.util.trees import remove_tree
from tests.cluster.api import NODES, Api, until
from tests.cluster.cluster import Cluster
from tests.cluster.faults import verdicts
from tests.cluster.faults.clients import REGISTERS, WRITERS
from tests.cluster.faults.verdicts import Seen
from tests.cluster.manifests import config_map
from tests.cluster.space import Space, space
from tests.simulation.checkers.history import Op, dump
from tests.simulation.checkers.history import load as read_ops

REPORT = "ORCHESTR8_FAULTS_REPORT"  # environment variable: the file to append one line per result to
_WRITES_BEFORE_FAULT = 6  # per client


@dataclass(frozen=True)
class Result:
    """One row of the report.

    ``gap_seconds`` is the longest time without an acknowledged write during the fault. ``p99_seconds`` is the latency
    of acknowledged writes that started during the fault. ``healed_seconds`` runs from the end of the fault until all
    masters are connected and agree on a leader. ``changes`` lists the leaders elected after the fault started.
    """

    row: str
    gap_seconds: float
    p99_seconds: float
    healed_seconds: float
    changes: list[tuple[int, str]]
    terms: int
    acknowledged: int
    unknown: int
    failed: int
    in_force: str


class Load:
    """The clients of one test and their results."""

    def __init__(
        self, cluster: Cluster, row: str, here: Space, directory: Path, clients: subprocess.Popen[Any]
    ) -> None:
        self.cluster = cluster
        self.here = here
        self._row = row
        self._directory = directory
        self._clients = clients
        self._begun = self._ended = self._healed = 0.0
        self._in_force = ""
        self.result: Result
        self.listed: list[dict[str, Any]] = []  # all ConfigMaps that existed at the end
        self._ready_since = self._nodes()

    # -- during the run -----------------------------------------------------------------------------
    def fault_begins(self) -> None:
        """Wait for a complete cluster in which every client writes, then start measuring gaps and leader changes."""
        until(
            "every master is a voter",  # a master that has just joined or rejoined is a learner at first
            lambda: self.cluster.status()["masters"],
            holds=lambda members: all(each.get("role") != "learner" for each in members),
            seconds=60,
        )
        self._wait_for_observers()
        now = time.monotonic()
        until(
            f"each of the {WRITERS} clients has {_WRITES_BEFORE_FAULT} more acknowledged writes",
            lambda: self._acknowledged_by_client(now),
            holds=lambda counts: len(counts) == WRITERS and min(counts.values()) >= _WRITES_BEFORE_FAULT,
            seconds=60,
            step=0.1,
        )
        self._begun = time.monotonic()

    def fault_ends(self, in_force: str) -> None:
        """Stop measuring. ``in_force`` describes the evidence that the fault took effect."""
        self._in_force = in_force
        self._ended = time.monotonic()

    def lasts(self, seconds: float) -> None:
        """Keep the fault active for this long. The sleep is part of the scenario and does not wait for a condition."""
        time.sleep(seconds)

    def lasted(self, seconds: float) -> bool:
        """Return whether the fault started at least this long ago."""
        return time.monotonic() >= self._begun + seconds

    def wait_for_writes(self, count: int = 50, seconds: float = 60) -> None:
        """Wait until ``count`` writes that start after this call are acknowledged."""
        now = time.monotonic()
        until(
            f"{count} more acknowledged writes",
            lambda: self._acknowledged_by_client(now).total(),
            holds=lambda acknowledged: acknowledged >= count,
            seconds=seconds,
            step=0.1,
        )

    def ops(self) -> list[Op]:
        """Return all calls that have finished so far."""
        whole, _, _ = (self._directory / "ops.jsonl").read_bytes().rpartition(b"\n")
        return read_ops(whole)

    def seen(self) -> list[Seen]:
        return [Seen(**fields) for fields in _lines(self._directory / "seen.jsonl")]

    def list_on(self, master: str, query: str = "") -> list[dict[str, Any]]:
        """List the clients' ConfigMaps on one master."""
        return self.here.api.at(self.cluster.lab[master].ip).items(self.here.path("ConfigMap") + query)

    def _wait_for_observers(self) -> None:
        """Wait until an observer has recorded the current term and leader."""
        until(
            "an observer has recorded the current leader",
            self.cluster.status,
            holds=lambda status: (
                (status["term"], status["leader"]) in {(each.term, each.leader) for each in self.seen() if each.leader}
            ),
            seconds=60,
            step=0.1,
        )

    def _acknowledged_by_client(self, since: float) -> Counter[str]:
        """Count each client's acknowledged writes that started after ``since``."""
        return Counter(op.client for op in self.ops() if verdicts.is_acknowledged_write(op) and op.started > since)

    # -- after the run ------------------------------------------------------------------------------
    def has_healed(self) -> None:
        self._healed = time.monotonic()

    def stop_writing(self) -> None:
        """Stop the writers and wait for their calls to finish. The watchers keep running."""
        assert self._clients.stdin is not None
        self._clients.stdin.close()
        self.expect_line("done writing")

    def expect_line(self, expected: str) -> None:
        assert self._clients.stdout is not None
        line = self._clients.stdout.readline().decode().strip()
        assert line == expected, f"the clients printed {line!r}: {(self._directory / 'clients.log').read_text()}"

    def judge(self, *, history_reset: bool = False) -> None:
        """Raise AssertionError that lists every violation. Call this after repairing the cluster and stopping writes.

        ``history_reset`` means that the history was reset on purpose, so watches must have expired.
        """
        assert self._ended, "the test did not call fault_ends"
        self._wait_for_observers()
        answer = self.here.api.get(self.here.path("ConfigMap"))
        ended = time.monotonic()
        self.listed, newest = answer["items"], int(answer["metadata"]["resourceVersion"])
        stored = contents(self.listed)
        ops, seen = self.ops(), self.seen()
        self.result = Result(
            row=self._row,
            gap_seconds=round(verdicts.longest_gap(ops, self._begun, self._ended), 2),
            p99_seconds=round(verdicts.p99(ops, self._begun, self._ended), 3),
            healed_seconds=round(self._healed - self._ended, 1),
            changes=verdicts.changes_of_leader(seen, self._begun),
            terms=max(each.term for each in seen) - max(each.term for each in seen if each.at <= self._begun),
            acknowledged=sum(map(verdicts.is_acknowledged_write, ops)),
            unknown=sum(op.outcome == "unknown" for op in ops),
            failed=sum(op.outcome == "failed" for op in ops),
            in_force=self._in_force,
        )
        if history_reset:
            self._wait_for_expired_watches()
        violations = [
            *verdicts.idle_during_fault(ops, self._begun, self._ended),
            *verdicts.lost_or_moved(ops, stored),
            *verdicts.undead(ops, stored),
            *verdicts.not_linearizable(ops, stored, ended),
            *([] if history_reset else verdicts.watched_wrongly(self._watched(stored), ops)),
            *verdicts.led_at_once(seen),
            *verdicts.claimed_too_often(seen, self._begun),
            *self._differing(stored, newest),
            *([] if self._nodes() == self._ready_since else [f"nodes were not ready for a while: {self._nodes()}"]),
        ]
        assert not violations, f"{self._row}: " + "\n".join(violations)
        note(self.result)

    def _watched(self, stored: verdicts.Stored) -> dict[str, list[dict[str, Any]]]:
        """Return the events that each watcher received, up to the newest stored revision."""
        last = max((revision for revision, _ in stored.values()), default=0)
        return {
            file.stem: until(
                f"{file.stem} reaches revision {last}",
                lambda file=file: list(_lines(file)),  # type: ignore[misc]
                holds=lambda events: events and events[-1].get("revision", 0) >= last,
                seconds=60,
            )
            for file in sorted(self._directory.glob("watch-*.jsonl"))
        }

    def _wait_for_expired_watches(self) -> None:
        files = sorted(self._directory.glob("watch-*.jsonl"))
        until(
            "every watcher has received 410 Gone",
            lambda: [file.stem for file in files if b'"code": 410' not in file.read_bytes()],
            holds=lambda remaining: not remaining,
            seconds=60,
        )

    def _differing(self, stored: verdicts.Stored, newest: int) -> list[str]:
        """Return a violation for each master whose local data differs from the consistent read."""
        query = f"?resourceVersion={newest}"
        by_master = {master.name: contents(self.list_on(master.name, query)) for master in self.cluster.masters}
        return [f"{name} has different data than its peers" for name, held in by_master.items() if held != stored]

    def _nodes(self) -> dict[str, str]:
        """Return the time at which each node became ready."""
        return {
            node["metadata"]["name"]: condition["lastTransitionTime"] if condition["status"] == "True" else "not ready"
            for node in self.here.api.items(NODES)
            for condition in node["status"]["conditions"]
            if condition["type"] == "Ready"
        }


@contextmanager
def under_load(cluster: Cluster, row: str, *, history_reset: bool = False) -> Iterator[Load]:
    """Write continuously in a new namespace. On exit, repair the cluster and run the checks of Load.judge."""
    name = f"row-{row.split()[0].lower()}-{time.monotonic_ns() // 1_000_000 % 1_000_000}"
    with space(Api(cluster.inside, cluster.kubeconfig), name) as here, working(cluster, row, here) as load:
        yield load
        cluster.repair()
        load.has_healed()
        load.wait_for_writes()
        load.stop_writing()
        load.judge(history_reset=history_reset)


@contextmanager
def working(cluster: Cluster, row: str, here: Space) -> Iterator[Load]:
    """Run the clients during the block, without repairs or checks."""
    directory = cluster.lab.directory / f"clients-{here.name}"
    directory.mkdir()
    (directory / "ops.jsonl").write_bytes(dump(_create_register(here, number) for number in range(REGISTERS)))
    program = [sys.executable, "-m", "tests.cluster.faults.clients", str(cluster.kubeconfig), here.name, str(directory)]
    with (directory / "clients.log").open("wb") as log:
        process = cluster.lab.popen_outside(program, stdin=subprocess.PIPE, stdout=subprocess.PIPE, stderr=log)
    assert process.stdin is not None and process.stdout is not None
    try:
        load = Load(cluster, row, here, directory, process)
        load.expect_line("started")
        yield load
    finally:
        process.kill()
        process.wait()
        for stream in (process.stdin, process.stdout):
            stream.close()
    remove_tree(directory)


def _create_register(here: Space, number: int) -> Op:
    """Create a register, and return the operation that starts its history."""
    name, started = f"register-{number}", time.monotonic()
    register = {**config_map(name), "data": {"value": f"first of {name}"}}
    created = here.api.request("POST", here.path("ConfigMap"), register)
    return Op(
        client="setup",
        key=name,
        kind="cas",
        started=started,
        ended=time.monotonic(),
        outcome="ok",
        value=created["data"]["value"],
        expected=0,
        revision=int(created["metadata"]["resourceVersion"]),
    )


def contents(listed: list[dict[str, Any]]) -> dict[str, tuple[int, str]]:
    """Return the revision and value of each ConfigMap by name."""
    return {
        item["metadata"]["name"]: (int(item["metadata"]["resourceVersion"]), item["data"]["value"])
        for item in listed
        if "value" in (item.get("data") or {})
    }


def note(result: Result) -> None:
    """Add a row to the report, if one was requested."""
    file = os.environ.get(REPORT)
    if file:
        with Path(file).open("ab") as report:
            report.write(msgspec.json.encode(asdict(result)) + b"\n")


def _lines(file: Path) -> Iterator[dict[str, Any]]:
    whole, _, _ = file.read_bytes().rpartition(b"\n")
    for line in whole.splitlines():
        yield json.loads(line)
