"""Description of the benchmark machine and resource usage of its processes, read from /proc."""

from __future__ import annotations

import os
import platform
import subprocess
import sys
import time
from collections.abc import Callable, Collection, Mapping
from pathlib import Path
from typing import Any

from tests.cluster.lab import Host, cgroups

ROOT = Path(__file__).resolve().parents[2]
_QUIET_SAMPLE_SECONDS, _QUIET_CORES = 0.3, 0.2
_TICKS_PER_SECOND = os.sysconf("SC_CLK_TCK")


def describe() -> dict[str, Any]:
    """Describe this machine. ``crowding`` is wall time divided by CPU time for a busy loop (1.0: a free core)."""
    fields = dict(line.split(":", 1) for line in _read("/proc/meminfo").splitlines() if ":" in line)
    models = [line.partition(":")[2].strip() for line in _read("/proc/cpuinfo").splitlines() if "model name" in line]
    release = dict(line.split("=", 1) for line in _read("/etc/os-release").splitlines() if "=" in line)
    return {
        "cores": os.cpu_count(),
        "processor": models[0] if models else platform.machine(),
        "memory_mib": int(fields["MemTotal"].split()[0]) // 1024,
        "system": release.get("PRETTY_NAME", "").strip('"'),
        "kernel": platform.release(),
        "python": f"{platform.python_version()} ({Path(sys.executable).resolve()})",
        "podman": _output("podman", "--version"),
        "crun": _output("crun", "--version").splitlines()[0:1],
        **busyness(),
    }


def busyness() -> dict[str, Any]:
    return {"load": list(os.getloadavg()), "crowding": crowding()}


def crowding(seconds: float = 0.3) -> float:
    started, used = time.monotonic(), time.process_time()
    while time.process_time() - used < seconds:
        pass
    return round((time.monotonic() - started) / (time.process_time() - used), 2)


def commit() -> str:
    """Return the checked-out commit, with ``+changes`` appended if tracked files are modified."""
    head = _output("git", "-C", str(ROOT), "rev-parse", "HEAD")
    changed = _output("git", "-C", str(ROOT), "status", "--porcelain", "--untracked-files=no")
    return f"{head}+changes" if head and changed else head


def memory_mb(pid: int) -> dict[str, float]:
    """Proportional (PSS), resident (RSS) and anonymous memory in MB (10^6 bytes)."""
    lines = (line.split() for line in _read(f"/proc/{pid}/smaps_rollup").splitlines()[1:])
    kib = {words[0].rstrip(":"): int(words[1]) for words in lines}
    return {name.lower(): kib[name] * 1.024e-3 for name in ("Pss", "Rss", "Anonymous")}


def peak_memory_mb(pid: int) -> float:
    """Return the highest resident memory (RSS) since the process started."""
    return int(_read(f"/proc/{pid}/status").partition("VmHWM:")[2].split()[0]) * 1.024e-3


def cpu_seconds(pid: int) -> float:
    """Return the user and system time of the process and of its reaped children."""
    return sum(int(field) for field in _stat(pid)[11:15]) / _TICKS_PER_SECOND


def own_cpu_seconds(pid: int) -> float:
    """Return the CPU time of the process alone, with microsecond precision.

    The value comes from its POSIX CPU clock, whose ID Linux derives from the PID.
    """
    return time.clock_gettime(~pid << 3 | 2)


def wait_until_quiet(pids: Collection[int], seconds: float = 60) -> None:
    """Wait until the processes have finished the background work of one round, so that it does not slow the next."""
    deadline = time.monotonic() + seconds
    while time.monotonic() < deadline:
        before = sum(map(own_cpu_seconds, pids))
        time.sleep(_QUIET_SAMPLE_SECONDS)
        if sum(map(own_cpu_seconds, pids)) - before < _QUIET_CORES * _QUIET_SAMPLE_SECONDS:
            return
    raise TimeoutError(f"the processes {pids} are still busy after {seconds:g} s")


def host_cpu_seconds(host: Host) -> float:
    """Return the CPU time of all processes, including exited ones, since the lab host was powered on."""
    directory = f"{host.netns.removesuffix(f'-{host.name}')}/{host.name}"
    if cgroups.is_unified():
        stat = dict(line.split() for line in _read(f"{cgroups.ROOT}/{directory}/cpu.stat").splitlines())
        return int(stat["usage_usec"]) / 1e6
    return int(_read(f"{cgroups.ROOT}/cpuacct/{directory}/cpuacct.usage")) / 1e9


def cpu_percent(
    pids: Mapping[str, int], seconds: float, wait: Callable[[float], None] = time.sleep
) -> dict[str, float]:
    """Return each process's CPU usage during ``wait(seconds)``, as a percentage of one core."""
    started = time.monotonic()
    before = {name: cpu_seconds(pid) for name, pid in pids.items()}
    wait(seconds)
    after = {name: cpu_seconds(pid) for name, pid in pids.items()}
    passed = time.monotonic() - started
    return {name: 100 * (after[name] - before[name]) / passed for name in pids}


def children(pid: int) -> list[int]:
    """Return the children of every thread, since a process started from a worker thread is a child, too."""
    tasks = Path(f"/proc/{pid}/task").iterdir()
    return [int(word) for task in tasks for word in (task / "children").read_text().split()]


def command_line(pid: int) -> list[str]:
    """Return the process's command line, or an empty list if it has exited."""
    try:
        return Path(f"/proc/{pid}/cmdline").read_bytes().decode(errors="replace").split("\0")[:-1]
    except (FileNotFoundError, ProcessLookupError):
        return []


def _stat(pid: int) -> list[str]:
    """The fields of /proc/PID/stat from the third on."""
    return _read(f"/proc/{pid}/stat").rpartition(")")[2].split()


def _read(path: str) -> str:
    return Path(path).read_text()


def _output(*argv: str) -> str:
    return subprocess.run(argv, capture_output=True, text=True, check=False).stdout.strip()
