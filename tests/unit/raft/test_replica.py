"""Step-by-step tests of a replica whose disk is slow."""

from __future__ import annotations

from orchestr8 import limits
from tests.support.raft.manual_masters import ManualMasters


def test_follower_with_a_hung_disk_does_not_accumulate_responses() -> None:
    hand = ManualMasters("abc")
    hand.elect("a")
    hand.settle()
    hand.propose("a", "x")
    for _ in range(100):
        hand.tick("a", 1.1 * limits.APPEND_PERIOD_SECONDS)
        hand.deliver("a", "b")
        hand.settle("ac", rounds=1)
    assert hand["a"].leads and hand["b"].journal.dirty
    hand.flush("b")
    assert 0 < len(hand.wire["b", "a"]) < 5
    hand.settle()
    assert hand.applied("b", "x")
