"""Reads control groups of version 1 and 2: what a group of processes uses, and what it may. Blocking, but only of /sys.

``ControlGroup.of(pid)`` is the group of a process; ``ControlGroup.whole_host()`` the one at the top of what this host
sees, which on a host inside another (a container, a virtual server's slice) has limits of its own. Source: Linux,
cgroup-v1/memory.rst, cgroup-v1/cpuacct.rst, cgroup-v2.rst.
"""

from __future__ import annotations

import os
from pathlib import Path

import msgspec

ROOT = Path("/sys/fs/cgroup")
_READ_BYTES = 8192
_UNLIMITED = 1 << 60  # version 1 writes "no limit" as the largest number of whole pages


class ControlGroup(msgspec.Struct, frozen=True, kw_only=True):
    """Holds a control group's folder in each hierarchy; it is the same one three times in version 2."""

    memory: Path
    cpu: Path
    pids: Path

    @classmethod
    def of(cls, pid: int) -> ControlGroup | None:
        """Return the group of a process; None when it is gone."""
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
        """Return the group at the top of what this host sees."""
        if is_unified():
            return cls.at(ROOT)
        return cls(memory=ROOT / "memory", cpu=ROOT / "cpuacct", pids=ROOT / "pids")

    @classmethod
    def at(cls, folder: Path) -> ControlGroup:
        return cls(memory=folder, cpu=folder, pids=folder)

    def memory_used(self) -> int | None:
        """Return the working set in bytes: without file pages that nobody used lately. None: unknown here."""
        used = _number(self.memory, "memory.usage_in_bytes") or _number(self.memory, "memory.current")
        if used is None:
            return None
        stat = _table(self.memory, "memory.stat")
        inactive = stat.get("total_inactive_file", stat.get("inactive_file", 0))
        return max(used - inactive, 0)

    def memory_limit(self) -> int | None:
        """Return the limit in bytes; None: no limit."""
        limit = _number(self.memory, "memory.limit_in_bytes") or _number(self.memory, "memory.max")
        return limit if limit is not None and limit < _UNLIMITED else None

    def cpu_nanoseconds(self) -> int | None:
        """Return the processor time used so far; None: unknown here."""
        used = _number(self.cpu, "cpuacct.usage")
        if used is not None:
            return used
        microseconds = _table(self.cpu, "cpu.stat").get("usage_usec")
        return microseconds * 1000 if microseconds is not None else None

    def processes(self) -> int | None:
        """Return the number of processes and threads; None: unknown here."""
        return _number(self.pids, "pids.current")

    def processes_limit(self) -> int | None:
        """Return the limit of processes and threads; None: no limit."""
        return _number(self.pids, "pids.max")


def is_unified() -> bool:
    """Return whether the host uses control groups of version 2."""
    return (ROOT / "cgroup.controllers").exists()


def kernel_text(path: str) -> str:
    """Return a file of /proc or /sys. An idle worker reads a dozen every two seconds: by pathlib at twice the cost."""
    descriptor = os.open(path, os.O_RDONLY)
    try:
        data = b""
        while part := os.read(descriptor, _READ_BYTES):
            data += part
        return os.fsdecode(data)
    finally:
        os.close(descriptor)


def _number(folder: Path, name: str) -> int | None:
    """Read a number; None for a file that is not there, or says ``max``."""
    try:
        text = kernel_text(f"{folder}/{name}").strip()
    except OSError:
        return None
    return int(text) if text.isdecimal() else None


def _table(folder: Path, name: str) -> dict[str, int]:
    try:
        lines = kernel_text(f"{folder}/{name}").splitlines()
    except OSError:
        return {}
    pairs = (line.split() for line in lines)
    return {pair[0]: int(pair[1]) for pair in pairs if len(pair) == 2 and pair[1].isdecimal()}
