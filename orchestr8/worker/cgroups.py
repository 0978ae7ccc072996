"""Reads the usage and limits of cgroups, v1 and v2. Blocking, but only on /sys and /proc.

``ControlGroup.of(pid)`` is a process's cgroup. ``ControlGroup.whole_host()`` is the root cgroup visible to this host,
which has limits of its own if the host is nested (a container, or a slice of a virtual server). Source: Linux,
cgroup-v1/memory.rst, cgroup-v1/cpuacct.rst, cgroup-v2.rst.
"""

from __future__ import annotations

import functools
import os
from pathlib import Path

import msgspec

ROOT = Path("/sys/fs/cgroup")
_READ_BYTES = 8192
_UNLIMITED = 1 << 60  # cgroup v1 reports "no limit" as the largest page-aligned number


class ControlGroup(msgspec.Struct, frozen=True, kw_only=True):
    """A cgroup's directory in each hierarchy. In cgroup v2 all three are the same."""

    memory: Path
    cpu: Path
    pids: Path

    @classmethod
    def of(cls, pid: int) -> ControlGroup | None:
        """Return the cgroup of a process, or None if the process has exited."""
        try:
            lines = kernel_text(f"/proc/{pid}/cgroup").splitlines()
        except OSError:
            return None
        entries = [line.split(":", 2) for line in lines]
        paths = {name: path.lstrip("/") for _, names, path in entries for name in names.split(",") if name}
        if "memory" in paths:
            return cls(
                memory=ROOT / "memory" / paths["memory"],
                cpu=ROOT / "cpuacct" / paths.get("cpuacct", ""),
                pids=ROOT / "pids" / paths.get("pids", ""),
            )
        unified = next((path.lstrip("/") for number, names, path in entries if number == "0" and not names), None)
        return cls.at(ROOT / unified) if unified is not None else None

    @classmethod
    def whole_host(cls) -> ControlGroup:
        """Return the root cgroup visible to this host."""
        return _root_group(ROOT)

    @classmethod
    def at(cls, directory: Path) -> ControlGroup:
        return cls(memory=directory, cpu=directory, pids=directory)

    def memory_used(self) -> int | None:
        """Return the working set (usage minus inactive file pages) in bytes, or None if it is unavailable."""
        return usage[0] if (usage := self.memory_usage()) else None

    def memory_usage(self) -> tuple[int, int] | None:
        """Return the working set, and the part of it that is not file cache."""
        used = _read_number(self.memory, "memory.usage_in_bytes") or _read_number(self.memory, "memory.current")
        if used is None:
            return None
        stat = _read_text(self.memory, "memory.stat")
        inactive, active, caches = (
            find_counter(stat, f"total_{key}") or find_counter(stat, key) or 0
            for key in ("inactive_file", "active_file", "slab_reclaimable")
        )
        return max(used - inactive, 0), max(used - inactive - active - caches, 0)

    def memory_limit(self) -> int | None:
        """Return the memory limit in bytes, or None if there is none."""
        limit = _read_number(self.memory, "memory.limit_in_bytes") or _read_number(self.memory, "memory.max")
        return limit if limit is not None and limit < _UNLIMITED else None

    def cpu_nanoseconds(self) -> int | None:
        """Return the cumulative CPU time, or None if it is unavailable."""
        used = _read_number(self.cpu, "cpuacct.usage")
        if used is not None:
            return used
        microseconds = find_counter(_read_text(self.cpu, "cpu.stat"), "usage_usec")
        return microseconds * 1000 if microseconds is not None else None

    def processes(self) -> int | None:
        """Return the number of processes and threads, or None if it is unavailable."""
        return _read_number(self.pids, "pids.current")

    def processes_limit(self) -> int | None:
        """Return the limit on processes and threads, or None if there is none."""
        return _read_number(self.pids, "pids.max")


def is_unified() -> bool:
    """Return whether the host uses cgroup v2."""
    return (ROOT / "cgroup.controllers").exists()


@functools.lru_cache(maxsize=1)
def _root_group(root: Path) -> ControlGroup:
    if is_unified():
        return ControlGroup.at(root)
    return ControlGroup(memory=root / "memory", cpu=root / "cpuacct", pids=root / "pids")


def find_counter(text: str, key: str) -> int | None:
    """Return the number on the line that starts with the word ``key``, without parsing the other lines."""
    words = f"\n{text}".partition(f"\n{key} ")[2].split(maxsplit=1)
    return int(words[0]) if words and words[0].isdecimal() else None


def kernel_text(path: str) -> str:
    """Read a file in /proc or /sys at half the cost of pathlib. An idle worker reads a dozen every two seconds."""
    descriptor = os.open(path, os.O_RDONLY)
    try:
        data = b""
        while part := os.read(descriptor, _READ_BYTES):
            data += part
        return os.fsdecode(data)
    finally:
        os.close(descriptor)


def _read_number(directory: Path, name: str) -> int | None:
    """Read a number, or return None if the file is missing or contains ``max``."""
    text = _read_text(directory, name).strip()
    return int(text) if text.isdecimal() else None


def _read_text(directory: Path, name: str) -> str:
    try:
        return kernel_text(f"{directory}/{name}")
    except OSError:
        return ""
