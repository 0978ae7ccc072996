"""Tests that packing the older changes saves memory and changes nothing for readers."""

from __future__ import annotations

import random
import tracemalloc

import msgspec
import pytest

from orchestr8 import limits
from orchestr8.errors import Expired
from orchestr8.store.command import Delete, Key, Put, Txn, encode_batch
from tests.support.raft.watch import remembering


def churn(state, count):
    """Create, update and delete objects at random, and yield each change."""
    choices = random.Random(1)
    for number in range(count):
        key = Key(choices.choice(["ConfigMap", "Event"]), "default", f"name-{choices.randrange(400)}")
        annotations = {"text": "x" * (40_000 if number % 900 == 0 else choices.randrange(1_000))}
        metadata = {"name": key.name, "namespace": key.namespace, "annotations": annotations}
        is_deleted = state.view().stored(*key) is not None and choices.random() < 0.2
        write = Delete(key) if is_deleted else Put(key, msgspec.json.encode({"kind": key.kind, "metadata": metadata}))
        (result,) = state.apply(encode_batch([Txn("", (), (write,), author=f"user-{number % 3}", unix_millis=number)]))
        assert not result.error
        yield from state.since(state.revision - 1)


def content(change):
    versions = [
        each and (each.key, each.revision, each.weight, each.json, each.obj) for each in (change.before, change.after)
    ]
    return change.revision, change.key, change.author, change.unix_millis, versions


def test_old_changes_are_read_back_exactly():
    state = remembering(3_000)
    expected = [content(each) for each in churn(state, 4_000)]
    assert [content(each) for each in state.since(1_000)] == expected[1_000:]
    for since in [*range(1_000, 1_030), *range(2_930, 2_960), 3_999, 4_000]:
        for at_most in (1, 130):
            assert [content(each) for each in state.since(since, at_most)] == expected[since:][:at_most]
    with pytest.raises(Expired):
        state.since(999)


def test_packed_changes_count_towards_the_size_limit(monkeypatch):
    monkeypatch.setattr(limits, "HISTORY_BYTES", limits.MIB)
    state = remembering(10_000)
    weights = [each.before.weight if each.before else 0 for each in churn(state, 5_000)]
    oldest = state.view().oldest_revision
    assert sum(weights[oldest:]) <= limits.MIB < sum(weights[oldest - 1 :])


def test_old_change_needs_little_memory():
    tracemalloc.start()
    try:
        changes = churn(remembering(8_000), 8_000)
        first, last = (tracemalloc.get_traced_memory()[0] for each in changes if each.revision % 4_000 == 0)
    finally:
        tracemalloc.stop()
    assert (last - first) / 4_000 < 150
