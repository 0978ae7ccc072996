"""Watches on the replicated state, which deliver changes in order from a given revision.

A watcher is only a position in the state's shared history. Nothing is queued per watcher, so ten thousand watchers cost
ten thousand integers. A watcher that falls behind the history, or whose state was replaced by a leader's snapshot, gets
Expired and must list again.

A watcher with a topic is woken only by changes that may match it: with a thousand watchers of one object each, a change
wakes one of them. Watchers without a topic, such as the controllers and the scheduler, would run after every write.
Their wakeups are therefore rate-limited under sustained load, and they receive changes in batches.
"""

from __future__ import annotations

import heapq
import math
from collections.abc import Callable
from itertools import count

import trio

from orchestr8 import limits
from orchestr8.errors import Expired
from orchestr8.store.command import Key
from orchestr8.store.state import State
from orchestr8.store.view import Change

_WAKE_BURST = 16  # burst size, enough for all the steps from a new Deployment to its running pods
_WAKE_SECONDS = 0.01  # after the burst, a watcher without a topic is woken once per interval


class Signal:
    """Wakes all tasks that are currently waiting. Like a condition variable, it requires a check in a loop."""

    def __init__(self) -> None:
        self._lot = trio.lowlevel.ParkingLot()

    async def wait(self) -> None:
        await self._lot.park()

    def fire(self) -> None:
        if self._lot:
            self._lot.unpark_all()


class IndexWaiters:
    """Tasks that wait for an increasing index. Each is woken once, when the index reaches its target."""

    def __init__(self, reached: int) -> None:
        self.reached = reached
        self._order = count()
        self._waiting: list[tuple[int, int, Callable[[], None]]] = []

    def __bool__(self) -> bool:
        """Return whether any task is waiting."""
        return bool(self._waiting)

    async def wait(self, number: int) -> None:
        if self.reached >= number:
            return
        event = trio.Event()
        self.call_at(number, event.set)
        await event.wait()

    def call_at(self, number: int, wake: Callable[[], None]) -> None:
        """Call ``wake`` when the index reaches ``number``, which must still be in the future."""
        heapq.heappush(self._waiting, (number, next(self._order), wake))

    def advance(self, number: int) -> None:
        self.reached = number
        while self._waiting and self._waiting[0][0] <= number:
            heapq.heappop(self._waiting)[2]()


class _TopicEvent:
    """A one-shot event for the watchers of a topic. ``before`` is the revision before the triggering change."""

    def __init__(self) -> None:
        self.fired = trio.Event()
        self.before = 0

    def fire(self, before: int) -> None:
        self.before = before
        self.fired.set()


class TopicWaiters:
    """One event for each watched topic. A topic is a key, a kind and namespace, or only a kind.

    The topic of a custom kind includes the definitions of its group, because a watch ends when its kind is redefined.

    ``notify`` must be called immediately after each advance of the state, so that a watcher that starts waiting cannot
    miss a change.
    """

    def __init__(self, state: Callable[[], State]) -> None:
        self._state = state
        self._checked_revision = state().revision
        self._events: dict[Key, _TopicEvent] = {}

    def subscribe(self, topic: Key) -> _TopicEvent:
        """Return the event that the next change of the topic sets. Always call ``unsubscribe`` with it afterwards."""
        return self._events.setdefault(topic, _TopicEvent())

    def unsubscribe(self, topic: Key, subscription: _TopicEvent) -> int:
        """Return the revision up to which no change matched the topic."""
        if subscription.fired.is_set():
            return subscription.before
        if self._events.get(topic) is subscription and not subscription.fired.statistics().tasks_waiting:
            del self._events[topic]  # another watcher that was cancelled at the same time may have deleted it
        return self._checked_revision

    def notify(self) -> None:
        state = self._state()
        since, self._checked_revision = self._checked_revision, state.revision
        if not self._events:
            return
        try:
            changes = state.since(since)
        except Expired:  # a snapshot replaced the state; wake every watcher so that it gets Expired itself
            for subscription in self._events.values():
                subscription.fire(since)
            self._events.clear()
            return
        for change in changes:
            kind, namespace, _ = change.key
            for topic in (change.key, Key(kind, namespace, ""), Key(kind, "", "")):
                if topic in self._events:
                    self._events.pop(topic).fire(change.revision - 1)
            if kind == "CustomResourceDefinition":
                group = change.key.name.partition(".")[2]
                for topic in [each for each in self._events if each.kind.partition(".")[2] == group]:
                    self._events.pop(topic).fire(change.revision - 1)


class StoreWatch:
    """Iterator over batches of 1 to limits.WATCH_BUFFER_CHANGES changes, which may include other topics.

    Every change up to ``revision`` was either returned or does not match the topic. Iteration raises Expired.
    """

    def __init__(
        self, since_revision: int, state: Callable[[], State], advanced: Signal, topics: TopicWaiters, topic: Key | None
    ) -> None:
        self.revision = since_revision
        self._state = state
        self._advanced = advanced
        self._topics = topics
        self._topic = topic
        self._next_wake_at = -math.inf
        self._is_behind = False

    def __aiter__(self) -> StoreWatch:
        return self

    async def __anext__(self) -> list[Change]:
        if self._is_behind:  # otherwise a reader would work through its whole backlog without yielding
            await trio.lowlevel.checkpoint()
        while (newest := self._state().revision) <= self.revision:
            # The watcher's revision may come from another master, in which case the local state must catch up first.
            if self._topic is None:
                await self._wait_for_any()
            elif newest < self.revision:
                await self._advanced.wait()
            else:
                await self._wait_for_topic(self._topic)
        # Fetch only one batch: changes that a slow reader holds stay in memory after the history has dropped them.
        batch = _first_batch(self._state().since(self.revision, limits.WATCH_BUFFER_CHANGES))
        self.revision = batch[-1].revision
        self._is_behind = self.revision < newest
        return batch

    async def _wait_for_any(self) -> None:
        if trio.current_time() < self._next_wake_at:
            await trio.sleep_until(self._next_wake_at)
        if self._state().revision <= self.revision:
            await self._advanced.wait()
        earliest = trio.current_time() - (_WAKE_BURST - 1) * _WAKE_SECONDS
        self._next_wake_at = max(self._next_wake_at, earliest) + _WAKE_SECONDS

    async def _wait_for_topic(self, topic: Key) -> None:
        subscription = self._topics.subscribe(topic)
        try:
            await subscription.fired.wait()
        finally:
            self.revision = max(self.revision, self._topics.unsubscribe(topic, subscription))


def _first_batch(changes: list[Change]) -> list[Change]:
    """Return the first changes, up to the weight of one transaction."""
    weight = 0
    for position, change in enumerate(changes):
        stored = change.after or change.before
        weight += stored.weight if stored is not None else 0
        if position and weight > limits.TXN_BYTES:
            return changes[:position]
    return changes
