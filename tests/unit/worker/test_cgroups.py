"""Tests that cgroup v1 and v2 give the same readings."""

from __future__ import annotations

from pathlib import Path

import pytest

from orchestr8.worker.cgroups import ControlGroup

V1 = {
    "memory.usage_in_bytes": "5000\n",
    "memory.stat": "cache 3000\ninactive_file 100\ntotal_inactive_file 2000\n",
    "memory.limit_in_bytes": "9223372036854771712\n",
    "cpuacct.usage": "123456789\n",
    "pids.current": "7\n",
    "pids.max": "max\n",
}
V2 = {
    "memory.current": "5000\n",
    "memory.stat": "anon 3000\ninactive_file 2000\n",
    "memory.max": "max\n",
    "cpu.stat": "usage_usec 123456\nuser_usec 1\n",
    "pids.current": "7\n",
    "pids.max": "max\n",
}


def group(directory: Path, files: dict[str, str]) -> ControlGroup:
    for name, text in files.items():
        (directory / name).write_text(text)
    return ControlGroup.at(directory)


@pytest.mark.parametrize(("files", "cpu"), [(V1, 123_456_789), (V2, 123_456_000)])
def test_usage_is_read(tmp_path: Path, files: dict[str, str], cpu: int) -> None:
    control_group = group(tmp_path, files)
    assert (control_group.memory_used(), control_group.cpu_nanoseconds(), control_group.processes()) == (3000, cpu, 7)
    assert control_group.memory_limit() is None and control_group.processes_limit() is None


@pytest.mark.parametrize("files", [{"memory.limit_in_bytes": "1048576\n"}, {"memory.max": "1048576\n"}])
def test_limits_are_read(tmp_path: Path, files: dict[str, str]) -> None:
    assert group(tmp_path, {**files, "pids.max": "64\n"}).memory_limit() == 1_048_576
    assert ControlGroup.at(tmp_path).processes_limit() == 64


def test_missing_cgroup_reads_as_none(tmp_path: Path) -> None:
    control_group = ControlGroup.at(tmp_path / "gone")
    assert (control_group.memory_used(), control_group.cpu_nanoseconds(), control_group.processes()) == (
        None,
        None,
        None,
    )


def test_process_and_host_cgroups_are_readable() -> None:
    for control_group in (ControlGroup.of(1), ControlGroup.whole_host()):
        assert control_group is not None and control_group.cpu_nanoseconds() is not None
