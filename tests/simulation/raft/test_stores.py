"""Seeded store-level simulations. ``O8_STORE_SEEDS`` sets the number of seeds (default 40)."""

from __future__ import annotations

import os
import subprocess
import sys
from collections.abc import Callable

import pytest

from orchestr8.raft.store import ReplicatedStore
from orchestr8.store.results import RecentResults
from orchestr8.store.state import State
from tests.simulation import parallel
from tests.simulation.faultpoints import POINTS
from tests.simulation.raft.stores import run
from tests.support.seeds import seeds

SEEDS = int(os.environ.get("O8_STORE_SEEDS", "40"))


def test_store_is_linearizable_under_random_faults() -> None:
    all_found = parallel.Found()
    for findings in parallel.run_many("store", seeds(SEEDS), parallel.cores()):
        all_found.add(findings)
    assert not all_found.failed, "\n\n".join(all_found.failed.values())
    figures = all_found.figures
    assert figures["writes answered"] >= 150 * SEEDS and figures["reads answered"] >= 60 * SEEDS, "too few calls"
    assert figures["changes watched"] >= 500 * SEEDS and figures["claims"] >= 2 * SEEDS, "too little was watched or led"
    assert not figures["faults: gave up"], "some histories were too tangled to be judged"
    hit = [point for point in POINTS if figures[f"points: {point}"]]
    assert len(hit) >= 8, f"only {hit} of the fault points were reached"


def test_store_simulation_is_deterministic_across_processes() -> None:
    script = "from tests.simulation.raft.stores import run; print(run(3).trace)"
    traces = {
        subprocess.run(
            [sys.executable, "-c", script], env={"PYTHONHASHSEED": seed}, check=True, capture_output=True, text=True
        ).stdout.splitlines()[-1]
        for seed in ("1", "2")
    }
    assert len(traces) == 1


async def _without_barrier(self: ReplicatedStore) -> int:
    return self.revision


_apply_once: Callable[[State, object], object] = State._apply_once  # type: ignore[assignment]


def _forgets_requests(state: State, command: object) -> object:
    state._results = RecentResults()
    return _apply_once(state, command)


BROKEN = [
    (ReplicatedStore, "read_barrier", _without_barrier, "was acknowledged before it began"),
    (State, "_apply_once", _forgets_requests, "no order of the calls explains"),
]


@pytest.mark.parametrize(("owner", "name", "broken", "words"), BROKEN, ids=[case[1] for case in BROKEN])
def test_store_simulation_detects_an_injected_bug(
    monkeypatch: pytest.MonkeyPatch, owner: type, name: str, broken: Callable[..., object], words: str
) -> None:
    monkeypatch.setattr(owner, name, broken)
    for seed in range(20):
        try:
            run(seed)
        except (AssertionError, BaseExceptionGroup) as error:
            if words in str(_first(error)):
                return
    pytest.fail("the simulation does not notice")


def _first(error: BaseException) -> BaseException:
    while isinstance(error, BaseExceptionGroup):
        error = error.exceptions[0]
    return error
