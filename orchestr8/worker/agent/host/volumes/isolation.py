"""Runs blocking calls on network file systems, where a call hangs for as long as the server is down."""

from __future__ import annotations

import weakref
from collections.abc import Callable
from typing import Any, TypeVar

import trio

from orchestr8.worker.agent.host.volumes.base import VolumeFailed, volume_failures

T = TypeVar("T")
_threads: weakref.WeakValueDictionary[str, trio.CapacityLimiter] = weakref.WeakValueDictionary()


async def run_isolated(key: str, seconds: float, function: Callable[..., T], *arguments: Any) -> T:
    """Call the function in a thread. Raises VolumeFailed, also after a timeout.

    A call that hangs keeps its thread, and blocks only later calls with the same ``key``.
    """
    limiter = _threads.setdefault(key, trio.CapacityLimiter(1))
    with trio.move_on_after(seconds), volume_failures():
        return await trio.to_thread.run_sync(function, *arguments, limiter=limiter, abandon_on_cancel=True)
    raise VolumeFailed(f"the volume's storage has not responded for {seconds:.0f} s")
