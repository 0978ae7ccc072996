"""Bring the cluster to what its objects ask for: one controller for each question about it.

A controller is three pure functions. ``decide`` reads the whole state that matters for one key and returns a Plan; it
has no memory, so a change that was missed costs time, never correctness. ``affected`` turns a change into keys, and
``all_keys`` lists all of them for the first and the periodic full pass. registry.py lists the controllers; loop.py does
what their plans say.
"""

from __future__ import annotations

from collections.abc import Callable, Iterable
from datetime import datetime

import msgspec

from orchestr8.store.command import Key
from orchestr8.store.plan import Plan
from orchestr8.store.view import Change, View


class Moment(msgspec.Struct, frozen=True):
    """Holds the time of one decision.

    ``wall``: aware UTC, for timestamps in objects. ``monotonic_seconds``: for what must not follow a clock step.
    """

    wall: datetime
    monotonic_seconds: float


class Controller(msgspec.Struct, frozen=True):
    """Names the functions of one controller and the changes that it follows.

    ``kinds``: whose changes it follows, None for all. ``pause_seconds``: between two looks at one key, so that a burst
    of changes is answered by few writes; the first look is never delayed. ``subjects``: the kinds of its keys, if it
    does nothing about a key without an object; in a cluster that has none of them, no change concerns it.
    """

    name: str
    affected: Callable[[Change, View], Iterable[Key]]
    all_keys: Callable[[View], Iterable[Key]]
    decide: Callable[[View, Key, Moment], Plan]
    kinds: frozenset[str] | None = None
    pause_seconds: float = 0.0
    subjects: tuple[str, ...] = ()
