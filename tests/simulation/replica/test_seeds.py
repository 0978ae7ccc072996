"""Seeded replica-level simulations: no acknowledged write is lost and every invariant holds.

``O8_SEEDS`` sets the number of seeds (default 200).
"""

from __future__ import annotations

import os
import subprocess
import sys

from tests.simulation import parallel
from tests.simulation.replica.world import run
from tests.support.seeds import seeds

SEEDS = int(os.environ.get("O8_SEEDS", "200"))


def test_no_history_breaks_an_invariant() -> None:
    all_found = parallel.Found()
    for findings in parallel.run_many("replica", seeds(SEEDS), parallel.cores()):
        all_found.add(findings)
    assert not all_found.failed, "\n\n".join(all_found.failed.values())
    figures = all_found.figures
    assert figures["writes answered"] >= 100 * SEEDS, "too few writes: these histories tested little"
    assert figures["terms"] >= 3 * SEEDS, "leaders hardly changed"
    assert figures["faults: install"] >= SEEDS / 10, "snapshots were hardly sent"
    assert figures["faults: thin"] <= SEEDS / 10, "too many histories in which next to nothing was answered"
    assert not figures["faults: gave up"], "some histories were too tangled to be judged"


def test_a_seed_gives_the_same_history_in_every_process() -> None:
    """Different string hash seeds show that nothing depends on set iteration order."""
    script = "from tests.simulation.replica.world import run; print([run(seed).trace for seed in (3, 7)])"
    traces = {
        subprocess.run(
            [sys.executable, "-c", script], env={"PYTHONHASHSEED": seed}, check=True, capture_output=True, text=True
        ).stdout
        for seed in ("1", "2")
    }
    assert traces == {f"[{run(3).trace}, {run(7).trace}]\n"}
    assert run(3).trace != run(4).trace
