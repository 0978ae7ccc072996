"""Tests that a node's record survives an interrupted write."""

from __future__ import annotations

import pytest

from orchestr8.api.storage.replication import Replication, VolumeCopy
from orchestr8.worker.agent.host.volumes.base import VolumeFailed
from orchestr8.worker.agent.host.volumes.drbd import record_file
from orchestr8.worker.agent.host.volumes.replicas import LocalCopy


def copy_in(epoch):
    nodes = ("a" * 253, "b" * 253)  # the longest names
    copies = tuple(VolumeCopy(node=node, since=1 << 62) for node in nodes)
    record = Replication(epoch=epoch, checked_revision=1 << 62, copies=copies, current=nodes, primary=nodes[0])
    return LocalCopy(record=record, slot=255)


@pytest.mark.parametrize("updates", [1, 2, 257])
def test_a_torn_write_leaves_the_previous_record(tmp_path, updates):
    path = tmp_path / "replica"
    record_file.create(path, copy_in(0))
    inode = path.stat().st_ino
    for epoch in range(1, updates + 1):
        before = path.read_bytes()
        record_file.update(path, copy_in(epoch))
    assert record_file.read(path) == copy_in(updates)
    assert (path.stat().st_ino, path.stat().st_size) == (inode, 8192), "an update must need no new space"

    torn_at = updates % 2 * 4096 + 8
    path.write_bytes(path.read_bytes()[:torn_at] + before[torn_at:])
    assert record_file.read(path) == copy_in(updates - 1)


def test_a_destroyed_record_is_an_error(tmp_path):
    (tmp_path / "replica").write_bytes(bytes(8192))
    with pytest.raises(VolumeFailed, match="is corrupt"):
        record_file.read(tmp_path / "replica")


def test_only_a_record_that_can_be_read_counts_as_corrupt(tmp_path):
    record_file.create(tmp_path / "intact", copy_in(0))
    (tmp_path / "empty").touch()
    assert [record_file.is_corrupt(tmp_path / name) for name in ("intact", "empty", "missing")] == [False, True, False]
