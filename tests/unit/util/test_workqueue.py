"""Tests that a request made while work is in progress is still pending when that work finishes."""

from __future__ import annotations

import random

import pytest

from orchestr8.util.workqueue import Generation, WorkQueue
from tests.support.seeds import seeds


def test_request_during_work_is_pending_afterwards() -> None:
    generation = Generation()
    assert generation.is_pending
    started = generation
    assert not generation.done(started).is_pending
    assert generation.next().done(started).is_pending
    newer = generation.next()
    assert not newer.done(newer).done(started).is_pending, "older work that ends later undoes nothing"


@pytest.mark.parametrize("seed", seeds(50))
def test_queue_converges_on_the_latest_desired_values(seed: int) -> None:
    """Process batches that take any time and sometimes fail, while the desired values keep changing."""
    rng, queue = random.Random(seed), WorkQueue[str]()
    wanted: dict[str, int] = {}
    made: dict[str, int] = {}
    under_way: list[tuple[dict[str, int], dict[str, int]]] = []
    for step in range(200):
        match rng.choice(("change", "begin", "end")):
            case "change":
                key = rng.choice("abc")
                wanted[key] = step
                queue.add(key)
            case "begin" if not under_way:
                started = dict(queue.get(2))
                under_way.append((started, {key: wanted[key] for key in started}))
            case "end" if under_way:
                started, values = under_way.pop()
                if rng.random() < 0.7:
                    made |= values
                    queue.done(started)
    while queue:
        started = dict(queue.get(2))
        made |= {key: wanted[key] for key in started}
        queue.done(started)
    assert made == wanted
