"""Tests that an object's size affects neither how it is stored nor the nesting depth check."""

from __future__ import annotations

import json
import random
from typing import Any

import pytest

from orchestr8.api.core.configuration import ConfigMap
from orchestr8.api.encoding import codec
from orchestr8.api.meta import ManagedFieldsEntry, ObjectMeta
from orchestr8.errors import BadRequest
from orchestr8.limits import STORED_JSON_DEPTH
from orchestr8.store import stored
from orchestr8.store.command import Key
from orchestr8.store.stored import DecodedCache, from_put

_TEXTS = ['{"', "}\\", '\\"[', "[", "\n{", "", "\\", '"', '}{"\\\\']


def _nested(random_: random.Random, depth: int) -> Any:
    if depth == 0:
        return random_.choice(_TEXTS)
    inner = _nested(random_, depth - 1)
    return random_.choice([[inner], {random_.choice(_TEXTS): "", "a": inner, "b": random_.choice(_TEXTS)}])


@pytest.mark.parametrize("depth", range(STORED_JSON_DEPTH - 3, STORED_JSON_DEPTH + 4))
def test_brackets_inside_strings_do_not_count_towards_depth(depth: int) -> None:
    for seed in range(50):
        text = json.dumps(_nested(random.Random(seed), depth)).encode()
        assert stored._is_shallow(text) is (depth <= STORED_JSON_DEPTH), text


def test_deep_nesting_is_rejected_in_a_large_object() -> None:
    text = (
        b'{"kind":"ConfigMap","x":' + b"[" * STORED_JSON_DEPTH + b"{}," * 9000 + b"1" + b"]" * STORED_JSON_DEPTH + b"}"
    )
    with pytest.raises(BadRequest, match="nested deeper"):
        from_put(Key("ConfigMap", "a", "b"), text, 1, DecodedCache(), 99)


def test_large_object_is_stored_like_a_small_one() -> None:
    entry = ManagedFieldsEntry(manager="me")
    meta = ObjectMeta(name="b", namespace="a", labels={"a": "b"}, uid="u", managed_fields=(entry,), finalizers=("f",))
    for data in ({}, {f"key-{number}": "x" for number in range(2000)}):
        for revision in (None, "7"):
            obj = ConfigMap(metadata=ObjectMeta(**{**_fields(meta), "resource_version": revision}), data=data)
            kept = from_put(Key("ConfigMap", "a", "b"), codec.encode(obj), 12, DecodedCache(), 99)
            assert kept.json == codec.encode(kept.obj)
            assert kept.obj.metadata.resource_version == "12"


def _fields(meta: ObjectMeta) -> dict[str, Any]:
    return {name: getattr(meta, name) for name in meta.__struct_fields__}
