"""Limit how many jobs run at once, and share the limits fairly between namespaces."""

from __future__ import annotations

import itertools
from collections import Counter
from collections.abc import AsyncIterator, Hashable
from contextlib import asynccontextmanager
from dataclasses import dataclass, field
from typing import NamedTuple

import trio


class TurnLimit(NamedTuple):
    """At most ``most`` turns may be held under this name."""

    name: Hashable
    most: int


@dataclass(eq=False)
class _Ticket:
    limits: tuple[TurnLimit, ...]
    share: tuple[TurnLimit, str]  # the limit for which namespaces compete, and the namespace
    granted: trio.Event = field(default_factory=trio.Event)


class Turns:
    def __init__(self) -> None:
        self._held = Counter[Hashable]()  # by limit, and by share
        self._waiting: list[_Ticket] = []
        self._last_turns: dict[Hashable, int] = {}
        self._numbers = itertools.count(1)

    @asynccontextmanager
    async def take(self, namespace: str, *limits: TurnLimit) -> AsyncIterator[None]:
        """Wait until every limit has room.

        A free turn goes to the namespace that holds the fewest under the first limit, and then to the one whose last
        turn is the oldest.
        """
        ticket = _Ticket(limits, (limits[0], namespace))
        self._waiting.append(ticket)
        try:
            if self._has_room(ticket):
                self._grant(ticket)
            await ticket.granted.wait()
            yield
        finally:
            if ticket.granted.is_set():
                self._held -= Counter((*limits, ticket.share))
                self._grant_free_turns()
            else:
                self._waiting.remove(ticket)

    def _grant_free_turns(self) -> None:
        def rank(ticket: _Ticket) -> tuple[int, int]:
            return self._held[ticket.share], self._last_turns.get(ticket.share, 0)

        while (best := min(filter(self._has_room, self._waiting), key=rank, default=None)) is not None:
            self._grant(best)
        active = {*self._held, *(each.share for each in self._waiting)}
        self._last_turns = {share: number for share, number in self._last_turns.items() if share in active}

    def _has_room(self, ticket: _Ticket) -> bool:
        return all(self._held[each] < each.most for each in ticket.limits)

    def _grant(self, ticket: _Ticket) -> None:
        self._waiting.remove(ticket)
        self._held.update((*ticket.limits, ticket.share))
        self._last_turns[ticket.share] = next(self._numbers)
        ticket.granted.set()
