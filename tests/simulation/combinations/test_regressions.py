"""Scenarios that the search has found and shrunk."""

from __future__ import annotations

import pytest

from tests.simulation.combinations.run import check
from tests.simulation.combinations.scenario import Scenario
from tests.simulation.story import Violation


def known_fault(value: object, fault: str) -> object:
    """Mark a scenario or seed that still fails. The fix must remove the mark."""
    return pytest.param(value, marks=pytest.mark.xfail(strict=True, raises=Violation, reason=fault))


SCENARIOS = [
    known_fault("seed=467 copy=2; 0s move shop; 1s deploy shop good", "a deploy during a move holds no requests"),
    known_fault("seed=1169 copy=2; 0s move shop; 2s deploy shop crash", "a deploy during a move is not undone"),
    known_fault("seed=1325 copy=2; 0s cordon w1 20; 15s move db", "a move to a cordoned node stops the site"),
    known_fault("seed=6 copy=25; 0s move db", "the hold for a database's move ends after 10 s"),
    known_fault("seed=10 copy=2; 0s move db; 2w deploy shop good", "a migration runs while the database is stopped"),
    known_fault(
        "seed=569 copy=2; 0s upgrade-database; 16w reapply-database", "an upgrade deletes the claim that is in use"
    ),
    known_fault(
        "seed=2 copy=2; 0s deploy shop good; 4s upgrade-database; 2s reapply-database",
        "an edit of the database during its upgrade holds the sites for too long",
    ),
]


@pytest.mark.parametrize("scenario", SCENARIOS)
def test_sites_stay_up(scenario):
    check(Scenario.parse(scenario))
