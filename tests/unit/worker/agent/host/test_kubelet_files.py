"""Tests of what the kubelet API reads on the host: cgroup v1 and v2 counters, and files under /var/log."""

from __future__ import annotations

import os
from pathlib import Path

import pytest

from orchestr8.errors import NotFound
from orchestr8.worker.agent.host.accounting import DiskCounts, GroupCounts, group_counts
from orchestr8.worker.agent.host.log_files import open_below

VERSION_2 = {
    "proc/7/cgroup": "0::/pods/a\n",
    "sys/fs/cgroup/pods/a/cpu.stat": "usage_usec 9\nnr_periods 10\nnr_throttled 4\nthrottled_usec 1500000\n",
    "sys/fs/cgroup/pods/a/memory.current": "700\n",
    "sys/fs/cgroup/pods/a/memory.swap.current": "30\n",
    "sys/fs/cgroup/pods/a/memory.stat": "anon 500\nfile 100\npgfault 8\npgmajfault 2\n",
    "sys/fs/cgroup/pods/a/memory.events": "oom 3\noom_kill 1\n",
    "sys/fs/cgroup/pods/a/io.stat": "8:0 rbytes=4096 wbytes=512 rios=2 wios=1 dbytes=0 dios=0\n",
}
VERSION_1 = {
    "proc/7/cgroup": "4:memory:/pods/a\n3:cpu,cpuacct:/c\n2:blkio:/b\n0::/\n",
    "sys/fs/cgroup/cpu/c/cpu.stat": "nr_periods 10\nnr_throttled 4\nthrottled_time 1500000000\n",
    "sys/fs/cgroup/memory/pods/a/memory.usage_in_bytes": "700\n",
    "sys/fs/cgroup/memory/pods/a/memory.stat": "total_rss 500\ntotal_cache 100\ntotal_swap 30\ntotal_pgfault 8\n"
    "total_pgmajfault 2\n",
    "sys/fs/cgroup/memory/pods/a/memory.oom_control": "under_oom 0\noom_kill 1\n",
    "sys/fs/cgroup/blkio/b/blkio.throttle.io_service_bytes_recursive": "8:0 Read 4096\n8:0 Write 512\nTotal 4608\n",
    "sys/fs/cgroup/blkio/b/blkio.throttle.io_serviced_recursive": "8:0 Read 2\n8:0 Write 1\n8:0 Total 3\nTotal 3\n",
}


@pytest.mark.parametrize("files", [VERSION_1, VERSION_2])
def test_cgroup_v1_and_v2_give_the_same_counters(files: dict[str, str], tmp_path: Path) -> None:
    for name, text in {**files, "sys/dev/block/8:0/uevent": "MAJOR=8\nDEVNAME=sda\n"}.items():
        (tmp_path / name).parent.mkdir(parents=True, exist_ok=True)
        (tmp_path / name).write_text(text)
    assert group_counts(7, tmp_path) == GroupCounts(
        path="/pods/a",
        cpu_periods=10,
        throttled_periods=4,
        throttled_seconds=1.5,
        memory_usage_bytes=700,
        rss_bytes=500,
        cache_bytes=100,
        swap_bytes=30,
        page_faults=8,
        major_page_faults=2,
        oom_kills=1,
        disks={"/dev/sda": DiskCounts(reads=2, writes=1, read_bytes=4096, written_bytes=512)},
    )
    assert group_counts(8, tmp_path) == GroupCounts()


def test_only_files_and_directories_under_the_root_are_opened(tmp_path: Path) -> None:
    logs, secret = tmp_path / "log", tmp_path / "log-secret"
    (logs / "web").mkdir(parents=True)
    (logs / "web" / "a.log").write_text("line")
    secret.write_text("secret")
    (logs / "inside").symlink_to("web/a.log")
    (logs / "outside").symlink_to(secret)
    os.mkfifo(logs / "pipe")
    assert open_below(logs, "/") == ["inside", "outside", "pipe", "web/"]
    found = open_below(logs, "/inside")
    assert not isinstance(found, list)
    with found:
        assert found.read() == b"line"
    for path in ("/outside", "/../log-secret", f"/{secret}", "/..", "/pipe", "/missing", "/a\0"):
        with pytest.raises(NotFound):
            open_below(logs, path)
