"""Tests that the replica simulation detects each deliberately injected bug within a bounded number of seeds.

Guards G2 and G3 need scripted schedules (tests/unit/raft/core/test_pysyncobj_defects.py), because thousands of random
runs do not trigger them.
"""

from __future__ import annotations

import pytest

from tests.simulation.replica import broken
from tests.simulation.replica.faults import Faults
from tests.simulation.replica.roster import LOSSES
from tests.simulation.replica.world import World, run

# Contested elections among five masters, with duplicated responses.
_VOTES = Faults(
    size=5,
    faulty_seconds=25,
    patient_seconds=0.0,
    duplicates=0.5,
    cut_seconds=(0.1, 2.0),
    delay_seconds=(0.0005, 0.2),
    weights=(("crash", 1), ("crash all", 3), ("partition", 2), ("isolate", 1), ("transfer", 3)),
)

# Power losses while a lot of written data is not yet synced.
_POWER_CUTS = Faults(
    sync_seconds=(0.005, 0.08),
    delay_seconds=(0.0005, 0.01),
    think_seconds=(0.001, 0.02),
    weights=(("crash", 6), ("crash all", 6), ("isolate", 2), ("slow disk", 5)),
)

# Disks are lost one at a time while other masters crash.
_LOSSES = Faults(
    membership="losses",
    weights=(("crash", 3), ("isolate", 3), ("partition", 3), ("slow link", 3), *LOSSES.items()),
)

# Each search starts at the first seed that currently fails. The remaining seeds allow for changes to the simulation.
CASES = [
    (broken.WithOldIds, _LOSSES, 97, "without the committed entry"),
    (broken.WithoutG1, None, 4, "without the committed entry"),
    (broken.WithoutG4, _VOTES, 31, "two leaders in term"),
    (broken.WithoutG5, None, 12, "not converged"),
    (broken.WithoutHoldBack, _POWER_CUTS, 0, "without the committed entry"),
    (broken.WithoutProbe, None, 12, "was acknowledged before it"),
    (broken.WithoutMemoryOfRequests, None, 0, "changed the state at"),
    (broken.WithAGapForWatchers, None, 0, "a watcher went from revision"),
    (broken.WithAnotherState, None, 0, "has another state at 40"),
    (broken.WithTwoClaims, None, 0, "claim in one term"),
]
_SEEDS = 100


def search(world: type[World], faults: Faults | None, first: int, what: str) -> tuple[int, str] | None:
    """Return the first seed whose error contains ``what``, together with that error."""
    for seed in range(first, first + _SEEDS):
        try:
            run(seed, world, faults)
        except Exception as error:  # noqa: BLE001 - whatever the broken code raises
            if what in str(error):
                return seed, str(error)
    return None


@pytest.mark.parametrize(("world", "faults", "first", "what"), CASES, ids=[case[0].__name__ for case in CASES])
def test_replica_simulation_detects_an_injected_bug(
    world: type[World], faults: Faults | None, first: int, what: str
) -> None:
    assert search(world, faults, first, what), "the simulation does not notice any more"


@pytest.mark.parametrize("faults", [_VOTES, _POWER_CUTS, _LOSSES], ids=["votes", "power cuts", "losses"])
def test_correct_replica_survives_the_same_faults(faults: Faults) -> None:
    for seed in range(12):
        run(seed, World, faults)


def test_failure_includes_the_event_log_and_replay_command() -> None:
    with pytest.raises(AssertionError) as caught:
        run(0, broken.WithTwoClaims)
    story = "\n".join(caught.value.__notes__)
    assert "leads term 1" in story and "client-0 writes" in story
    assert "python -m tests.simulation replica 0 --story" in story
