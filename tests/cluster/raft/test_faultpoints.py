"""Tests that acknowledged writes survive a master that crashes at a named fault point under load."""

from __future__ import annotations

import pytest

from tests.cluster.raft.masters import Masters, masters, wait_for
from tests.simulation.faultpoints import EXIT_CODE


@pytest.fixture(scope="module")
def cluster(tmp_path_factory: pytest.TempPathFactory) -> Masters:  # type: ignore[misc]
    with masters(tmp_path_factory.mktemp("masters")) as cluster:
        cluster.start()
        yield cluster  # type: ignore[misc]


@pytest.mark.parametrize(
    ("point", "who"),
    [
        ("before_journal_sync@30", "leader"),
        ("before_journal_sync@30", "follower"),
        ("after_sync_before_ack@30", "leader"),
        ("after_sync_before_ack@30", "follower"),
        ("before_forwarded_answer@10", "leader"),
    ],
)
def test_crash_at_a_fault_point_loses_no_acknowledged_write(cluster: Masters, point: str, who: str) -> None:
    leader = cluster.leader()
    victim = leader if who == "leader" else cluster.followers()[0]
    witness = next(master for master in cluster.running.values() if master is not victim)
    victim.ask("arm", points=[f"{point}=exit"])
    for master in (victim, witness):
        details = {
            "writers": 4,
            "seconds": 600,
            "bytes": 256,
            "prefix": f"{point.partition('@')[0]}-{who}-{master.name}",
        }
        master.order("load", tell=True, **details)
    wait_for(lambda: victim.process.poll() is not None)
    assert victim.process.returncode == EXIT_CODE
    before = len(witness.acks)
    wait_for(lambda: len(witness.acks) >= before + 50)
    acknowledged = {ack["ack"]: ack["revision"] for master in cluster.kill() for ack in master.acks}
    cluster.start()
    cluster.leader()
    cluster.assert_kept(acknowledged)
