"""Measures the host's memory, file systems, processes and CPU from /proc, statvfs and cgroups. Blocking.

If the host itself runs under a cgroup limit (in a container, or a slice of a larger machine), the limit is its
capacity. Sources: Kubernetes, "Node-pressure Eviction" (signals); proc(5), statvfs(3).
"""

from __future__ import annotations

import contextlib
import os
from pathlib import Path

from orchestr8.worker.agent.host.base import FileSystem, HostMeasurement
from orchestr8.worker.cgroups import ControlGroup, find_counter, kernel_text

_HUGE_PAGES = Path("/sys/kernel/mm/hugepages")


def measure(state: Path, image_dir: str) -> HostMeasurement:
    """Measure the host. If the image directory does not exist, the state directory's file system is used."""
    group = ControlGroup.whole_host()
    total, available = _memory_bytes()
    used, limit = group.memory_used(), group.memory_limit()
    if limit is not None and limit < total:
        total = limit
        available = max(min(available, limit - (used or 0)), 0)
    processes, allowed = _processes(), _processes_allowed()
    bound = group.processes_limit()
    if bound is not None and bound < allowed and (inside := group.processes()) is not None:
        processes, allowed = inside, bound
    node = images = file_system(state)
    with contextlib.suppress(FileNotFoundError, NotADirectoryError):
        images = file_system(image_dir) if image_dir else node
    cpu = group.cpu_nanoseconds()
    return HostMeasurement(
        memory_bytes=total,
        memory_available_bytes=available,
        memory_used_bytes=used if used is not None else total - available,
        node=node,
        images=images,
        pids=allowed,
        pids_available=max(allowed - processes, 0),
        cpu_nanoseconds=cpu if cpu is not None else _cpu_nanoseconds(),
    )


def memory_total() -> int:
    limit, total = ControlGroup.whole_host().memory_limit(), _memory_bytes()[0]
    return min(limit, total) if limit is not None else total


def huge_pages() -> dict[str, int]:
    """Return the bytes that the kernel has reserved for each huge page size, such as ``2Mi``."""
    sizes = {}
    for directory in sorted(_HUGE_PAGES.glob("hugepages-*kB")):
        kib = int(directory.name.removeprefix("hugepages-").removesuffix("kB"))
        size = f"{kib // 1024**2}Gi" if kib % 1024**2 == 0 else f"{kib // 1024}Mi" if kib % 1024 == 0 else f"{kib}Ki"
        sizes[size] = int((directory / "nr_hugepages").read_text()) * kib * 1024
    return sizes


def file_system(directory: Path | str) -> FileSystem:
    stats = os.statvfs(directory)
    return FileSystem(
        total_bytes=stats.f_blocks * stats.f_frsize,
        available_bytes=stats.f_bavail * stats.f_frsize,
        inodes=stats.f_files,
        inodes_free=stats.f_favail,
    )


def _memory_bytes() -> tuple[int, int]:
    """Return the total and the available memory."""
    text = kernel_text("/proc/meminfo")
    total, available = find_counter(text, "MemTotal:"), find_counter(text, "MemAvailable:")
    if total is None or available is None:
        raise OSError("/proc/meminfo lacks MemTotal or MemAvailable")
    return total * 1024, available * 1024


def _processes() -> int:
    return int(kernel_text("/proc/loadavg").split()[3].partition("/")[2])


def _processes_allowed() -> int:
    return min(int(kernel_text(f"/proc/sys/kernel/{name}")) for name in ("pid_max", "threads-max"))


def _cpu_nanoseconds() -> int:
    """Return the total CPU time: user, nice, system, irq, softirq and steal. See proc_stat(5)."""
    values = [int(text) for text in kernel_text("/proc/stat").split("\n", 1)[0].split()[1:9]]
    ticks = sum(values) - values[3] - values[4]
    return ticks * (1_000_000_000 // os.sysconf("SC_CLK_TCK"))
