"""A few seeds of the search. ``make simulate LEVEL=combinations`` runs more."""

from __future__ import annotations

import pytest

from tests.simulation.combinations.run import simulate
from tests.simulation.combinations.test_regressions import known_fault
from tests.support.seeds import seeds

KNOWN_FAULTS = {2: "an edit of the database during its upgrade holds the sites for too long"}


@pytest.mark.parametrize(
    "seed", [known_fault(each, KNOWN_FAULTS[each]) if each in KNOWN_FAULTS else each for each in seeds(3)]
)
def test_sites_stay_up(seed):
    figures = simulate(seed).figures()
    assert figures["requests"] and figures["commands that succeeded"]
