"""Seeded simulations of a replicated volume. ``O8_REPLICATION_SEEDS`` sets the number of seeds (default 200)."""

from __future__ import annotations

import os
import subprocess
import sys

from tests.simulation import parallel
from tests.simulation.replication.faults import KINDS
from tests.simulation.replication.run import run
from tests.support.seeds import seeds

SEEDS = int(os.environ.get("O8_REPLICATION_SEEDS", "200"))
# How often each event must occur in 100 seeds, so that the runs cannot pass by doing nothing.
_EXPECTED = {
    "writes": 4000,
    "freezes": 100,
    "takeovers": 50,
    "handovers": 5,
    "rebuilds": 50,
    "resyncs": 100,
    "verifications": 15,
    "rewinds": 10,
    "FORGET_GENERATION": 100,
    "format": 30,
    "ADOPT": 20,
    "RESUME": 60,
    "PROMOTE_ALONE": 100,
    "TAKE_DOWN": 80,
    "handshake: thaw": 25,
    "recovered": 60,
    "survived the loss of the primary": 25,
    "survived the loss of the secondary": 25,
    **{f"fault: {kind}": 15 for kind in KINDS},
}


def test_no_run_loses_a_write_or_gets_stuck() -> None:
    found = parallel.run_share("replication", seeds(SEEDS))
    assert not found.failed, "\n\n".join(found.failed.values())
    figures = found.figures
    assert {event: figures[event] for event, least in _EXPECTED.items() if figures[event] < least * SEEDS / 100} == {}
    excluded = sum(count for event, count in figures.items() if event.startswith("excluded"))
    assert excluded <= 1 + SEEDS / 100, "too many runs end in a case that the promise excludes"


def test_a_seed_gives_the_same_run_in_every_process() -> None:
    """Different string hash seeds show that nothing depends on set iteration order."""
    script = "from tests.simulation.replication.run import run; print([run(seed).trace for seed in range(5)])"
    traces = {
        subprocess.run(
            [sys.executable, "-c", script], env={"PYTHONHASHSEED": seed}, check=True, capture_output=True, text=True
        ).stdout
        for seed in ("1", "2")
    }
    assert traces == {f"{[run(seed).trace for seed in range(5)]}\n"}
    assert run(3).trace != run(4).trace
