"""Tests that acknowledged writes survive a simultaneous SIGKILL of three masters under load."""

from __future__ import annotations

from pathlib import Path

from tests.cluster.raft.masters import masters, wait_for


def test_killing_all_masters_loses_no_acknowledged_write(tmp_path: Path) -> None:
    acknowledged: dict[str, int] = {}
    with masters(tmp_path) as cluster:
        for round_number in range(3):
            cluster.start()
            cluster.leader()
            running = list(cluster.running.values())
            for master in running:
                details = {"writers": 8, "seconds": 600, "bytes": 256, "prefix": f"{master.name}-{round_number}"}
                master.order("load", tell=True, **details)
            wait_for(lambda masters=running: all(len(each.acks) >= 150 for each in masters))  # type: ignore[misc]
            for master in cluster.kill():
                acknowledged.update({ack["ack"]: ack["revision"] for ack in master.acks})
        cluster.start()
        cluster.leader()
        cluster.assert_kept(acknowledged)
