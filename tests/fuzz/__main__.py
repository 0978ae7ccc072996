"""Fuzz our parsers, one after another. Every input must give a result or a clear error within its CPU budget.

Atheris searches for nine tenths of the time. In the remainder, the inputs that it found are stretched to the parser's
size limit. The corpus is kept for the next run, and a finding is reported until its input passes.
"""

from __future__ import annotations

import argparse
import os
import random
import subprocess
import sys
import time
from pathlib import Path

from tests import ROOT
from tests.fuzz.stretch import stretch
from tests.fuzz.target import NAMES, Target, judge, load, save_shortest

_STRETCH_SHARE = 0.1


def main() -> int:
    parser = argparse.ArgumentParser(prog="python -m tests.fuzz", description=__doc__)
    parser.add_argument("targets", nargs="*", metavar="TARGET", help=f"any of {', '.join(NAMES)} (default: all)")
    parser.add_argument("--seconds", type=float, default=600, help="CPU time for each target; 0 only replays findings")
    parser.add_argument("--directory", type=Path, default=ROOT / ".tmp/fuzz", help="where to keep inputs and logs")
    arguments = parser.parse_args()
    names = [name for each in arguments.targets for name in each.split(",")] or NAMES
    if unknown := [name for name in names if name not in NAMES]:
        parser.error(f"unknown target {unknown[0]!r}: choose from {', '.join(NAMES)}")
    passed = [fuzz(name, arguments.seconds, arguments.directory.resolve() / name) for name in names]
    return 0 if all(passed) else 1


def fuzz(name: str, cpu_seconds: float, directory: Path) -> bool:
    """Fuzz one target and print the outcome. Return whether it passed."""
    for each in ("corpus", "findings", "slow"):
        (directory / each).mkdir(parents=True, exist_ok=True)
    target = load(name)
    judge(target, next(iter(target.seeds())))  # imports on first use must not count against an input's budget
    has_finished = True
    if cpu_seconds:
        started = _cpu_seconds_with_children()
        executions = _run_atheris(name, cpu_seconds * (1 - _STRETCH_SHARE), directory)
        if has_finished := executions is not None:
            _measure_slow_inputs(target, directory)
            stretched = _run_stretched_inputs(target, cpu_seconds * _STRETCH_SHARE, directory)
            used = _cpu_seconds_with_children() - started
            print(f"{name}: {executions:,} inputs and {stretched:,} long inputs in {used:.0f} s of CPU time")
        else:
            print(f"{name}: the fuzzer failed or the parser crashed it; see {directory / 'log'}")
    findings = _replay_findings(target, directory)
    print(f"{name}: findings: {findings}", flush=True)
    return has_finished and not findings


def _run_atheris(name: str, cpu_seconds: float, directory: Path) -> int | None:
    """Return the number of executions, or None if the process failed."""
    command = [sys.executable, "-m", "tests.fuzz.search", name, str(cpu_seconds), str(directory)]
    with (directory / "log").open("wb") as log:
        status = subprocess.run(command, cwd=ROOT, stdout=log, stderr=log, check=False).returncode
    return None if status else int((directory / "executions").read_text())


def _measure_slow_inputs(target: Target, directory: Path) -> None:
    for path in list((directory / "slow").iterdir()):
        _try_input(target, path.read_bytes(), directory)
        path.unlink()
        (directory / "corpus" / path.name).unlink(missing_ok=True)  # its mutations would use up the next run


def _run_stretched_inputs(target: Target, cpu_seconds: float, directory: Path) -> int:
    corpus = [data for path in (directory / "corpus").iterdir() if (data := path.read_bytes())]
    rng, count, deadline = random.Random(), 0, time.process_time() + cpu_seconds
    while time.process_time() < deadline:
        _try_input(target, stretch(rng.choice(corpus), target.max_bytes, rng), directory)
        count += 1
    return count


def _try_input(target: Target, data: bytes, directory: Path) -> None:
    if finding := judge(target, data):
        save_shortest(directory / "findings", finding, data)


def _replay_findings(target: Target, directory: Path) -> int:
    """Print the saved inputs that still fail and return their number. Delete the others."""
    count = 0
    for path in sorted((directory / "findings").iterdir()):
        data = path.read_bytes()
        if finding := judge(target, data):
            print(f"\n{path} ({len(data):,} bytes): {data[:300]!r}\n{finding.details[:4_000]}", flush=True)
            count += 1
        else:
            path.unlink()
    return count


def _cpu_seconds_with_children() -> float:
    return sum(os.times()[:4])


if __name__ == "__main__":
    sys.exit(main())
