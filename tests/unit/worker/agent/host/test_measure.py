"""Tests of host measurements under cgroup v1 and v2 limits."""

from __future__ import annotations

from pathlib import Path

import pytest

from orchestr8.worker import cgroups
from orchestr8.worker.agent.host import measure

MIB = 1024**2


def version_1(root: Path) -> None:
    for directory in ("memory", "cpuacct", "pids"):
        (root / directory).mkdir()
    (root / "memory/memory.limit_in_bytes").write_text(f"{64 * MIB}\n")
    (root / "memory/memory.usage_in_bytes").write_text(f"{40 * MIB}\n")
    (root / "memory/memory.stat").write_text(f"total_inactive_file {10 * MIB}\n")
    (root / "cpuacct/cpuacct.usage").write_text("5000000000\n")
    (root / "pids/pids.current").write_text("60\n")
    (root / "pids/pids.max").write_text("100\n")


def version_2(root: Path) -> None:
    (root / "cgroup.controllers").write_text("cpu memory pids\n")
    (root / "memory.max").write_text(f"{64 * MIB}\n")
    (root / "memory.current").write_text(f"{40 * MIB}\n")
    (root / "memory.stat").write_text(f"inactive_file {10 * MIB}\n")
    (root / "cpu.stat").write_text("usage_usec 5000000\n")
    (root / "pids.current").write_text("60\n")
    (root / "pids.max").write_text("100\n")


@pytest.mark.parametrize("groups", [version_1, version_2])
def test_measurements_respect_the_hosts_cgroup_limits(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch, groups: object
) -> None:
    assert callable(groups)
    groups(tmp_path)
    monkeypatch.setattr(cgroups, "ROOT", tmp_path)
    measurement = measure.measure(tmp_path, "")
    assert (measurement.memory_bytes, measurement.memory_available_bytes, measurement.memory_used_bytes) == (
        64 * MIB,
        34 * MIB,
        30 * MIB,
    )
    assert (measurement.pids, measurement.pids_available) == (100, 40)
    assert measurement.cpu_nanoseconds == 5_000_000_000
    assert measure.memory_total() == 64 * MIB


def test_measurements_fall_back_to_the_kernel_without_cgroup_data(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(cgroups, "ROOT", tmp_path)
    measurement = measure.measure(tmp_path, str(tmp_path / "nowhere"))
    assert measurement.memory_bytes == measure.memory_total() >= measurement.memory_available_bytes > 0
    assert measurement.memory_used_bytes == measurement.memory_bytes - measurement.memory_available_bytes
    assert measurement.cpu_nanoseconds > 0 and measurement.images.total_bytes == measurement.node.total_bytes
