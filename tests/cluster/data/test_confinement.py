"""Tests that a pod cannot make the worker read or change the node's files, or crash it with a deep directory."""

from __future__ import annotations

import pytest

from tests.cluster.volumes.attacks import LOCAL_VOLUMES, swap_attack
from tests.cluster.volumes.objects import claim
from tests.support.volumes.deep_trees import DEPTH


@pytest.mark.cannot("read or change a node's files through a volume")
@pytest.mark.cannot("crash a worker with a volume's files")
def test_swapped_directories_lead_no_operation_out_of_a_local_volume(cluster, space, tmp_path):
    node = cluster.workers[0]
    worker_pid = node.run(["pgrep", "--oldest", "-f", "orchestr8 worker$"]).stdout
    (tmp_path / "target").mkdir()
    cluster.cli("backup", "target", "set", f"file://{tmp_path}/target")
    try:
        attack = swap_attack(cluster, space, node.name, LOCAL_VOLUMES, tmp_path)
        attack.begin(claim("victim", "256Mi"), depth=DEPTH)
        attack.read_live_files()
        attack.clone_live_files()
        attack.replace_files()
        attack.move()
        attack.end()
        assert node.run(["pgrep", "--oldest", "-f", "orchestr8 worker$"]).stdout == worker_pid
    finally:
        cluster.cli("backup", "target", "remove")
