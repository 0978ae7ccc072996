"""The memory that a system's processes would use on a host of their own.

PSS divides a program's text among all five hosts of the lab, and a sum of RSS counts it once for each process. This
module counts each physical page once for each host. Source: Linux, admin-guide/mm/pagemap.rst.
"""

from __future__ import annotations

import os
import re
from array import array
from collections import Counter
from collections.abc import Collection, Iterable
from contextlib import suppress
from dataclasses import dataclass
from pathlib import Path

from tests.bench.machine import command_line, memory_mb
from tests.bench.peers.app import NAME_VARIABLE
from tests.cluster.lab import Host

PRESENT, FILE_BACKED = 1 << 63, 1 << 61
_FRAME_NUMBER = (1 << 55) - 1
_PAGE_BYTES = os.sysconf("SC_PAGE_SIZE")
_MAPPING = re.compile(r"^([0-9a-f]+)-([0-9a-f]+) .*?^Rss: +(\d+)", re.MULTILINE | re.DOTALL)


@dataclass(frozen=True)
class Footprint:
    """One host's memory in MB. ``processes`` counts the processes of each program, and ``pss_mb`` sums their PSS."""

    resident_mb: float
    anonymous_mb: float
    processes: dict[str, int]
    pss_mb: dict[str, float]


def measure(host: Host, lab_processes: Collection[int]) -> Footprint:
    """Measure every process of the host, except for the lab's own and the application's."""
    entries: set[int] = set()
    processes: Counter[str] = Counter()
    pss: dict[str, float] = {}
    for pid in host.processes() - set(lab_processes):
        with suppress(FileNotFoundError, ProcessLookupError):  # the process has exited
            if command_line(pid)[:1] in ([], ["nsenter"]) or _belongs_to_app(pid):
                continue
            program = Path(f"/proc/{pid}/exe").readlink().name
            entries |= _read_page_map(pid)
            pss[program] = round(pss.get(program, 0) + memory_mb(pid)["pss"], 1)
            processes[program] += 1
    resident, anonymous = count_pages(entries)
    if resident <= 1:
        raise PermissionError("the kernel hides the numbers of physical pages without CAP_SYS_ADMIN")
    return Footprint(resident * _PAGE_BYTES / 1e6, anonymous * _PAGE_BYTES / 1e6, dict(processes), pss)


def count_pages(entries: Iterable[int]) -> tuple[int, int]:
    """Return the number of distinct resident pages in these page map entries, and how many are anonymous."""
    is_anonymous = {entry & _FRAME_NUMBER: not entry & FILE_BACKED for entry in entries if entry & PRESENT}
    return len(is_anonymous), sum(is_anonymous.values())


def _belongs_to_app(pid: int) -> bool:
    is_busybox = Path(f"/proc/{pid}/exe").readlink().name == "busybox"
    return is_busybox and f"{NAME_VARIABLE}=".encode() in Path(f"/proc/{pid}/environ").read_bytes()


def _read_page_map(pid: int) -> set[int]:
    entries = array("Q")
    with Path(f"/proc/{pid}/pagemap").open("rb", buffering=0) as page_map:
        for start, end, resident_kib in _MAPPING.findall(Path(f"/proc/{pid}/smaps").read_text()):
            if int(resident_kib):  # Go reserves gigabytes of addresses that it never uses
                first, last = int(start, 16) // _PAGE_BYTES, int(end, 16) // _PAGE_BYTES
                size = entries.itemsize
                entries.frombytes(os.pread(page_map.fileno(), (last - first) * size, first * size))
    return set(entries)
