"""Tests that regression detection reports slower code but not a slower machine."""

from __future__ import annotations

import pytest

from tests.bench import regressions
from tests.bench.figures import Figure, Series, as_json


def run(machine=1.0, **worse):
    """Return results for a machine that is ``machine`` times slower, with the figures in ``worse`` degraded."""
    figures = [
        Figure("get", "ms", [2 * machine * worse.get("get", 1)], peer=Series("peer", [4 * machine])),
        Figure("writes", "/s", [900 / machine / worse.get("writes", 1)], peer=Series("peer", [600 / machine])),
        Figure("alone", "s", [3 * machine * worse.get("alone", 1)]),
        Figure("memory", "MB", [40 * worse.get("memory", 1)]),
        Figure("failover", "s", [1.5 * worse.get("failover", 1)], is_set_by_timers=True),
    ]
    return {"program": "some", "figures": [as_json(each) for each in figures]}


@pytest.mark.parametrize("machine", [0.5, 1.0, 2.0])
@pytest.mark.parametrize("name", ["get", "writes", "alone", "memory", "failover"])
def test_only_regressions_above_ten_percent_are_reported(monkeypatch, tmp_path, machine, name):
    monkeypatch.setattr(regressions, "_DIRECTORY", tmp_path)
    regressions.record(run())
    for factor in (0.5, 1.09):
        assert regressions.report(run(machine, **{name: factor})).endswith(": 0 of 5")
    assert regressions.report(run(machine, **{name: 1.25})).endswith(f": 1 of 5\n  1.25 x  {name}")


@pytest.mark.parametrize(
    ("unit", "at_half_the_speed"), [("1/s", 5), ("MB/s", 5), ("µs", 20), ("us", 20), ("% of a core", 20)]
)
def test_all_rate_and_time_units_are_corrected_for_machine_speed(unit, at_half_the_speed):
    def medians(value, machine):
        return {
            "get": {"unit": "ms", "ours": 2 * machine, "peer": 4 * machine},
            "other": {"unit": unit, "ours": value, "peer": None},
        }

    assert regressions.worse_by(medians(10, 1), medians(at_half_the_speed, 2), ()) == {}
    assert regressions.worse_by(medians(10, 1), medians(at_half_the_speed, 1), ()) == {"other": 2}
