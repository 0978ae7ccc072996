"""Tests of a leader that is killed, or freezes and resumes."""

from __future__ import annotations

import signal
from contextlib import suppress

from tests.cluster.api import NODES, Refused, Unreachable, until
from tests.cluster.faults.load import under_load
from tests.cluster.faults.masters import FaultyMasters

_HOST_LOST = "host does not acknowledge packets"


def count_verdicts(masters: FaultyMasters, *names: str) -> int:
    """Return how often these masters have concluded that the leader's host is lost."""
    return sum(masters.log(name).count(_HOST_LOST) for name in names)


def test_follower_notices_that_the_leaders_host_acknowledges_nothing(masters: FaultyMasters) -> None:
    """The cut is repeated if the machine is so slow that the election timeout expires first."""

    def cut_and_read() -> bool:
        masters.wait_masters()
        leader = masters.leader()
        follower = masters.others(leader)[0]
        api, before = masters.api.at(masters.lab[follower].ip), count_verdicts(masters, follower)
        masters.lab.cut(leader, follower)
        with suppress(Refused, Unreachable):
            api.request("GET", NODES, timeout_seconds=1)
        masters.lab.heal()
        return count_verdicts(masters, follower) > before

    until("a follower notices the loss", cut_and_read, holds=bool, seconds=180)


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
        verdicts = count_verdicts(masters, *masters.others(leader))
        masters.signal(leader, signal.SIGSTOP)
        until("another master is the leader", masters.leader, holds=lambda name: name != leader)
        assert count_verdicts(masters, *masters.others(leader)) == verdicts, "the kernel still acknowledges packets"
        load.lasts(10)
        load.wait_for_writes()
        load.fault_ends(f"{leader} was in state {masters.state_of(leader)}")
        masters.signal(leader, signal.SIGCONT)
    assert len(load.result.changes) == 1
    assert masters.leader() != leader
