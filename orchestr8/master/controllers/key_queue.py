"""Work queue for the keys of one controller.

A key is due now, due at a given time, or cooling down after a reconcile. Changes during the cooldown are coalesced into
one reconcile. A key can also be held back, which postpones whatever makes it due. The queue is bounded by the number of
keys. Pure: time is an argument, in monotonic seconds.
"""

from __future__ import annotations

import math
from collections import OrderedDict
from heapq import heapify, heappop, heappush
from itertools import count

from orchestr8.store.command import Key

_COMPACT_ABOVE = 64


class KeyQueue:
    """Queue of keys to reconcile. ``pause_seconds`` is the cooldown after each reconcile of a key.

    A key that has been quiet may skip up to ``burst`` cooldowns, so its average rate stays the same.
    """

    def __init__(self, pause_seconds: float, burst: int = 0) -> None:
        self._pause_seconds, self._burst = pause_seconds, burst
        self._rested_at: OrderedDict[Key, float] = OrderedDict()  # when a key has its whole burst again
        self._due: OrderedDict[Key, None] = OrderedDict()  # emptying a dict from the front takes quadratic time
        self._at: dict[Key, float] = {}
        self._cooling_down: dict[Key, bool] = {}  # True if the key changed during its cooldown
        self._held_until: dict[Key, float] = {}
        self._heap: list[tuple[float, int, Key]] = []
        self._order = count()

    def add(self, key: Key) -> None:
        """Queue a changed key. It becomes due once its cooldown is over."""
        if key in self._cooling_down:
            self._cooling_down[key] = True
        elif key in self._held_until and self._at.get(key) == self._held_until[key]:
            return  # already queued for the end of its hold
        else:
            self._due[key] = None

    def add_at(self, key: Key, at: float) -> None:
        """Requeue a key at ``at`` even if nothing changes, replacing any previously scheduled time."""
        self._at[key] = at
        self._push(at, key)

    def done(self, key: Key, now: float) -> None:
        """Start the cooldown of a key that was just reconciled, and cancel its scheduled requeue."""
        self._at.pop(key, None)
        if self._pause_seconds and not self._spend_burst(key, now):
            self._cooling_down[key] = False
            self._push(now + self._pause_seconds, key)

    def _spend_burst(self, key: Key, now: float) -> bool:
        """Return whether the key may skip this cooldown."""
        while self._rested_at and next(iter(self._rested_at.values())) <= now:
            self._rested_at.popitem(last=False)
        rested_at = max(self._rested_at.pop(key, now), now) + self._pause_seconds
        limit = now + self._burst * self._pause_seconds
        self._rested_at[key] = min(rested_at, limit + self._pause_seconds)
        return rested_at <= limit

    def hold(self, key: Key, now: float, seconds: float) -> None:
        """Postpone any reconcile of a key until ``seconds`` have passed. This does not queue the key."""
        self._held_until = {each: until for each, until in self._held_until.items() if until > now}
        self._held_until[key] = now + seconds

    def next_due(self) -> float:
        """Return the monotonic time at which the next key is due: -inf for now, inf for never."""
        if self._due:
            return -math.inf
        return self._heap[0][0] if self._heap else math.inf

    def pop(self, now: float) -> Key | None:
        """Remove and return the next due key, or None."""
        self._advance(now)
        while (key := next(iter(self._due), None)) is not None:
            del self._due[key]
            if (until := self._held_until.get(key, now)) <= now:
                return key
            if self._at.get(key) != until:
                self.add_at(key, until)
        return None

    def _push(self, at: float, key: Key) -> None:
        """Add an entry to the heap.

        Stale entries remain until they expire, or until they are the majority and the heap is compacted.
        """
        heappush(self._heap, (at, next(self._order), key))
        if len(self._heap) > 2 * (len(self._at) + len(self._cooling_down)) + _COMPACT_ABOVE:
            self._heap = [
                entry for entry in self._heap if entry[2] in self._cooling_down or self._at.get(entry[2]) == entry[0]
            ]
            heapify(self._heap)

    def _advance(self, now: float) -> None:
        while self._heap and self._heap[0][0] <= now:
            _, _, key = heappop(self._heap)
            if self._cooling_down.pop(key, False):
                self._due[key] = None
            at = self._at.get(key)
            if at is not None and at <= now:
                del self._at[key]
                self._due[key] = None
