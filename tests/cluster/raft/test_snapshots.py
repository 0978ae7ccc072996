"""Tests of masters that are killed while a snapshot is written or sent to a lagging follower."""

from __future__ import annotations

from pathlib import Path

import pytest

from orchestr8 import limits
from orchestr8.raft.files import snapshot
from orchestr8.raft.files.disk import UNFINISHED
from tests.cluster.raft.masters import Master, Masters, masters, wait_for

_VALUE_BYTES = 200_000
_WRITES_BEFORE_SNAPSHOT = limits.LOG_BYTES_BEFORE_SNAPSHOT_MIN // _VALUE_BYTES


def _snapshots(cluster: Masters, name: str) -> list[Path]:
    """Return the complete snapshots and those being written."""
    return sorted((cluster.directory / name / "raft").glob(f"{snapshot.PREFIX}*"))


def _is_being_written(cluster: Masters, name: str) -> bool:
    return any(file.name.endswith(UNFINISHED) for file in _snapshots(cluster, name))


def _has_snapshot(cluster: Masters, name: str) -> bool:
    return any(not file.name.endswith(UNFINISHED) for file in _snapshots(cluster, name))


def _load(master: Master, prefix: str) -> None:
    """Write at most 80 MB. A full store would reject the writes, which would crash the test's master."""
    master.order("load", tell=True, writers=4, seconds=600, writes=100, pause=0.1, bytes=_VALUE_BYTES, prefix=prefix)


def _acknowledged(gone: list[Master]) -> dict[str, int]:
    return {ack["ack"]: ack["revision"] for master in gone for ack in master.acks}


def test_kill_during_a_snapshot_loses_nothing(tmp_path: Path) -> None:
    with masters(tmp_path) as cluster:
        cluster.start()
        leader = cluster.leader()
        for master in cluster.running.values():
            master.ask("hold_snapshots")
        _load(leader, "a")
        wait_for(lambda: len(leader.acks) > _WRITES_BEFORE_SNAPSHOT / 2, 60)
        wait_for(lambda: any(_is_being_written(cluster, name) for name in cluster.members), 60)
        acknowledged = _acknowledged(cluster.kill())
        cluster.start()
        cluster.leader()
        cluster.assert_kept(acknowledged)
        # The next snapshot may already be in progress, so wait. A leaked partial file would never disappear.
        wait_for(lambda: not any(_is_being_written(cluster, name) for name in cluster.members), 60)


@pytest.mark.parametrize("victim", ["follower", "leader"])
def test_lagging_follower_gets_a_snapshot_despite_a_crash(tmp_path: Path, victim: str) -> None:
    with masters(tmp_path) as cluster:
        cluster.start()
        leader = cluster.leader()
        behind = cluster.followers()[0].name
        cluster.kill(behind)
        _load(leader, "a")
        staying = [name for name in cluster.members if name != behind]
        wait_for(lambda: all(_has_snapshot(cluster, name) for name in staying), 60)
        cluster.start(behind)
        wait_for(lambda: bool(_snapshots(cluster, behind)), 60)
        gone = cluster.kill(behind if victim == "follower" else leader.name)
        cluster.start(*(master.name for master in gone))
        stopped = cluster.kill()
        acknowledged = _acknowledged([*gone, *stopped])
        cluster.start()
        cluster.leader()
        cluster.assert_kept(acknowledged)
        assert _has_snapshot(cluster, behind)
