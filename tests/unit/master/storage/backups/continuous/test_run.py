from __future__ import annotations

import pytest

from orchestr8.backup.restic.group_messages import MemberResult
from orchestr8.master.storage.backups.continuous.run import is_one_instant


@pytest.mark.parametrize(
    ("moved", "snapshots", "expected"),
    [("", "", True), ("a", "a", True), ("a", "b", False), ("ab", "ab", False)],
)
def test_only_one_volume_may_move_and_only_if_it_has_a_snapshot(moved, snapshots, expected):
    results = {name: MemberResult(version="1", has_moved=name in moved) for name in "abc"}
    assert is_one_instant(results, list(snapshots)) == expected
