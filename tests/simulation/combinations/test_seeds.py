"""A few seeds of the search. ``make simulate LEVEL=combinations`` runs more."""

from __future__ import annotations

import pytest

from tests.simulation.combinations.run import simulate
from tests.support.seeds import seeds


@pytest.mark.parametrize("seed", seeds(3))
def test_sites_stay_up(seed):
    figures = simulate(seed).figures()
    assert figures["requests"] and figures["commands that succeeded"]
