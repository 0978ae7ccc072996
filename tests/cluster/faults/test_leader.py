"""Tests of a leader that is killed, or freezes and resumes."""

from __future__ import annotations

import signal

from tests.cluster.api import until
from tests.cluster.faults.load import under_load
from tests.cluster.faults.masters import FaultyMasters


def test_killed_leader_is_replaced_and_rejoins_without_an_election(masters: FaultyMasters) -> None:
    with under_load(masters, "1 leader killed") as load:
        load.fault_begins()
        leader = masters.leader()
        process = masters.process(leader)
        masters.kill(leader, "master")
        until("another master is the leader", masters.leader, holds=lambda name: name != leader)
        load.wait_for_writes()
        load.fault_ends(f"{leader} ended with {process.returncode}")
    assert len(load.result.changes) == 1


def test_frozen_leader_resumes_as_follower_without_stale_acknowledgements(masters: FaultyMasters) -> None:
    with under_load(masters, "2 leader frozen for 10 s") as load:
        load.fault_begins()
        leader = masters.leader()
        masters.signal(leader, signal.SIGSTOP)
        until("another master is the leader", masters.leader, holds=lambda name: name != leader)
        load.lasts(10)
        load.wait_for_writes()
        load.fault_ends(f"{leader} was in state {masters.state_of(leader)}")
        masters.signal(leader, signal.SIGCONT)
    assert len(load.result.changes) == 1
    assert masters.leader() != leader
