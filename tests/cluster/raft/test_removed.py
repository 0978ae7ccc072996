"""Tests of a master that is removed while it is down and then restarts with its old disk."""

from __future__ import annotations

from pathlib import Path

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
        before = [_standing(master) for master in rest]
        leader.order("load", tell=True, writers=4, seconds=120, bytes=200, prefix="a")
        cluster.start(removed)
        back = cluster.running[removed]
        applied = back.ask("status")["applied_index"]
        wait_for(lambda: set(back.ask("status")["refusal_reasons"]) == {leader.name, stays}, 30)
        _many_elections_pass(back)
        wait_for(lambda: len(leader.acks) >= 300, 30)
        assert [_standing(master) for master in rest] == before, "the others had an election"
        status = back.ask("status")
        assert (status["applied_index"], status["leader"]) == (applied, None), "it was let in, or believes it leads"
        acknowledged = {ack["ack"]: ack["revision"] for master in cluster.kill() for ack in master.acks}
        cluster.start(leader.name, stays)
        cluster.leader()
        cluster.assert_kept(acknowledged)


def _standing(master: Master) -> tuple[str, int]:
    status = master.ask("status")
    return status["leader"], status["term"]


def _many_elections_pass(master: Master) -> None:
    """Wait for several election timeouts of this master."""
    now = master.ask("cpu")["at"]
    wait_for(lambda: master.ask("cpu")["at"] > now + 8, 30)
