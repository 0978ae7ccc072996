"""Seeded simulations of whole clusters, which check every invariant during faults and after recovery.

``O8_CLUSTER_SEEDS`` sets the number of seeds (default 6).
"""

from __future__ import annotations

import os
import subprocess
import sys
from pathlib import Path

from tests.simulation import parallel
from tests.support.seeds import seeds

ROOT = Path(__file__).resolve().parents[3]
SEEDS = int(os.environ.get("O8_CLUSTER_SEEDS", "6"))


def test_cluster_invariants_hold_under_random_faults() -> None:
    all_found = parallel.Found()
    figures = all_found.figures
    # A seed may spend most of its time without a quorum, so further seeds make up for its calls.
    for batch in (seeds(SEEDS), seeds(SEEDS + 2)[SEEDS:]):
        for findings in parallel.run_many("cluster", batch, parallel.cores()):
            all_found.add(findings)
        assert not all_found.failed, "\n\n".join(all_found.failed.values())
        if has_enough := figures["writes answered"] >= 50 * SEEDS and figures["reads answered"] >= 20 * SEEDS:
            break
    assert has_enough, "too few calls"
    assert not figures["faults: gave up"], "some histories were too tangled to be judged"


def test_cluster_simulation_is_deterministic_across_processes() -> None:
    """Different string hash seeds show that nothing depends on set iteration order."""
    assert _life(seed=3, hash_seed="1") == _life(seed=3, hash_seed="2")


def _life(seed: int, hash_seed: str) -> str:
    command = [sys.executable, "-m", "tests.simulation", "cluster", str(seed), "--story"]
    environment = {**os.environ, "PYTHONHASHSEED": hash_seed}
    done = subprocess.run(command, env=environment, cwd=ROOT, check=True, capture_output=True, text=True)
    lines = done.stdout.splitlines()
    assert len(lines) > 50 and "trace" in lines[-1]
    return "\n".join(line for line in lines if "[warning" not in line)
