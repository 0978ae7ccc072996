"""Adds up the CPU time that one piece of work spends in threads and in other programs."""

from __future__ import annotations

import contextlib
import os
import time
from collections.abc import Callable, Iterator
from contextvars import ContextVar
from dataclasses import dataclass
from pathlib import Path
from typing import TypeVar, TypeVarTuple

import trio

T = TypeVar("T")
Ts = TypeVarTuple("Ts")


@dataclass(slots=True)
class ProcessorMeter:
    seconds: float = 0.0


_meters: ContextVar[tuple[ProcessorMeter, ...]] = ContextVar("meters", default=())


@contextlib.contextmanager
def measuring(meter: ProcessorMeter) -> Iterator[None]:
    """Charge the meter with the work of this block, and of the tasks that it starts."""
    token = _meters.set((*_meters.get(), meter))
    try:
        yield
    finally:
        _meters.reset(token)


async def run_metered(function: Callable[[*Ts], T], *arguments: *Ts) -> T:
    """Call a function in a thread, which is abandoned on cancellation."""

    def run() -> tuple[T, float]:
        started = time.thread_time()
        return function(*arguments), time.thread_time() - started

    result, seconds = await trio.to_thread.run_sync(run, abandon_on_cancel=True)
    _charge(seconds)
    return result


def charge_process(pid: int) -> None:
    """Charge the time of a child that has done its work, before it is reaped."""
    if _meters.get():
        user, system = Path(f"/proc/{pid}/stat").read_text().rpartition(")")[2].split()[11:13]
        _charge((int(user) + int(system)) / os.sysconf("SC_CLK_TCK"))


def _charge(seconds: float) -> None:
    for meter in _meters.get():
        meter.seconds += seconds
