"""Move a busy process's memory into huge pages. Source: MADV_COLLAPSE in madvise(2), since Linux 6.1.

One request touches Python objects on more pages than the processor can cache translations for, and each miss is
expensive in a virtual machine. Requesting huge pages in advance would enlarge an idle process, so only memory that is
already resident is moved.
"""

from __future__ import annotations

import ctypes
import re
from pathlib import Path

_MADV_COLLAPSE = 25
_POLICY = Path("/sys/kernel/mm/transparent_hugepage/enabled")
_MIN_BYTES = 2 * 1024 * 1024
_MIN_RESIDENT_SHARE = 0.9  # the rest of the range becomes resident too
_ANONYMOUS_MAPPING = re.compile(
    rb"^([0-9a-f]+)-([0-9a-f]+) rw-p 0+ 00:00 0 +(?:\[heap\])?\n(?:.*\n)*?Rss: +(\d+)", re.MULTILINE
)


def find_dense_ranges(smaps: bytes) -> list[range]:
    """Return the large anonymous address ranges in /proc/PID/smaps that are almost completely resident."""
    mappings = (
        (range(int(start, 16), int(end, 16)), 1024 * int(resident_kib))
        for start, end, resident_kib in _ANONYMOUS_MAPPING.findall(smaps)
    )
    return [each for each, resident in mappings if resident >= max(_MIN_BYTES, _MIN_RESIDENT_SHARE * len(each))]


def collapse_resident_memory() -> None:
    """Do nothing if the host has no huge pages to offer. Call this in a thread: the kernel may compact memory first."""
    try:
        if "[never]" in _POLICY.read_text():  # the system call would override the administrator's choice
            return
        smaps = Path("/proc/self/smaps").read_bytes()
    except OSError:
        return
    madvise = ctypes.CDLL(None).madvise
    for addresses in find_dense_ranges(smaps):
        madvise(ctypes.c_void_p(addresses.start), ctypes.c_size_t(len(addresses)), _MADV_COLLAPSE)
