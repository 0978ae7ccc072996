"""Tests that a pod cannot make the worker read or change the node's files, or crash it with a deep directory."""

from __future__ import annotations

from tests.cluster.volumes.attacks import LOCAL_VOLUMES, swap_attack
from tests.cluster.volumes.objects import claim


def test_swapped_directories_lead_no_operation_out_of_a_local_volume(cluster, space, tmp_path):
    (tmp_path / "target").mkdir()
    cluster.cli("backup", "target", "set", f"file://{tmp_path}/target")
    try:
        attack = swap_attack(cluster, space, cluster.workers[0].name, LOCAL_VOLUMES, tmp_path)
        attack.begin(claim("victim", "256Mi"))
        attack.read_live_files()
        attack.clone_live_files()
        attack.replace_files()
        attack.move()
        attack.end()
    finally:
        cluster.cli("backup", "target", "remove")
