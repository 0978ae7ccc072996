"""Read and limit the memory of a lab host's cgroup, to simulate a small host on any machine."""

from __future__ import annotations

from collections.abc import Iterator
from contextlib import contextmanager
from pathlib import Path

from tests.cluster.lab import Host, Lab
from tests.cluster.lab.cgroups import is_unified

ROOT = Path("/sys/fs/cgroup")


def directory(lab: Lab, host: Host) -> Path:
    name = f"o8lab-{lab.id}/{host.name}"
    return ROOT / name if is_unified() else ROOT / "memory" / name


def used(lab: Lab, host: Host) -> int:
    """Return the working set of all processes in the host, in bytes."""
    own = directory(lab, host)
    total = int((own / ("memory.current" if is_unified() else "memory.usage_in_bytes")).read_text())
    stat = dict(line.split() for line in (own / "memory.stat").read_text().splitlines())
    return total - int(stat["inactive_file" if is_unified() else "total_inactive_file"])


@contextmanager
def memory_limit(lab: Lab, host: Host, limit_bytes: int) -> Iterator[None]:
    file = directory(lab, host) / ("memory.max" if is_unified() else "memory.limit_in_bytes")
    file.write_text(str(limit_bytes))
    try:
        yield
    finally:
        if file.exists():
            file.write_text("max" if is_unified() else "-1")
