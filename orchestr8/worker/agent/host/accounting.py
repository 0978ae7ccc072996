"""Reads kernel counters for containers, pod networks and this process from /proc and /sys. Blocking.

A counter that is unreadable, because a process has just exited or a controller is disabled, is zero or omitted.
Sources: Linux, cgroup-v2.rst, cgroup-v1/{memory,blkio-controller}.rst, scheduler/sched-bwc.rst; proc(5).
"""

from __future__ import annotations

import os
from collections import defaultdict
from collections.abc import Mapping
from pathlib import Path

import msgspec

_DISK_COUNTS_V2 = {"rbytes": "read_bytes", "wbytes": "written_bytes", "rios": "reads", "wios": "writes"}
_DISK_COUNTS_V1 = {
    "blkio.throttle.io_service_bytes_recursive": {"Read": "read_bytes", "Write": "written_bytes"},
    "blkio.throttle.io_serviced_recursive": {"Read": "reads", "Write": "writes"},
}


class DiskCounts(msgspec.Struct, frozen=True, kw_only=True):
    """I/O counters of one cgroup on one block device."""

    reads: int = 0
    writes: int = 0
    read_bytes: int = 0
    written_bytes: int = 0


class GroupCounts(msgspec.Struct, frozen=True, kw_only=True):
    """Counters of a cgroup other than CPU time and working set. ``disks`` is keyed by device, such as /dev/sda."""

    path: str = ""
    cpu_periods: int = 0
    throttled_periods: int = 0
    throttled_seconds: float = 0.0
    memory_usage_bytes: int = 0
    rss_bytes: int = 0
    cache_bytes: int = 0
    swap_bytes: int = 0
    page_faults: int = 0
    major_page_faults: int = 0
    oom_kills: int = 0
    disks: Mapping[str, DiskCounts] = {}


class LinkCounts(msgspec.Struct, frozen=True):
    """Traffic counters of one network interface in one direction."""

    bytes: int
    packets: int
    errors: int
    dropped: int


class Interface(msgspec.Struct, frozen=True):
    name: str
    received: LinkCounts
    transmitted: LinkCounts


class OwnProcess(msgspec.Struct, frozen=True, kw_only=True):
    """Resource usage of the worker process, and the host's boot time in seconds since the epoch."""

    cpu_seconds: float
    resident_bytes: int
    booted_at_seconds: int


def group_counts(pid: int, root: Path = Path("/")) -> GroupCounts:
    """Return the counters of a process's cgroup. ``root`` is the directory that contains proc and sys."""
    entries = [line.split(":", 2) for line in _read_text(root / f"proc/{pid}/cgroup").splitlines()]
    paths = {name: path for _, names, path in entries for name in names.split(",")}
    groups = root / "sys/fs/cgroup"
    if "memory" in paths:
        directories = {name: groups / name / paths.get(name, "").lstrip("/") for name in ("cpu", "memory", "blkio")}
        return _read_cgroup_v1(paths["memory"], directories, root)
    return _read_cgroup_v2(paths[""], groups / paths[""].lstrip("/"), root) if "" in paths else GroupCounts()


def _read_cgroup_v2(path: str, directory: Path, root: Path) -> GroupCounts:
    cpu, memory = _read_counters(directory / "cpu.stat"), _read_counters(directory / "memory.stat")
    disks = {}
    for device, *pairs in map(str.split, _read_text(directory / "io.stat").splitlines()):
        values = dict(pair.partition("=")[::2] for pair in pairs)
        counts = {name: int(values.get(key, 0)) for key, name in _DISK_COUNTS_V2.items()}
        disks[_device_name(device, root)] = DiskCounts(**counts)
    return GroupCounts(
        path=path,
        cpu_periods=cpu["nr_periods"],
        throttled_periods=cpu["nr_throttled"],
        throttled_seconds=cpu["throttled_usec"] / 1e6,
        memory_usage_bytes=int(_read_text(directory / "memory.current") or 0),
        rss_bytes=memory["anon"],
        cache_bytes=memory["file"],
        swap_bytes=int(_read_text(directory / "memory.swap.current") or 0),
        page_faults=memory["pgfault"],
        major_page_faults=memory["pgmajfault"],
        oom_kills=_read_counters(directory / "memory.events")["oom_kill"],
        disks=disks,
    )


def _read_cgroup_v1(path: str, directories: Mapping[str, Path], root: Path) -> GroupCounts:
    cpu, memory = _read_counters(directories["cpu"] / "cpu.stat"), _read_counters(directories["memory"] / "memory.stat")
    disks: dict[str, dict[str, int]] = defaultdict(dict)
    for file, names in _DISK_COUNTS_V1.items():
        for words in map(str.split, _read_text(directories["blkio"] / file).splitlines()):
            if len(words) == 3 and words[1] in names:
                disks[words[0]][names[words[1]]] = int(words[2])
    return GroupCounts(
        path=path,
        cpu_periods=cpu["nr_periods"],
        throttled_periods=cpu["nr_throttled"],
        throttled_seconds=cpu["throttled_time"] / 1e9,
        memory_usage_bytes=int(_read_text(directories["memory"] / "memory.usage_in_bytes") or 0),
        rss_bytes=memory["total_rss"],
        cache_bytes=memory["total_cache"],
        swap_bytes=memory["total_swap"],
        page_faults=memory["total_pgfault"],
        major_page_faults=memory["total_pgmajfault"],
        oom_kills=_read_counters(directories["memory"] / "memory.oom_control")["oom_kill"],
        disks={_device_name(device, root): DiskCounts(**counts) for device, counts in disks.items()},
    )


def interfaces(pid: int) -> tuple[Interface, ...]:
    """Return the interfaces in a process's network namespace, excluding loopback."""
    found = []
    for line in _read_text(Path(f"/proc/{pid}/net/dev")).splitlines()[2:]:
        name, _, text = line.strip().rpartition(":")
        numbers = [int(word) for word in text.split()]
        if name != "lo":
            found.append(Interface(name, LinkCounts(*numbers[:4]), LinkCounts(*numbers[8:12])))
    return tuple(found)


def own_process() -> OwnProcess:
    times, pages = os.times(), int(_read_text(Path("/proc/self/statm")).split()[1])
    return OwnProcess(
        cpu_seconds=times.user + times.system,
        resident_bytes=pages * os.sysconf("SC_PAGE_SIZE"),
        booted_at_seconds=_read_counters(Path("/proc/stat"))["btime"],
    )


def _device_name(numbers: str, root: Path) -> str:
    """Return the device path for a number (/dev/sda for 8:0), or the number itself if the device has no name."""
    values = dict(
        line.partition("=")[::2] for line in _read_text(root / f"sys/dev/block/{numbers}/uevent").splitlines()
    )
    return f"/dev/{values['DEVNAME']}" if "DEVNAME" in values else numbers


def _read_counters(file: Path) -> defaultdict[str, int]:
    pairs = map(str.split, _read_text(file).splitlines())
    return defaultdict(int, {pair[0]: int(pair[1]) for pair in pairs if len(pair) == 2 and pair[1].isdecimal()})


def _read_text(file: Path) -> str:
    try:
        return file.read_text(errors="replace").strip()
    except OSError:
        return ""
