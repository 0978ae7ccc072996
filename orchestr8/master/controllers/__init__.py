"""Controllers, which reconcile the cluster's actual state with the desired state in its objects.

A controller is three pure functions. ``decide`` reads all the state relevant to one key and returns a Plan. It keeps no
state, so a missed change can delay the result but cannot make it wrong. ``affected`` maps a change to keys, and
``all_keys`` lists every key for the initial sync and the periodic resync. master/controller_registry.py lists the
controllers, and loop.py executes their plans.
"""

from __future__ import annotations

from collections.abc import Callable, Iterable
from datetime import datetime, timedelta
from typing import Literal

import msgspec

from orchestr8.store.command import Key
from orchestr8.store.plan import Plan
from orchestr8.store.view import Change, View

# The state can change between two steps, so a step may only fill caches whose entries are validated when they are read.
# A step that cannot be divided is yielded as a function, which runs in a thread and must not read the view.
WarmUpStep = Callable[[], object] | None
WarmUp = Callable[[View], Iterable[WarmUpStep]]


class Moment(msgspec.Struct, frozen=True):
    """The time at which a reconcile runs.

    ``wall`` is timezone-aware UTC, for timestamps in objects. ``monotonic_seconds`` is unaffected by clock steps.
    ``skipped`` is the length of recent jumps forward, which must not count towards the age of data.
    """

    wall: datetime
    monotonic_seconds: float
    skipped: timedelta = timedelta()


class Denial(msgspec.Struct, frozen=True):
    """A write to an object of ``kind`` that admission or the store has forbidden, and the reason that it gave."""

    verb: Literal["create", "update", "delete"]
    kind: str
    message: str


class Controller(msgspec.Struct, frozen=True):
    """The functions of one controller and the kinds that it watches.

    ``kinds`` holds the watched kinds, or None for all. ``pause_seconds`` is the minimum interval between reconciles of
    one key, which batches a burst of changes into few writes; the first reconcile is never delayed. ``subjects`` holds
    the kinds of its keys, if it ignores keys without an object. It is skipped while the cluster has no objects of these
    kinds. ``warm_caches`` runs in steps before each round, for a ``decide`` that is too slow with cold caches.
    ``after_denial`` returns the status update that reports a denied plan. It replaces that of the plan's fallback.
    """

    name: str
    affected: Callable[[Change, View], Iterable[Key]]
    all_keys: Callable[[View], Iterable[Key]]
    decide: Callable[[View, Key, Moment], Plan]
    kinds: frozenset[str] | None = None
    pause_seconds: float = 0.0
    burst: int = 0  # the pauses that a quiet key may skip, so that the steps of one pod's start do not each wait
    subjects: tuple[str, ...] = ()
    warm_caches: WarmUp | None = None
    after_denial: Callable[[View, Key, Moment, Denial], Plan] | None = None
