"""Tests of the bounds that follow a disk's size, and of the report on what fills it."""

from __future__ import annotations

import shutil
from pathlib import Path

from orchestr8.api.cluster.node_settings import NodeSettings
from orchestr8.limits import MIB
from orchestr8.util.file_systems import fit_to_disk
from orchestr8.worker.agent.deleted_logs import LogRetention
from orchestr8.worker.agent.eviction.thresholds import SignalLevel
from orchestr8.worker.agent.host.disk_usage import TRASH, VOLUMES, measure_holders
from orchestr8.worker.agent.node.disk_space import describe_disk
from orchestr8.worker.runtime.log_directories import LogDirectories


def write(path: Path, size_bytes: int = 1) -> None:
    path.parent.mkdir(parents=True, exist_ok=True)
    path.write_bytes(b"x" * size_bytes)


def test_report_names_the_command_for_the_largest_holder(tmp_path: Path) -> None:
    write(tmp_path / "volumes/.trash/entry/file", 3 * MIB)
    write(tmp_path / "volumes/data/file", MIB)
    _, sizes = measure_holders(tmp_path, tmp_path, tmp_path / "volumes", "")
    text = describe_disk("w1", "/", SignalLevel(5 * MIB, MIB), {each: sizes[each] for each in (VOLUMES, TRASH)})
    assert "In use: the volume trash 3 MiB, volumes 1 MiB. Next: orchestr8 volume purge --all --node w1 " in text


def test_only_our_rotated_logs_are_removed_oldest_first(tmp_path: Path) -> None:
    ours, foreign = tmp_path / "pods/n_web_1/web", tmp_path / "pods/n_other_2/web"
    write(ours.with_name(".orchestr8"))
    for name in ("0.log", "0.log.1", "0.log.2"):
        write(ours / name)
        write(foreign / name)
    logs = LogDirectories(tmp_path)
    assert not logs.remove_rotated(Path("/proc"))
    for left in ({"0.log", "0.log.1"}, {"0.log"}):
        assert logs.remove_rotated(tmp_path) and {each.name for each in ours.iterdir()} == left
    assert not logs.remove_rotated(tmp_path) and len(list(foreign.iterdir())) == 3


def test_defaults_shrink_on_a_small_disk_but_settings_do_not(tmp_path: Path) -> None:
    assert fit_to_disk(1 << 60, 10, tmp_path / "new") == shutil.disk_usage(tmp_path).total // 10
    assert fit_to_disk(100, 10, tmp_path) == 100
    assert LogRetention.of(NodeSettings(), 4000 * MIB).budget_bytes == 80 * MIB
    assert LogRetention.of(NodeSettings(deleted_pod_log_budget="1Gi"), 4000 * MIB).budget_bytes == 1024 * MIB
