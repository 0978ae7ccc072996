"""Deterministic trio runner that controls the scheduler, the clock and the garbage collector.

Three sources of nondeterminism are removed. trio shuffles runnable tasks, so its random generator is seeded. trio
orders equal deadlines and the tasks of a cancelled scope by memory address, so creation order is used instead. The
garbage collector would finalise abandoned async generators through trio's run queue at arbitrary times and change the
shuffle, so it is disabled.
"""

from __future__ import annotations

import gc
import itertools
import os
import select
import weakref
from collections.abc import Awaitable, Callable
from typing import TypeVar

import pytest
import trio
from trio._core import _run as trio_run
from trio.testing import MockClock

from tests.cluster.api import until
from tests.support.errors import recording_errors

T = TypeVar("T")


class _InOrder(dict[object, None]):
    """An insertion-ordered set, with only the methods that trio uses."""

    add = dict.setdefault
    remove = dict.__delitem__

    def discard(self, thing: object) -> None:
        self.pop(thing, None)


def run(life: Callable[[], Awaitable[T]], seed: int) -> T:
    trio_run._ALLOW_DETERMINISTIC_SCHEDULING = True
    trio_run.id = _in_order_of_coming()  # type: ignore[attr-defined]
    factories = trio_run.CancelStatus.__init__.__globals__
    sets = {name: factories[name] for name in ("__attr_factory__tasks", "__attr_factory__children")}
    factories.update(dict.fromkeys(sets, _InOrder))
    seed_scheduler(seed)
    gc.collect()
    gc.disable()
    try:
        with recording_errors():
            return trio.run(life, clock=MockClock(autojump_threshold=0))
    finally:
        gc.enable()
        factories.update(sets)
        del trio_run.id  # type: ignore[attr-defined]


def seed_scheduler(seed: int) -> None:
    trio_run._r.seed(seed)


def fork() -> int:
    """Like ``os.fork``, but the child gets its own epoll object, so that its run can end without affecting ours."""
    # The thread of a finished command takes OpenSSL's locks while it exits, and a child could never release them.
    until("the other threads have exited", lambda: len(os.listdir("/proc/self/task")), holds=lambda count: count == 1)
    if pid := os.fork():
        return pid
    manager = trio_run.GLOBAL_RUN_CONTEXT.runner.io_manager
    manager._epoll = select.epoll()
    manager._epoll.register(manager._force_wakeup_fd, select.EPOLLIN)
    for descriptor, waiters in manager._registered.items():
        manager._epoll.register(descriptor, waiters.current_flags | select.EPOLLONESHOT)
    return 0


def inline_threads(monkeypatch: pytest.MonkeyPatch) -> None:
    """Run the work of threads and the Compose converter in the event loop, or a virtual clock would jump meanwhile."""

    async def run_inline(work: Callable[..., object], *arguments: object, **_options: object) -> object:
        await trio.lowlevel.checkpoint()
        return work(*arguments)

    monkeypatch.setattr(trio.to_thread, "run_sync", run_inline)
    monkeypatch.setattr("trio._path.run_sync", run_inline)  # trio.Path has its own reference

    async def convert_inline(message: bytes, user: str) -> object:
        return await run_inline(answer, message)

    from orchestr8.compose.for_release import answer

    monkeypatch.setattr("orchestr8.master.applications.planners.conversion.run_child", convert_inline)


def _in_order_of_coming() -> Callable[[object], int]:
    """Return a deterministic replacement for ``id``, which trio uses to break ties."""
    numbers: weakref.WeakKeyDictionary[object, int] = weakref.WeakKeyDictionary()
    count = itertools.count()

    def number(thing: object) -> int:
        assigned = numbers.get(thing)
        if assigned is None:
            assigned = numbers[thing] = next(count)
        return assigned

    return number
