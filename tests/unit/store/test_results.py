"""Tests of the remembered results of commands."""

from __future__ import annotations

import random

import msgspec
import pytest

from orchestr8 import limits
from orchestr8.store import snapshot
from orchestr8.store.command import Result
from orchestr8.store.results import RecentResults


@pytest.mark.parametrize("capacity", [1, 2, 7, 40])
def test_results_behave_like_a_dict_that_evicts_its_oldest_key(capacity, monkeypatch):
    monkeypatch.setattr(limits, "REQUEST_IDS_KEPT", capacity)
    results, expected, choices = RecentResults(), dict[str, Result](), random.Random(1)
    for revision in range(1_000):
        request_id = "é" * choices.randint(1, 3 * capacity)  # each is a prefix of the longer ones
        assert results.get(request_id) == expected.get(request_id)
        if request_id not in expected:
            expected[request_id] = Result(revision, "Conflict", "é" * choices.randrange(50))
            results.add(request_id, expected[request_id])
            expected = dict(list(expected.items())[-capacity:])
        assert list(results) == list(expected.items())


@pytest.mark.parametrize("count", [0, 1, 15, 16, 200, 401])
def test_snapshot_has_the_results_in_the_released_format(count):
    results, pairs = RecentResults(), [(f"r{number}", Result(number)) for number in range(count)]
    for pair in pairs:
        results.add(*pair)
    parts = results.split(200)
    results.add("later", Result(0))
    _, *chunks, _ = snapshot.write(snapshot.DumpHead(0, 0, "", ""), [], parts)
    assert chunks == [msgspec.msgpack.encode(("requests", pairs[at : at + 200])) for at in range(0, count, 200)]
