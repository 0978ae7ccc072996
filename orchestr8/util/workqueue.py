"""A queue for work that may be requested again while it is in progress. Pure.

A simple "done" flag would lose any request that arrived after the work started. Each request therefore has a number,
like the ``generation`` of a Kubernetes object. Finished work reports the number that it started with, and only the
requests up to that number count as done.
"""

from __future__ import annotations

from collections.abc import Hashable, Mapping
from itertools import islice
from typing import Generic, TypeVar

import msgspec

K = TypeVar("K", bound=Hashable)


class Generation(msgspec.Struct, frozen=True):
    """Request counter for one unit of work. ``current`` is the latest request, ``observed`` the latest completed."""

    current: int = 1
    observed: int = 0

    @property
    def is_pending(self) -> bool:
        return self.observed < self.current

    def next(self) -> Generation:
        """Return the generation after one more request."""
        return Generation(self.current + 1, self.observed)

    def done(self, began: Generation) -> Generation:
        """Return the generation after the work that started at ``began`` has finished."""
        return Generation(self.current, max(self.observed, began.current))


class WorkQueue(Generic[K]):
    """The keys with pending work, longest waiting first."""

    def __init__(self) -> None:
        self._generations: dict[K, int] = {}
        self._count = 0

    def __len__(self) -> int:
        return len(self._generations)

    def add(self, key: K) -> None:
        self._count += 1
        self._generations.pop(key, None)
        self._generations[key] = self._count

    def forget(self, key: K) -> None:
        self._generations.pop(key, None)

    def get(self, most: int) -> Mapping[K, int]:
        """Return the next keys with the numbers to pass to ``done``. Work that fails simply stays pending."""
        return dict(islice(self._generations.items(), most))

    def done(self, began: Mapping[K, int]) -> None:
        for key, number in began.items():
            if self._generations.get(key) == number:
                del self._generations[key]
