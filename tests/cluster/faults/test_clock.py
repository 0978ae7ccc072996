"""Tests of a master whose wall clock is an hour fast or slow."""

from __future__ import annotations

import pytest

from tests.cluster.api import until
from tests.cluster.faults.load import under_load
from tests.cluster.faults.masters import FaultyMasters

pytestmark = pytest.mark.slow

_HOUR_SECONDS = 3600


def test_leader_keeps_leading_with_an_hour_of_clock_skew(masters: FaultyMasters) -> None:
    with under_load(masters, "9a clock of the leader +1 h, -1 h") as load:
        load.fault_begins()
        leader = masters.leader()
        for offset in (_HOUR_SECONDS, -_HOUR_SECONDS):
            masters.shims[leader].wrong_clock(offset)
            load.lasts(2)
            until(
                "the status warns of the skew",
                masters.status,
                holds=lambda status: "clocks are" in str(status["warnings"]),
            )
            load.wait_for_writes()
        load.fault_ends(f"the clock of {leader} was moved in {masters.shims[leader].seen('clock')} steps")
    assert not load.result.changes and load.result.terms == 0


@pytest.mark.parametrize("offset", [_HOUR_SECONDS, -_HOUR_SECONDS], ids=["fast", "slow"])
def test_follower_starts_with_an_hour_of_clock_skew(masters: FaultyMasters, offset: int) -> None:
    """A restart opens new connections, so certificates are verified against the skewed clock."""
    with under_load(masters, f"9b clock of a starting follower {offset // _HOUR_SECONDS:+d} h") as load:
        load.fault_begins()
        leader = masters.leader()
        wrong = masters.others(leader)[0]
        masters.shims[wrong].wrong_clock(offset)
        masters.kill(wrong, "master")
        masters.start_master(wrong)
        masters.wait_masters()
        load.wait_for_writes()
        assert load.list_on(wrong)
        load.fault_ends(f"{wrong} started with a moved clock, {masters.shims[wrong].seen('clock')} times")
    assert not load.result.changes and load.result.terms == 0
