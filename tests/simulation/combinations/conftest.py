"""Hand-written stories on the cluster of the search."""

from __future__ import annotations

import pytest

from tests.simulation.combinations.actions import ACTIONS, Action
from tests.simulation.combinations.run import check
from tests.simulation.combinations.scenario import Scenario


@pytest.fixture
def perform(monkeypatch):
    """Return a function that runs a story as a scenario, with the usual checks at its end. Requests may fail."""

    def run(story, then=""):
        async def excused(owner):
            with owner.excusing():
                await story(owner)

        monkeypatch.setitem(ACTIONS, "story", Action(excused, (), 0, (), is_crash=False))
        check(Scenario.parse(f"seed=1 copy=2; 0s story{then}"))

    return run
