"""Run trio so that one seed gives one life, with its scheduler, its clock and the garbage collector under control.

trio shuffles the tasks that are ready together; seeded, it does so in the same way each time. It takes equal deadlines
in the order of the scopes' addresses in memory, and the tasks of a cancelled scope in that of theirs; here the order is
that of their creation. A garbage collector that ran at its own time would close forgotten async generators through
trio's queue, and thereby change the shuffling.
"""

from __future__ import annotations

import gc
import itertools
import weakref
from collections.abc import Awaitable, Callable
from typing import TypeVar

import trio
from trio._core import _run as trio_run
from trio.testing import MockClock

T = TypeVar("T")


class _InOrder(dict[object, None]):
    """Offer what trio needs of a set, in the order of insertion."""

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
    trio_run._r.seed(seed)
    gc.collect()
    gc.disable()
    try:
        return trio.run(life, clock=MockClock(autojump_threshold=0))
    finally:
        gc.enable()
        factories.update(sets)
        del trio_run.id  # type: ignore[attr-defined]


def _in_order_of_coming() -> Callable[[object], int]:
    """Return a replacement for ``id`` where trio breaks ties by it."""
    numbers: weakref.WeakKeyDictionary[object, int] = weakref.WeakKeyDictionary()
    count = itertools.count()

    def number(thing: object) -> int:
        assigned = numbers.get(thing)
        if assigned is None:
            assigned = numbers[thing] = next(count)
        return assigned

    return number
