"""Benchmark runner that collects figures, continues after a failed part, writes JSON and prints a table."""

from __future__ import annotations

import datetime as dt
import json
import os
import shlex
import subprocess
import sys
import time
from collections.abc import Callable, Sequence
from pathlib import Path
from typing import Any

import httpx

from tests.bench import machine
from tests.bench.client import TooLate
from tests.bench.figures import Figure, as_json, table
from tests.cluster.api import Refused, Unreachable
from tests.cluster.lab import CommandFailed, LabFailed
from tests.support.isolation import isolate

FAILURES = (
    AssertionError,
    CommandFailed,
    httpx.HTTPError,
    LabFailed,
    OSError,
    Refused,
    subprocess.SubprocessError,
    TimeoutError,
    TooLate,
    Unreachable,
)


class Run:
    """One run. ``only`` lists the selected parts, and ``program`` is the module name recorded in the results."""

    def __init__(self, program: str, only: Sequence[str]) -> None:
        isolate()  # before any part starts a thread or a server
        self.only = only
        self.figures: list[Figure] = []
        self.peers: list[str] = []  # the compared systems, with their versions
        self._program = program
        self._failed: dict[str, str] = {}
        self._took: dict[str, dict[str, Any]] = {}
        self._left: list[str] = []
        self._started, self._machine = dt.datetime.now(dt.UTC), machine.describe()

    def wants(self, *parts: str) -> bool:
        return any(part in self.only for part in parts)

    def part(self, name: str, measure: Callable[[], list[Figure]]) -> None:
        """Measure one part if it is selected. Record a failure instead of raising it."""
        if name not in self.only:
            return
        busyness = machine.busyness()
        started = time.monotonic()
        print(f"{name} ...", end=" ", file=sys.stderr, flush=True)
        try:
            self.figures += measure()
        except FAILURES as error:
            self._failed[name] = f"{type(error).__name__}: {error}"
        seconds = time.monotonic() - started
        self._took[name] = {"seconds": round(seconds, 1), "before": busyness}
        print(f"{seconds:.0f} s {self._failed.get(name, '')}", file=sys.stderr, flush=True)

    def report_failure(self, what: str, why: str) -> None:
        """Record that one measurement failed, in a part that continues."""
        self._failed[what] = why

    def cluster(self, what: str, measure: Callable[[], list[str]]) -> None:
        """Call ``measure``, which runs several parts on a shared cluster and returns any leaked resources."""
        try:
            self._left += measure()
        except FAILURES as error:
            self._failed[what] = f"{type(error).__name__}: {error}"

    def save(self, output: Path) -> dict[str, Any]:
        """Write and return the results so far."""
        document = {
            "date": self._started.isoformat(timespec="seconds"),
            "seconds": round((dt.datetime.now(dt.UTC) - self._started).total_seconds()),
            "program": self._program,
            "command": shlex.join(["python", "-m", self._program, *sys.argv[1:]]),
            "commit": machine.commit(),
            "machine": self._machine,
            "load_at_end": machine.busyness(),
            "parts": self._took,
            "not_measured": self._failed,
            "left_behind": self._left,
            "peers": self.peers,
            "figures": [as_json(figure) for figure in self.figures],
        }
        output.parent.mkdir(parents=True, exist_ok=True)
        output.write_text(json.dumps(document, indent=1) + "\n")
        return document

    def finish(self, output: Path) -> int:
        """Write and print the results. Return exit code 1 if a part failed or leaked resources, otherwise 0."""
        document = self.save(output)
        print(table(self.figures))
        for peer in self.peers:
            print(f"peer: {peer}")
        for name, why in self._failed.items():
            print(f"not measured: {name}: {why}")
        for trace in self._left:
            print(f"left behind: {trace}")
        load = self._machine["load"][0]
        print(f"{document['seconds']} s, load before {load:.2f}; written to {output}")
        return 1 if self._failed or self._left else 0


def parts_of(text: str, known: Sequence[str]) -> list[str]:
    """Parse a comma-separated list of parts. Exit with an error for an unknown part or if not run as root."""
    only = text.split(",")
    if unknown := set(only) - set(known):
        raise SystemExit(f"no such part: {', '.join(sorted(unknown))}; there are {', '.join(known)}")
    if os.geteuid() != 0:
        raise SystemExit("network namespaces and Podman need root")
    return only
