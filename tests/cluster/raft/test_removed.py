"""Tests of a master that is removed while it is down and then restarts with its old disk."""

from __future__ import annotations

import time
from pathlib import Path

from orchestr8 import limits
from tests.cluster.raft.masters import Master, masters, wait_for


def test_removed_master_is_rejected_and_causes_no_election(tmp_path: Path) -> None:
    with masters(tmp_path) as cluster:
        cluster.start()
        leader = cluster.leader()
        stays, removed = (master.name for master in cluster.followers())
        leader.ask("put", request="before", name="before")
        cluster.kill(removed)
        assert leader.ask("remove", name=removed)["voters"] == sorted([leader.name, stays])
        rest = list(cluster.running.values())
        before = [_leader_and_term(master) for master in rest]
        leader.order("load", tell=True, writers=4, seconds=600, pause=0.05, bytes=200, prefix="a")
        cluster.start(removed)
        back = cluster.running[removed]
        applied = back.ask("status")["applied_index"]
        wait_for(lambda: set(back.ask("status")["refusal_reasons"]) == {leader.name, stays})
        time.sleep(4 * limits.ELECTION_SECONDS_MAX)  # part of the scenario: the removed master has time to campaign
        wait_for(lambda: len(leader.acks) >= 300)
        assert [_leader_and_term(master) for master in rest] == before, "the others had an election"
        status = back.ask("status")
        assert (status["applied_index"], status["leader"]) == (applied, None), (
            "the removed master got entries or a leader"
        )
        acknowledged = {ack["ack"]: ack["revision"] for master in cluster.kill() for ack in master.acks}
        cluster.start(leader.name, stays)
        cluster.leader()
        cluster.assert_kept(acknowledged)


def _leader_and_term(master: Master) -> tuple[str, int]:
    status = master.ask("status")
    return status["leader"], status["term"]
