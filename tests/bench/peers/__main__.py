"""Compare orchestr8 with Docker Swarm and Nomad, each on five fresh lab hosts.

Requires root and an otherwise idle machine. The results are saved after each part. ``python -m tests.bench.page``
turns them into the table and chart of docs/development/benchmarks.md. __init__.py describes the method.
"""

from __future__ import annotations

import argparse
import sys
import time
from collections.abc import Iterator, Sequence
from contextlib import ExitStack, contextmanager
from dataclasses import dataclass, replace
from functools import partial
from pathlib import Path

from tests.bench import machine
from tests.bench.figures import Figure
from tests.bench.peers import app
from tests.bench.peers.driver import MASTERS, WORKERS, Driver
from tests.bench.peers.measurements import Measurements
from tests.bench.peers.nomad_driver import NomadDriver
from tests.bench.peers.orchestr8_driver import Orchestr8Driver
from tests.bench.peers.rows import IDLE_REPLICAS, PROGRAM, ROWS, SYSTEMS, qualify
from tests.bench.peers.swarm_driver import SwarmDriver
from tests.bench.run import Run, parts_of
from tests.cluster.lab import Lab, registry, traces

_DRIVERS: dict[str, type[Driver]] = {"orchestr8": Orchestr8Driver, "swarm": SwarmDriver, "nomad": NomadDriver}
# The overload comes last, because it leaves its containers running.
_TIMED_PARTS = ("one", "fifty", "update", "worker", "leader", "overload")
_NEVER_REPEATED = ("install", "idle", "overload")
_CHEAP_ROUNDS, _CHEAP_SECONDS = 3, 10.0


@dataclass(frozen=True)
class Length:
    """Repetition counts and durations. Without ``rounds``, a part is repeated only while it is cheap."""

    rounds: int | None = None
    settle_seconds: float = 70.0
    idle_seconds: float = 15.0
    overload_seconds: float = 30.0


_QUICK = Length(rounds=1, settle_seconds=2, idle_seconds=3, overload_seconds=5)


class Comparison(Run):
    """A run of the selected parts for the selected systems."""

    def __init__(self, systems: Sequence[str], parts: Sequence[str], length: Length, output: Path) -> None:
        super().__init__(PROGRAM, [qualify(system, part) for system in systems for part in parts])
        self._length, self._output = length, output

    def measure_idle(self, systems: Sequence[str]) -> list[str]:
        """Measure idle clusters side by side, so that they share the long wait. Return any leaked resources."""
        clusters: dict[str, tuple[Lab, Measurements]] = {}
        labs: list[Lab] = []

        def prepare(system: str) -> list[str]:
            lab, measurements = stack.enter_context(self._create_lab(system))
            labs.append(lab)
            measurements.install()
            measurements.start_background_app(IDLE_REPLICAS)
            clusters[system] = lab, measurements
            return []

        print("preparing the idle clusters ...", file=sys.stderr)
        with ExitStack() as stack:
            for system in systems:
                self.cluster(qualify(system, "idle"), partial(prepare, system))
            time.sleep(self._length.settle_seconds)
            for _, measurements in clusters.values():
                measurements.start_idle_period()
            time.sleep(self._length.idle_seconds)
            for system, (lab, measurements) in clusters.items():
                self._measure_part(lab, measurements, system, "idle")
        return [trace for lab in labs for trace in traces(lab.id)]

    def measure_timed_parts(self, system: str) -> list[str]:
        """Measure a system that has the machine to itself. Return any leaked resources."""
        with self._create_lab(system) as (lab, measurements):
            if self._measure_part(lab, measurements, system, "install"):
                # Swarm removes a network from a worker without containers, so each start would also rebuild it.
                measurements.start_background_app(len(WORKERS))
                for part in _TIMED_PARTS:
                    if self.wants(qualify(system, part)):
                        self._measure_part(lab, measurements, system, part)
        return traces(lab.id)

    @contextmanager
    def _create_lab(self, system: str) -> Iterator[tuple[Lab, Measurements]]:
        with Lab(hosts=[*MASTERS, *WORKERS], registry=True) as lab, app.observing(lab) as observer:
            registry.start(lab)
            driver = _DRIVERS[system](lab)
            if (description := driver.describe()) not in self.peers:
                self.peers.append(description)
            yield lab, Measurements(driver, observer, app.push_versions(lab), self._length.overload_seconds)

    def _measure_part(self, lab: Lab, measurements: Measurements, system: str, part: str) -> bool:
        """Measure and save one part, and return whether it succeeded."""
        measured = len(self.figures)
        self.part(qualify(system, part), partial(self._measure_rounds, measurements, system, part))
        self.save(self._output)
        if len(self.figures) == measured:
            _print_logs(lab)
        return len(self.figures) > measured

    def _measure_rounds(self, measurements: Measurements, system: str, part: str) -> list[Figure]:
        started, rounds = time.monotonic(), self._length.rounds
        measurements.details = {}
        results: list[list[float]] = []
        for _ in range(1 if part in _NEVER_REPEATED else rounds or _CHEAP_ROUNDS):
            results.append(getattr(measurements, part)())
            if rounds is None and time.monotonic() - started > _CHEAP_SECONDS:
                break
        rows = [row for row in ROWS if row.part == part]
        return [
            Figure(qualify(system, row.label), row.unit, values, details=measurements.details)
            for row, values in zip(rows, zip(*results, strict=True), strict=True)
        ]


def _print_logs(lab: Lab) -> None:
    for log in sorted([*lab.directory.glob("*.log"), *lab.directory.glob("[mw]?/*.log")]):
        print(f"--- {log}", *log.read_text(errors="replace").splitlines()[-10:], sep="\n", file=sys.stderr)


def main() -> int:
    known_parts = ("idle", "install", *_TIMED_PARTS)
    parser = argparse.ArgumentParser(prog=f"python -m {PROGRAM}", description=__doc__)
    parser.add_argument("--output", type=Path, default=machine.ROOT / ".tmp" / "bench-peers.json")
    parser.add_argument("--quick", action="store_true", help="one round and short waits, to check that it works")
    parser.add_argument("--only", default=",".join(known_parts), help="parts to measure, separated by commas")
    parser.add_argument("--systems", default=",".join(SYSTEMS), help="systems to measure, separated by commas")
    parser.add_argument("--rounds", type=int, help="rounds of each start, update and failover, however long they take")
    parser.add_argument("--overload-seconds", type=float, help="duration of the overload")
    options = parser.parse_args()
    given = {name: value for name in ("rounds", "overload_seconds") if (value := getattr(options, name)) is not None}
    if any(value <= 0 for value in given.values()):
        parser.error("--rounds and --overload-seconds must be positive")
    systems, parts = options.systems.split(","), parts_of(options.only, known_parts)
    if not set(systems) <= set(SYSTEMS):
        parser.error(f"--systems must list some of {', '.join(SYSTEMS)}")
    run = Comparison(
        systems, ["install", *parts], replace(_QUICK if options.quick else Length(), **given), options.output
    )
    if "idle" in parts:
        run.cluster("the idle clusters", partial(run.measure_idle, systems))
    for system in systems if parts != ["idle"] else ():
        run.cluster(system, partial(run.measure_timed_parts, system))
    return run.finish(options.output)


if __name__ == "__main__":
    sys.exit(main())
