"""The check that resources level off finds planted leaks, and accepts bounded use."""

from __future__ import annotations

import pytest

from tests.bench.year.levels import TOLERANCES, find_leaks

_WEEKS = range(30)
_BOUNDED = {
    "constant": [900] * len(_WEEKS),
    "a cache that is emptied": [900 + 120 * (week % 5) for week in _WEEKS],
    "an early spike": [3000 if week == 2 else 900 for week in _WEEKS],
    "a late spike": [3000 if week == 29 else 900 for week in _WEEKS],
    "a plateau": [min(900, 100 * week) for week in _WEEKS],
}


def _samples(name, values):
    return [dict.fromkeys(TOLERANCES, 50) | {name: value} for value in values]


@pytest.mark.parametrize("shape", _BOUNDED)
def test_one_leaked_layer_a_week_is_told_from_bounded_use(shape):
    assert find_leaks(_samples("disk MB", _BOUNDED[shape])) == {}
    leaking = [value + 20 * week for week, value in enumerate(_BOUNDED[shape])]
    assert list(find_leaks(_samples("disk MB", leaking))) == ["disk MB"]


@pytest.mark.parametrize("name", sorted(TOLERANCES.keys() - {"disk MB"}))
def test_a_leak_in_every_third_deploy_is_found(name):
    assert find_leaks(_samples(name, [50 + 2 * week for week in _WEEKS])) == {name: 30}
