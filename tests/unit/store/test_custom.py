"""Tests that custom objects are stored without needing their definitions, identically on every master."""

from __future__ import annotations

import pytest

from orchestr8.api import kinds
from orchestr8.api.meta import ObjectMeta
from orchestr8.store.command import Key, Put, Txn, encode_batch
from orchestr8.store.state import State

NAME = "CronTab.example.com"
OWNER = '"ownerReferences":[{"apiVersion":"v1","kind":"ConfigMap","name":"o","uid":"u"}]'
JSON = (
    '{"apiVersion":"example.com/v1","kind":"CronTab",'
    f'"metadata":{{"name":"a","namespace":"default","labels":{{"x":"y"}},{OWNER}}},"more":[1.5],"spec":{{"b":1}}}}'
).encode()


def put(state: State, key: Key, data: bytes) -> str:
    (result,) = state.apply(encode_batch([Txn("", (), (Put(key, data),))]))
    return result.error


def test_content_and_indexes_survive_a_snapshot() -> None:
    state = State(kinds.LEVEL)
    assert put(state, Key(NAME, "default", "a"), JSON) == ""
    again = State.load(state.dump())
    assert again.digest() == state.digest()
    stored = again.view().stored(NAME, "default", "a")
    assert stored is not None and b'"more":[1.5],"spec":{"b":1}' in stored.json
    assert again.view().kinds() == [NAME]
    assert again.view().owned_by(ObjectMeta(uid="u")) == [stored.obj]


@pytest.mark.parametrize(
    ("key", "data"),
    [
        (Key("Other.example.com", "default", "a"), JSON),
        (Key("CronTab.example.org", "default", "a"), JSON),
        (Key(NAME, "", "a"), JSON),
        (Key(NAME, "default", "a"), b"[]"),
        (Key(NAME, "default", "a"), JSON.replace(b'"y"', b"1")),
        (Key(NAME, "default", "a"), JSON.replace(b"1.5", b"1" * 5_000)),
    ],
)
def test_data_that_does_not_match_its_key_is_rejected(key: Key, data: bytes) -> None:
    state = State(kinds.LEVEL)
    assert put(state, key, data) != ""
    assert state.count == 0


def test_custom_kinds_are_rejected_below_their_feature_level() -> None:
    assert put(State(kinds.level_of(NAME) - 1), Key(NAME, "default", "a"), JSON) == "NotFound"
