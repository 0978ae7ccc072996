"""Tests of which followers a busy leader sends entries and commits to, and that no follower is left behind."""

from __future__ import annotations

import pytest

from orchestr8 import limits
from tests.support.raft.manual_masters import ManualMasters

_SOON_SECONDS = limits.FOLLOWER_LAG_SECONDS / 50
_AT_THE_LATEST_SECONDS = limits.FOLLOWER_LAG_SECONDS + limits.COMMIT_NOTICE_DELAY_SECONDS + 0.001


def _acknowledge(masters, *followers):
    for name in followers:
        masters.deliver("a", name)
        masters.flush(name)
        masters.tick(name)
        masters.deliver(name, "a")
    masters.flush("a")
    masters.tick("a", _SOON_SECONDS)


def _addressed(masters):
    return "".join(name for name in masters.names[1:] if masters.wire["a", name])


def _busy(names="abc", quickest="c"):
    """Return masters whose leader, a, has just committed its first entry after a pause, together with ``quickest``."""
    masters = ManualMasters(names)
    masters.elect("a")
    masters.settle(rounds=20)
    masters.propose("a", "first")
    assert _addressed(masters) == names[1:]
    _acknowledge(masters, *quickest)
    _acknowledge(masters, *names[1:])
    assert masters["a"].applied_index == masters["a"].journal.last_index
    assert not _addressed(masters)
    return masters


@pytest.mark.parametrize(("names", "quickest"), [("ab", "b"), ("abc", "c"), ("abcd", "bd"), ("abcde", "ce")])
def test_back_to_back_entry_goes_only_to_the_last_majority(names, quickest):
    masters = _busy(names, quickest)
    masters.propose("a", "second")
    assert _addressed(masters) == quickest
    _acknowledge(masters, *quickest)
    assert masters.applied("a", "second")


def test_hundred_entries_a_second_go_to_all_followers_immediately():
    masters = _busy()
    for number in range(5):
        masters.tick("a", 0.003)
        _acknowledge(masters, "c", "b")
        masters.now += 0.006
        masters.propose("a", f"entry-{number}")
        assert _addressed(masters) == "bc"
        _acknowledge(masters, "c", "b")


def test_deferred_follower_catches_up_in_one_message():
    masters = _busy()
    for name in ("second", "third", "fourth"):
        masters.propose("a", name)
        _acknowledge(masters, "c")
    assert not masters["a"].is_idle
    assert masters["a"].next_wake() <= masters.now + _AT_THE_LATEST_SECONDS
    masters.tick("a", masters["a"].next_wake() - masters.now)
    assert [len(message["entries"]) for message in masters.wire["a", "b"]] == [3]
    _acknowledge(masters, "b", "c")
    assert masters.applied("b", "fourth") and masters.applied("c", "fourth")
    assert masters["a"].is_idle


def test_continuous_writes_reach_the_deferred_follower_once_per_period():
    masters = _busy()
    for number in range(250):  # five times the lag
        masters.propose("a", f"entry-{number}")
        _acknowledge(masters, "c")
    assert len(masters.wire["a", "b"]) == 5


def test_deferred_follower_replaces_a_stalled_one_in_the_majority():
    masters = _busy()
    masters.propose("a", "second")
    masters.tick("a", masters["a"].next_wake() - masters.now)
    _acknowledge(masters, "b")
    assert masters.applied("a", "second")
    masters.lose("ac")
    masters.propose("a", "fourth")
    assert _addressed(masters) == "b"


def test_disconnected_follower_is_not_chosen_for_the_majority():
    masters = _busy()
    masters["a"].disconnect("c", masters.now)
    masters.propose("a", "second")
    assert _addressed(masters) == "b"


def test_idle_leader_broadcasts_a_commit_that_a_follower_waits_for():
    masters = _busy()
    masters["a"].pacing.waiting.append("b")
    masters.tick("a")
    assert _addressed(masters) == "bc"


def test_follower_with_a_waiting_client_gets_one_immediate_commit_notice():
    masters = _busy()
    masters.propose("a", "second")
    masters["a"].pacing.waiting.append("b")
    _acknowledge(masters, "c")
    assert _addressed(masters) == "b"
    _acknowledge(masters, "b")
    assert masters.applied("b", "second")
    assert not _addressed(masters)


def test_idle_leader_needs_a_response_to_only_every_second_heartbeat():
    masters = _busy()
    masters.settle(rounds=20)
    leader, woken_at, answers = masters["a"], [], []
    for _ in range(12):
        masters.now = leader.next_wake()
        for name in "bc":  # like the driver, read responses that change nothing in the next round
            masters.deliver(name, "a")
        masters.tick("a")
        for name in "bc":
            masters.deliver("a", name)
            masters.tick(name)
        woken_at.append(masters.now)
        answers.append(len(masters.wire["b", "a"]))
        assert leader.leads and masters["b"].leader == "a"
    assert answers == 6 * [1, 0]
    periods = [at / limits.APPEND_PERIOD_IDLE_SECONDS for at in woken_at[1:]]
    assert periods == pytest.approx([round(periods[0]) + number for number in range(11)])
