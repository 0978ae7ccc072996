"""Decide whose request may compute next on this master. Pure: the caller drives the requests.

Requests compute in the one thread that also handles heartbeats, leadership and watches. Example: one user sends ten
thousand requests for lists while another reads one pod. Without a queue, the second user and every heartbeat would wait
for all the lists.

Therefore each request computes in steps, from one wait to the next, and all requests together get about
HTTP_ROUND_SECONDS in each round of trio's loop. While there is time left, nobody waits, and the system's own requests
never do. Otherwise the requests are queued: the next step goes to the priority level that has had least time for its
weight, and there to the user that has had least. A user's requests run in the order in which they came, those that have
begun before new ones. Only new requests can be refused.
"""

from __future__ import annotations

from collections import deque
from collections.abc import Collection
from dataclasses import dataclass, field
from enum import StrEnum
from typing import Any, Generic, TypeVar

import msgspec

from orchestr8 import limits
from orchestr8.errors import TooManyRequests

K = TypeVar("K")
_MIN_STEP_SECONDS = 20e-6  # the least that a step is charged, so that no step is free
_FIRST_ESTIMATE_SECONDS = 1e-3  # the estimate for a step before any has been measured
_QUEUES_KEPT = 256
_AVERAGED_STEPS = 8  # the estimate follows the average of about so many steps


class PriorityLevel(StrEnum):
    """Name the priority levels; each has a queue and a share of the time."""

    SYSTEM = "system"  # nodes and masters: never wait
    CONTROLLERS = "controllers"  # programs in pods
    USERS = "users"
    BULK = "bulk"  # long lists, backups


_WEIGHTS: dict[object, int] = {
    PriorityLevel.SYSTEM: 4,
    PriorityLevel.CONTROLLERS: 4,
    PriorityLevel.USERS: 4,
    PriorityLevel.BULK: 1,
}  # their shares when every level wants more time than there is


class ConfiguredLevel(msgspec.Struct, frozen=True):
    """Describe the level of a PriorityLevelConfiguration. ``queue_length``: new requests of a flow that may wait."""

    name: str
    weight: float
    queue_length: int


_Level = PriorityLevel | ConfiguredLevel


class RequestFlow(msgspec.Struct, frozen=True):
    """Say in which queue a request waits: by priority level, then by the ``distinguisher`` or else the user."""

    level: _Level
    user: str
    distinguisher: str = ""


@dataclass(slots=True, eq=False)
class QueuedRequest:
    """Hold one request that computes in steps.

    ``expected_seconds`` is the estimated cost of its next step, from its dispatch until it has run,
    else 0. ``task`` is the task to wake up.
    """

    flow: RequestFlow
    expected_seconds: float = 0.0
    task: Any = None


class _Shares(Generic[K]):
    """Track how much time each of several competitors has had.

    A competitor that wanted nothing for a while gets no credit for that: it starts at the current level.
    """

    def __init__(self) -> None:
        self._used_seconds: dict[K, float] = {}
        self._level = 0.0

    def enter(self, key: K) -> None:
        self._used_seconds[key] = max(self._used_seconds.get(key, 0.0), self._level)

    def least(self, candidates: Collection[K]) -> K:
        """Return the candidate that has had least; all of them must have entered."""
        chosen = min(candidates, key=self._used_seconds.__getitem__)
        self._level = self._used_seconds[chosen]
        return chosen

    def forget(self, key: K) -> None:
        self._used_seconds.pop(key, None)

    def charge(self, key: K, amount: float) -> None:
        if key in self._used_seconds:
            self._used_seconds[key] += amount


@dataclass(slots=True)
class _Requests:
    """Hold the waiting requests of one user at one priority level."""

    begun: deque[QueuedRequest] = field(default_factory=deque)
    new: deque[QueuedRequest] = field(default_factory=deque)


@dataclass(slots=True)
class _Queue:
    """Hold everything that waits at one priority level. ``usual_seconds`` estimates the cost of one step."""

    users: dict[str, _Requests] = field(default_factory=dict)
    shares: _Shares[str] = field(default_factory=_Shares)
    usual_seconds: float = _FIRST_ESTIMATE_SECONDS


class FairQueues:
    """Hold the queues of one master. ``round_`` numbers the rounds of trio's loop."""

    def __init__(self) -> None:
        self._under_way: dict[str, int] = {}
        self._queues: dict[_Level, _Queue] = {level: _Queue() for level in PriorityLevel}
        self._shares: _Shares[_Level] = _Shares()
        self._waiting = 0  # requests in all queues
        self._round = 0
        self._computed_seconds = 0.0  # in this round
        self._dispatched = 0  # requests that will run a step in the next round, or still in this one
        self._dispatched_seconds = 0.0  # the estimated cost of their steps

    @property
    def has_waiting(self) -> bool:
        return bool(self._waiting)

    def arrive(self, user: str) -> None:
        """Count a request until ``leave`` is called for it. Raises TooManyRequests.

        A user over the limit is refused at once: its other requests may be waiting for the refused one, as when a
        webhook sends requests to this master.
        """
        under_way = self._under_way.get(user, 0)
        if under_way >= limits.HTTP_REQUESTS_PER_USER:
            raise _too_many(user, f"{limits.HTTP_REQUESTS_PER_USER} requests under way")
        self._under_way[user] = under_way + 1

    def leave(self, user: str) -> None:
        if under_way := self._under_way.pop(user) - 1:
            self._under_way[user] = under_way

    def may_run(self, request: QueuedRequest, round_: int) -> bool:
        """Return whether the request may run a step now. If not, one that was dispatched asks again next round."""
        if round_ != self._round:
            self._round, self._computed_seconds = round_, 0.0
        if request.flow.level is PriorityLevel.SYSTEM:
            return True
        if request.expected_seconds:
            return self._computed_seconds < limits.HTTP_ROUND_SECONDS
        return not self._waiting and self._computed_seconds + self._dispatched_seconds < limits.HTTP_ROUND_SECONDS

    def enqueue(self, request: QueuedRequest, *, new: bool) -> None:
        """Queue a request. Raises TooManyRequests for a new one when too many of its user's wait."""
        level, user = request.flow.level, request.flow.distinguisher or request.flow.user
        queue = self._queues.get(level) or self._add_queue(level)
        most = level.queue_length if isinstance(level, ConfiguredLevel) else limits.HTTP_QUEUE_PER_USER
        if new and (len(queue.users[user].new) if user in queue.users else 0) >= most:
            raise _too_many(request.flow.user, f"{most} requests waiting")
        if not queue.users:
            self._shares.enter(level)
        if user not in queue.users:
            queue.users[user] = _Requests()
            queue.shares.enter(user)
        requests = queue.users[user]
        (requests.new if new else requests.begun).append(request)
        self._waiting += 1

    def withdraw(self, request: QueuedRequest) -> None:
        """Remove a new request that waits no longer."""
        flow = request.flow
        self._queues[flow.level].users[flow.distinguisher or flow.user].new.remove(request)
        self._waiting -= 1
        self._remove_if_empty(request.flow)

    def dispatch(self) -> list[QueuedRequest]:
        """Return the requests that may run a step in the next round, in addition to those dispatched before."""
        dispatched = []
        while self._waiting:
            queue = self._queues[self._shares.least(self._waiting_levels())]
            if self._dispatched and self._dispatched_seconds + queue.usual_seconds > limits.HTTP_ROUND_SECONDS:
                break
            user = queue.shares.least(queue.users)
            requests = queue.users[user]
            request = (requests.begun or requests.new).popleft()
            self._waiting -= 1
            request.expected_seconds = queue.usual_seconds
            self.charge(request.flow, request.expected_seconds)
            self._remove_if_empty(request.flow)
            self._dispatched += 1
            self._dispatched_seconds += request.expected_seconds
            dispatched.append(request)
        return dispatched

    def finish_step(self, request: QueuedRequest, seconds: float) -> None:
        """Charge a request for a step that has ended, because it waits for something else or is answered."""
        seconds = max(seconds, _MIN_STEP_SECONDS)
        self._computed_seconds += seconds
        self.charge(request.flow, seconds - request.expected_seconds)
        queue = self._queues[request.flow.level]  # charge has made sure of it
        queue.usual_seconds += (seconds - queue.usual_seconds) / _AVERAGED_STEPS
        if request.expected_seconds:
            self._dispatched -= 1
            self._dispatched_seconds = self._dispatched_seconds - request.expected_seconds if self._dispatched else 0.0
            request.expected_seconds = 0.0

    def charge(self, flow: RequestFlow, seconds: float) -> None:
        """Charge a user and its priority level for time, wherever it was computed."""
        level = flow.level
        (self._queues.get(level) or self._add_queue(level)).shares.charge(flow.distinguisher or flow.user, seconds)
        self._shares.charge(level, seconds / (level.weight if type(level) is ConfiguredLevel else _WEIGHTS[level]))

    def _add_queue(self, level: _Level) -> _Queue:
        """Add the queue of a level. Every change of a configuration makes a new one, so empty ones go in time."""
        if len(self._queues) >= _QUEUES_KEPT:
            for empty in [each for each, queue in self._queues.items() if not queue.users]:
                del self._queues[empty]
                self._shares.forget(empty)
        return self._queues.setdefault(level, _Queue())

    def _waiting_levels(self) -> list[_Level]:
        return [level for level, queue in self._queues.items() if queue.users]

    def _remove_if_empty(self, flow: RequestFlow) -> None:
        queue, user = self._queues[flow.level], flow.distinguisher or flow.user
        requests = queue.users[user]
        if not requests.begun and not requests.new:
            del queue.users[user]
        if not queue.users:
            queue.shares = _Shares()  # nobody is waiting whom the shares could concern


def _too_many(user: str, reason: str) -> TooManyRequests:
    return TooManyRequests(f"{user} has {reason} at this master: try again")
