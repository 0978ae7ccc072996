"""A clock for the CPU time of this process and all of its descendants.

It is a perf counter that every new thread and process inherits (perf_event_open(2)). One read returns their sum,
whether they are running or have exited, and whichever parent, namespaces and cgroup they have by then. Only
set-user-ID programs drop the counter.
"""

from __future__ import annotations

import ctypes
import os
import platform
import struct
import sys
from os import read, times  # bound now, because tests replace attributes of the module

_PERF_EVENT_OPEN = {"x86_64": 298, "aarch64": 241}
_TYPE_SOFTWARE, _TASK_CLOCK = 1, 1
# Users without privileges must exclude the kernel. That affects only sampling: the count still includes system time.
_INHERIT, _EXCLUDE_KERNEL = 1 << 1, 1 << 5
_ATTRIBUTES = struct.Struct("=IIQ24xQ16x")  # the first version of perf_event_attr: type, size, config and flags
_THIS_THREAD, _ANY_CPU, _NO_GROUP, _CLOSE_ON_EXEC = 0, -1, -1, 1 << 3


class CpuClock:
    """Counts from the start of this process. Create it on the main thread, before starting threads or programs."""

    def __init__(self) -> None:
        self._counter = _open_counter()
        self._seconds_before = _reaped_seconds()

    @property
    def is_complete(self) -> bool:
        """Whether the kernel allowed the counter. Otherwise, a child counts only once it has been waited for."""
        return self._counter is not None

    def seconds(self) -> float:
        if self._counter is None:
            return _reaped_seconds()
        return self._seconds_before + int.from_bytes(read(self._counter, 8), sys.byteorder) / 1e9

    def close(self) -> None:
        if self._counter is not None:
            os.close(self._counter)


def _open_counter() -> int | None:
    if (number := _PERF_EVENT_OPEN.get(platform.machine())) is None:
        return None
    attributes = _ATTRIBUTES.pack(_TYPE_SOFTWARE, _ATTRIBUTES.size, _TASK_CLOCK, _INHERIT | _EXCLUDE_KERNEL)
    arguments = map(ctypes.c_long, (_THIS_THREAD, _ANY_CPU, _NO_GROUP, _CLOSE_ON_EXEC))
    counter = ctypes.CDLL(None).syscall(ctypes.c_long(number), ctypes.create_string_buffer(attributes), *arguments)
    return counter if counter >= 0 else None


def _reaped_seconds() -> float:
    return sum(times()[:4])
