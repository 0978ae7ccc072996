"""Tests of when a master last saw a node, based on direct heartbeats and on reports from other masters."""

from __future__ import annotations

from orchestr8 import limits
from orchestr8.master.nodes.heartbeats import Heartbeats, StallAwareHeartbeats

MEMBERS = ("m1", "m2", "m3")


def listening(now: float = 100.0, members: tuple[str, ...] = MEMBERS) -> Heartbeats:
    return Heartbeats("m1", members, now)


def keep_in_touch(beats: Heartbeats, now: float) -> None:
    beats.merge_report("m2", {}, now)
    beats.tick(now)


def test_unknown_node_counts_as_last_seen_at_startup() -> None:
    assert listening(100.0).last_seen("w1") == 100.0


def test_direct_heartbeat_updates_last_seen() -> None:
    beats = listening()
    beats.record_heartbeat("w1", 103.0)
    assert beats.last_seen("w1") == 103.0


def test_older_peer_report_does_not_move_last_seen_back() -> None:
    beats = listening()
    beats.merge_report("m2", {"w1": 0.5}, 110.0)
    beats.merge_report("m3", {"w1": 7.0}, 111.0)
    assert beats.last_seen("w1") == 109.5


def test_report_from_an_unknown_master_is_ignored() -> None:
    beats = listening()
    beats.merge_report("m9", {"w1": 0.0}, 110.0)
    assert (beats.last_seen("w1"), beats.master_of("w1", 110.0)) == (100.0, None)


def test_negative_age_is_clamped_to_now() -> None:
    beats = listening()
    beats.merge_report("m2", {"w1": -50.0}, 110.0)
    assert beats.last_seen("w1") == 110.0


def test_worker_is_located_at_the_master_that_saw_it_last() -> None:
    beats = listening()
    beats.merge_report("m2", {"w1": 3.0}, 110.0)
    beats.merge_report("m3", {"w1": 0.2}, 110.0)
    assert beats.master_of("w1", 110.0) == "m3"


def test_stale_report_does_not_locate_a_worker() -> None:
    beats = listening()
    beats.merge_report("m2", {"w1": 0.0}, 110.0)
    assert (beats.master_of("w1", 112.0), beats.master_of("w1", 120.0)) == ("m2", None)


def test_disconnected_worker_has_no_master() -> None:
    beats = listening()
    beats.merge_report("m2", {"w1": 0.0}, 110.0)
    beats.merge_report("m2", {}, 111.0)
    assert beats.master_of("w1", 111.0) is None
    assert beats.last_seen("w1") == 110.0


def test_report_lists_only_connected_workers() -> None:
    beats = listening()
    beats.connected("w1", 101.0)
    beats.connected("w2", 101.0)
    beats.record_heartbeat("w2", 104.0)
    beats.disconnected("w1")
    assert beats.report(104.5) == {"w2": 0.5}


def test_paused_master_resets_last_seen() -> None:
    beats = listening(100.0)
    for second in range(1, 5):
        beats.record_heartbeat("w1", 100.0 + second)
        keep_in_touch(beats, 100.0 + second)
    keep_in_touch(beats, 140.0)
    assert beats.last_seen("w1") == 140.0


def test_controller_that_runs_before_the_tick_does_not_count_a_pause() -> None:
    beats = listening(100.0)
    beats.record_heartbeat("w1", 101.0)
    keep_in_touch(beats, 101.0)
    assert StallAwareHeartbeats(beats, lambda: 102.0).last_seen("w1") == 101.0
    assert StallAwareHeartbeats(beats, lambda: 200.0).last_seen("w1") == 200.0


def test_running_master_keeps_last_seen_of_a_silent_node() -> None:
    beats = listening(100.0)
    beats.record_heartbeat("w1", 101.0)
    for second in range(2, 20):
        keep_in_touch(beats, 100.0 + second)
    assert beats.last_seen("w1") == 101.0


def test_partitioned_master_resets_last_seen_when_it_reconnects() -> None:
    beats = listening(100.0)
    keep_in_touch(beats, 101.0)
    for second in range(2, 12):
        beats.tick(100.0 + second)
    assert not beats.may_reach_majority(111.0)
    keep_in_touch(beats, 112.0)
    assert beats.may_reach_majority(112.0)
    assert beats.last_seen("w1") == 112.0


def test_single_master_always_has_a_majority() -> None:
    assert listening(100.0, ("m1",)).may_reach_majority(10_000.0)


def test_nodes_that_are_long_gone_are_forgotten() -> None:
    beats = listening(100.0)
    beats.record_heartbeat("w1", 101.0)
    for second in range(2, 800):
        keep_in_touch(beats, 100.0 + second)
    assert beats.last_seen("w1") == 100.0


def test_learners_and_removed_masters_do_not_count_towards_a_majority() -> None:
    beats = listening(100.0)
    beats.set_members(("m1", "m2", "m3", "m4"), voters=("m1", "m2", "m3"))
    beats.merge_report("m4", {}, 110.0)
    assert not beats.may_reach_majority(110.0), "a learner's word makes no majority"
    beats.merge_report("m2", {}, 110.0)
    assert beats.may_reach_majority(110.0)
    beats.set_members(("m1", "m3"), voters=("m1", "m3"))
    assert not beats.may_reach_majority(111.0)


def test_learner_needs_contact_with_a_majority_of_voters() -> None:
    beats = listening(100.0, ("m1", "m2", "m3", "m4"))
    beats.set_members(("m1", "m2", "m3", "m4"), voters=("m2", "m3", "m4"))
    beats.merge_report("m2", {}, 110.0)
    assert not beats.may_reach_majority(110.0)
    beats.merge_report("m3", {}, 110.0)
    assert beats.may_reach_majority(110.0)


def test_announced_restart_extends_the_lease_until_the_worker_reconnects() -> None:
    here, other = listening(), listening()
    here.connected("w1", 101.0)
    here.expect_restart("w1", 102.0)
    here.disconnected("w1")
    until = 102.0 + limits.NODE_RESTART_SECONDS
    assert here.expected_until("w1") == until
    other.merge_report("m2", here.report(103.0), 203.0)
    assert other.expected_until("w1") == until + 100
    assert here.report(until) == {}
    other.merge_report("m3", {"w1": 0.1}, 210.0)
    here.connected("w1", 110.0)
    assert max(here.expected_until("w1"), other.expected_until("w1")) < 0


def test_restarted_node_is_found_while_another_master_still_expects_it() -> None:
    beats = listening()
    beats.merge_report("m2", {"w1": -20.0}, 109.0)
    assert beats.master_of("w1", 109.0) == "m2"  # the worker is still connected when it announces its restart
    beats.merge_report("m2", {"w1": 0.0}, 110.0)
    beats.merge_report("m3", {"w1": -19.0}, 110.5)  # m3 has not read m2's report yet
    assert beats.master_of("w1", 110.5) == "m2"
