"""Sample request flows and a driver for the fair queues."""

from __future__ import annotations

from collections import defaultdict

from orchestr8.master.apiserver.fairness.queues import FairQueues, PriorityLevel, QueuedRequest, RequestFlow

ALICE, BOB = RequestFlow(PriorityLevel.USERS, "alice"), RequestFlow(PriorityLevel.USERS, "bob")


def served(
    lanes: FairQueues, costs: dict[RequestFlow, float], rounds: int, until: QueuedRequest | None = None
) -> dict[RequestFlow, float]:
    """Return the seconds of service that each flow got in ``rounds`` rounds.

    Each request is enqueued again as soon as its step finishes. No request is left dispatched at the end.
    """
    had: dict[RequestFlow, float] = defaultdict(float)
    due = lanes.dispatch()
    while due:
        called: list[QueuedRequest] = []
        rounds -= 1
        for turn in due:
            lanes.finish_step(turn, costs[turn.flow])
            had[turn.flow] += costs[turn.flow]
            lanes.enqueue(turn, new=False)
            if turn is until:
                rounds = 0
            if rounds > 0:
                called += lanes.dispatch()
        due = called
    return had
