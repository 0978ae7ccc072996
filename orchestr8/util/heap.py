"""Return freed memory to the system. glibc otherwise keeps a daemon at its peak size. Source: mallopt(3)."""

from __future__ import annotations

import ctypes
import gc
import time

_M_ARENA_MAX = -8
_COLLECT_CPU_SECONDS_MIN, _COLLECT_CPU_SHARE = 10.0, 0.003
_libc = ctypes.CDLL(None)
_IS_GLIBC = hasattr(_libc, "malloc_trim")


def use_one_arena() -> None:
    """Make all threads share one heap. Python runs one thread at a time, so more heaps would only hold more memory."""
    if _IS_GLIBC:
        _libc.mallopt(_M_ARENA_MAX, 1)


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
