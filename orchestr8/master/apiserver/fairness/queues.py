"""Decide which request runs next on this master. Pure: the caller drives the requests.

Requests run in the same thread as heartbeats, leadership and watches. Suppose that one user sends ten thousand list
requests while another reads one pod. Without queuing, the second user and every heartbeat would wait for all the lists.

Each request therefore runs in steps, from one wait to the next, and all requests share a budget of about
HTTP_ROUND_SECONDS per round of trio's event loop. No request waits while there is budget left, and system requests
never wait. Other requests are queued. The next step goes to the priority level that has used the least time relative to
its weight, and within that level to the user who has used the least. Each user's requests run in arrival order, with
started requests ahead of new ones. Only new requests can be rejected.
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
_MIN_STEP_SECONDS = 20e-6  # minimum charge, so that no step is free
_FIRST_ESTIMATE_SECONDS = 1e-3  # estimated cost of a step until one has been measured
_MAX_QUEUES = 256
_AVERAGED_STEPS = 8  # approximate window of the moving average


class PriorityLevel(StrEnum):
    """Built-in priority levels. Each has a queue and a share of the CPU time."""

    SYSTEM = "system"  # nodes and masters; never queued
    CONTROLLERS = "controllers"  # service accounts
    USERS = "users"
    BULK = "bulk"  # long lists, backups


_WEIGHTS: dict[object, int] = {
    PriorityLevel.SYSTEM: 4,
    PriorityLevel.CONTROLLERS: 4,
    PriorityLevel.USERS: 4,
    PriorityLevel.BULK: 1,
}  # relative shares when all levels are busy


class ConfiguredLevel(msgspec.Struct, frozen=True):
    """Level defined by a PriorityLevelConfiguration. ``queue_length`` limits the queued new requests per flow."""

    name: str
    weight: float
    queue_length: int


_Level = PriorityLevel | ConfiguredLevel


class RequestFlow(msgspec.Struct, frozen=True):
    """Key of a request's queue: the priority level, then the ``distinguisher`` or, if that is empty, the user."""

    level: _Level
    user: str
    distinguisher: str = ""


@dataclass(slots=True, eq=False)
class QueuedRequest:
    """A request that runs in steps.

    ``expected_seconds`` is the estimated cost of its next step, from dispatch until the step has run, and 0 otherwise.
    ``task`` is the task to wake.
    """

    flow: RequestFlow
    expected_seconds: float = 0.0
    task: Any = None


class _Shares(Generic[K]):
    """Time used by each of several competitors.

    An idle competitor does not accumulate credit: it re-enters at the current level.
    """

    def __init__(self) -> None:
        self._used_seconds: dict[K, float] = {}
        self._level = 0.0

    def enter(self, key: K) -> None:
        self._used_seconds[key] = max(self._used_seconds.get(key, 0.0), self._level)

    def least(self, candidates: Collection[K]) -> K:
        """Return the candidate that has used the least time. ``enter`` must have been called for all of them."""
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
    """Queued requests of one user at one priority level."""

    started: deque[QueuedRequest] = field(default_factory=deque)
    new: deque[QueuedRequest] = field(default_factory=deque)


@dataclass(slots=True)
class _Queue:
    """Queued requests of one priority level. ``average_seconds`` is the estimated cost of one step."""

    users: dict[str, _Requests] = field(default_factory=dict)
    shares: _Shares[str] = field(default_factory=_Shares)
    average_seconds: float = _FIRST_ESTIMATE_SECONDS


class FairQueues:
    """The queues of one master. ``round_`` is the iteration number of trio's event loop."""

    def __init__(self) -> None:
        self._in_flight: dict[str, int] = {}
        self._queues: dict[_Level, _Queue] = {level: _Queue() for level in PriorityLevel}
        self._shares: _Shares[_Level] = _Shares()
        self._waiting = 0  # requests in all queues
        self._round = 0
        self._computed_seconds = 0.0  # in this round
        self._dispatched = 0  # requests that will run a step in this round or the next
        self._dispatched_seconds = 0.0  # estimated cost of those steps

    @property
    def has_waiting(self) -> bool:
        return bool(self._waiting)

    def arrive(self, user: str) -> None:
        """Count a request as in flight until ``leave`` is called. Raises TooManyRequests.

        A request over the user's limit is rejected rather than queued, because the user's other requests may be waiting
        for it, as when a webhook calls back into this master.
        """
        in_flight = self._in_flight.get(user, 0)
        if in_flight >= limits.HTTP_REQUESTS_PER_USER:
            raise _too_many(user, f"{limits.HTTP_REQUESTS_PER_USER} requests in progress")
        self._in_flight[user] = in_flight + 1

    def leave(self, user: str) -> None:
        if in_flight := self._in_flight.pop(user) - 1:
            self._in_flight[user] = in_flight

    def may_run(self, request: QueuedRequest, round_: int) -> bool:
        """Return whether the request may run a step now. If not, a dispatched request retries in the next round."""
        if round_ != self._round:
            self._round, self._computed_seconds = round_, 0.0
        if request.flow.level is PriorityLevel.SYSTEM:
            return True
        if request.expected_seconds:
            return self._computed_seconds < limits.HTTP_ROUND_SECONDS
        return not self._waiting and self._computed_seconds + self._dispatched_seconds < limits.HTTP_ROUND_SECONDS

    def enqueue(self, request: QueuedRequest, *, new: bool) -> None:
        """Queue a request. Raises TooManyRequests if it is new and the user's queue is full."""
        level, user = request.flow.level, request.flow.distinguisher or request.flow.user
        queue = self._queues.get(level) or self._add_queue(level)
        limit = level.queue_length if isinstance(level, ConfiguredLevel) else limits.HTTP_QUEUE_PER_USER
        if new and (len(queue.users[user].new) if user in queue.users else 0) >= limit:
            raise _too_many(request.flow.user, f"{limit} requests waiting")
        if not queue.users:
            self._shares.enter(level)
        if user not in queue.users:
            queue.users[user] = _Requests()
            queue.shares.enter(user)
        requests = queue.users[user]
        (requests.new if new else requests.started).append(request)
        self._waiting += 1

    def withdraw(self, request: QueuedRequest) -> None:
        """Remove a new request that has stopped waiting."""
        flow = request.flow
        self._queues[flow.level].users[flow.distinguisher or flow.user].new.remove(request)
        self._waiting -= 1
        self._remove_if_empty(request.flow)

    def dispatch(self) -> list[QueuedRequest]:
        """Return further requests that may run a step in the next round, besides those already dispatched."""
        dispatched = []
        while self._waiting:
            queue = self._queues[self._shares.least(self._waiting_levels())]
            if self._dispatched and self._dispatched_seconds + queue.average_seconds > limits.HTTP_ROUND_SECONDS:
                break
            user = queue.shares.least(queue.users)
            requests = queue.users[user]
            request = (requests.started or requests.new).popleft()
            self._waiting -= 1
            request.expected_seconds = queue.average_seconds
            self.charge(request.flow, request.expected_seconds)
            self._remove_if_empty(request.flow)
            self._dispatched += 1
            self._dispatched_seconds += request.expected_seconds
            dispatched.append(request)
        return dispatched

    def finish_step(self, request: QueuedRequest, seconds: float) -> None:
        """Charge a request for a step that ended in a wait or a response."""
        seconds = max(seconds, _MIN_STEP_SECONDS)
        self._computed_seconds += seconds
        self.charge(request.flow, seconds - request.expected_seconds)
        queue = self._queues[request.flow.level]  # charge() has created it if necessary
        queue.average_seconds += (seconds - queue.average_seconds) / _AVERAGED_STEPS
        if request.expected_seconds:
            self._dispatched -= 1
            self._dispatched_seconds = self._dispatched_seconds - request.expected_seconds if self._dispatched else 0.0
            request.expected_seconds = 0.0

    def charge(self, flow: RequestFlow, seconds: float) -> None:
        """Charge a user and its priority level for CPU time, including time spent in worker threads."""
        level = flow.level
        (self._queues.get(level) or self._add_queue(level)).shares.charge(flow.distinguisher or flow.user, seconds)
        self._shares.charge(level, seconds / (level.weight if type(level) is ConfiguredLevel else _WEIGHTS[level]))

    def _add_queue(self, level: _Level) -> _Queue:
        """Add a queue for a level. Every configuration change creates a new level, so empty queues are pruned."""
        if len(self._queues) >= _MAX_QUEUES:
            for empty in [each for each, queue in self._queues.items() if not queue.users]:
                del self._queues[empty]
                self._shares.forget(empty)
        return self._queues.setdefault(level, _Queue())

    def _waiting_levels(self) -> list[_Level]:
        return [level for level, queue in self._queues.items() if queue.users]

    def _remove_if_empty(self, flow: RequestFlow) -> None:
        queue, user = self._queues[flow.level], flow.distinguisher or flow.user
        requests = queue.users[user]
        if not requests.started and not requests.new:
            del queue.users[user]
        if not queue.users:
            queue.shares = _Shares()  # the shares only matter while requests are waiting


def _too_many(user: str, reason: str) -> TooManyRequests:
    return TooManyRequests(f"{user} has {reason} on this master: try again")
