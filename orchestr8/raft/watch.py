"""Wait for changes of the replicated state, and deliver them in order from a revision on.

Every watcher is a position in the state's one history. Nothing is queued per watcher, so ten thousand watchers cost ten
thousand numbers. A watcher that falls behind the history, or whose state was replaced by a leader's snapshot, gets
Expired and lists again. A watcher that names a topic is woken only by changes that may concern it: with a thousand
watchers of one object each, a change wakes one. Those without a topic, such as controllers and scheduler, would run
after every write: when writes go on and on, they are woken only now and then, for all that has gathered.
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

_WAKES_AT_ONCE = 16  # enough for all the steps from a new Deployment to its running pods
_WAKE_SECONDS = 0.01  # after those, a watcher without a topic earns another wake-up in this time


class Signal:
    """Wake everybody who waits now with ``fire``. Check what you wait for before and after."""

    def __init__(self) -> None:
        self._lot = trio.lowlevel.ParkingLot()

    async def wait(self) -> None:
        await self._lot.park()

    def fire(self) -> None:
        if self._lot:
            self._lot.unpark_all()


class IndexWaiters:
    """Let tasks wait for a growing number; each is woken once, by the first number that reaches its own."""

    def __init__(self, reached: int) -> None:
        self.reached = reached
        self._order = count()
        self._waiting: list[tuple[int, int, Callable[[], None]]] = []

    def __bool__(self) -> bool:
        """Tell whether somebody waits."""
        return bool(self._waiting)

    async def wait(self, number: int) -> None:
        if self.reached >= number:
            return
        event = trio.Event()
        self.call_at(number, event.set)
        await event.wait()

    def call_at(self, number: int, wake: Callable[[], None]) -> None:
        """Call ``wake`` when ``number``, which has not been reached yet, is reached."""
        heapq.heappush(self._waiting, (number, next(self._order), wake))

    def advance(self, number: int) -> None:
        self.reached = number
        while self._waiting and self._waiting[0][0] <= number:
            heapq.heappop(self._waiting)[2]()


class _Bell:
    """Wake the watchers of one topic once. ``before`` is the revision before the change that did it."""

    def __init__(self) -> None:
        self.rung = trio.Event()
        self.before = 0

    def ring(self, before: int) -> None:
        self.before = before
        self.rung.set()


class TopicWaiters:
    """Keep a bell for each topic that somebody waits for: a key, or one without its name, or without its namespace too.

    ``notify`` follows each advance of the state at once, so that a watcher that begins to wait has missed nothing.
    """

    def __init__(self, state: Callable[[], State]) -> None:
        self._state = state
        self._checked_revision = state().revision
        self._bells: dict[Key, _Bell] = {}

    def subscribe(self, topic: Key) -> _Bell:
        """Return the bell that the next change of the topic rings; always call ``unsubscribe`` with it afterwards."""
        return self._bells.setdefault(topic, _Bell())

    def unsubscribe(self, topic: Key, bell: _Bell) -> int:
        """Return the revision up to which no change concerned the topic."""
        if bell.rung.is_set():
            return bell.before
        if self._bells.get(topic) is bell and not bell.rung.statistics().tasks_waiting:
            del self._bells[topic]  # unless another watcher that was cancelled in the same moment has done it
        return self._checked_revision

    def notify(self) -> None:
        state = self._state()
        since, self._checked_revision = self._checked_revision, state.revision
        if not self._bells:
            return
        try:
            changes = state.since(since)
        except Expired:  # a snapshot replaced the state: each watcher finds out for itself
            for bell in self._bells.values():
                bell.ring(since)
            self._bells.clear()
            return
        for change in changes:
            kind, namespace, _ = change.key
            for topic in (change.key, Key(kind, namespace, ""), Key(kind, "", "")):
                if topic in self._bells:
                    self._bells.pop(topic).ring(change.revision - 1)


class StoreWatch:
    """Iterate over lists of 1 to limits.WATCH_BUFFER_CHANGES changes, which may concern more than ``topic``.

    All changes up to ``revision`` were returned or do not concern the topic. Raise Expired.
    """

    def __init__(
        self, since_revision: int, state: Callable[[], State], advanced: Signal, topics: TopicWaiters, topic: Key | None
    ) -> None:
        self.revision = since_revision
        self._state = state
        self._advanced = advanced
        self._topics = topics
        self._topic = topic
        self._wake_earned_at = -math.inf

    def __aiter__(self) -> StoreWatch:
        return self

    async def __anext__(self) -> list[Change]:
        while (newest := self._state().revision) <= self.revision:
            # A state older than the watcher's revision, which came from another master, must first catch up.
            if self._topic is None:
                await self._wait_for_any()
            elif newest < self.revision:
                await self._advanced.wait()
            else:
                await self._wait_for_topic(self._topic)
        # Take only one batch: changes that a slow reader holds stay in memory after the history has dropped them.
        batch = self._state().since(self.revision, limits.WATCH_BUFFER_CHANGES)
        self.revision = batch[-1].revision
        return batch

    async def _wait_for_any(self) -> None:
        if trio.current_time() < self._wake_earned_at:
            await trio.sleep_until(self._wake_earned_at)
        if self._state().revision <= self.revision:
            await self._advanced.wait()
        earliest = trio.current_time() - (_WAKES_AT_ONCE - 1) * _WAKE_SECONDS
        self._wake_earned_at = max(self._wake_earned_at, earliest) + _WAKE_SECONDS

    async def _wait_for_topic(self, topic: Key) -> None:
        bell = self._topics.subscribe(topic)
        try:
            await bell.rung.wait()
        finally:
            self.revision = max(self.revision, self._topics.unsubscribe(topic, bell))
