"""An application's requests stay readable across a release, without those of its neighbours or of the checks."""

from __future__ import annotations

from tests.simulation.combinations.run import check
from tests.simulation.combinations.scenario import Scenario


def test_requests_are_read_during_and_after_a_release():
    scenario = "seed=1 copy=2; 0s deploy shop good; 2s read-requests shop; 30s read-requests wiki"
    assert check(Scenario.parse(scenario)).figures()["requests that were read"] > 20
