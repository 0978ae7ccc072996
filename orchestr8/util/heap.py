"""Decide when freed memory returns to the system. glibc keeps a daemon at its peak size. Source: mallopt(3)."""

from __future__ import annotations

import ctypes
import gc
import time

_M_TRIM_THRESHOLD, _M_MMAP_THRESHOLD, _M_ARENA_MAX = -1, -3, -8
_KEPT_BYTES = 16 << 20
_COLLECT_CPU_SECONDS_MIN, _COLLECT_CPU_SHARE = 10.0, 0.003
_libc = ctypes.CDLL(None)
_IS_GLIBC = hasattr(_libc, "malloc_trim")


def use_one_arena() -> None:
    """Make all threads share one heap. Python runs one thread at a time, so more heaps would only hold more memory."""
    if _IS_GLIBC:
        _libc.mallopt(_M_ARENA_MAX, 1)


def keep_large_buffers() -> None:
    """Reuse the buffers of a command that streams data. Page faults would otherwise take half of its CPU time."""
    if _IS_GLIBC:
        _libc.mallopt(_M_MMAP_THRESHOLD, _KEPT_BYTES)
        _libc.mallopt(_M_TRIM_THRESHOLD, _KEPT_BYTES)


def release_free_pages() -> None:
    if _IS_GLIBC:
        _libc.malloc_trim(ctypes.c_size_t(0))


class CycleCollector:
    """Runs full garbage collections in proportion to the process's work.

    Python's own schedule counts objects and not bytes, so a few cycles could hold copies of the state for months.
    """

    def __init__(self) -> None:
        self._due_at = time.process_time() + _COLLECT_CPU_SECONDS_MIN

    def collect_if_due(self) -> None:
        if (started := time.process_time()) >= self._due_at:
            gc.collect()
            self._due_at = started + max(_COLLECT_CPU_SECONDS_MIN, (time.process_time() - started) / _COLLECT_CPU_SHARE)
