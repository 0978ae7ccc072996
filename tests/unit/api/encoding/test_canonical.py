from __future__ import annotations

import random
from typing import Any

import msgspec
import pytest

from orchestr8.api.core.configuration import ConfigMap
from orchestr8.api.encoding import canonical
from orchestr8.api.meta import ObjectMeta
from tests.support.seeds import seeds


def _value(random_: random.Random, depth: int = 0) -> Any:
    sort = random_.choice("mmls" if depth < 3 else "s")
    if sort == "s":
        return random_.choice(["", "é\U0001f600", 7, 1.5, None, True])
    length = random_.choice([0, 2, 30, 200] if depth < 2 else [0, 2])
    if sort == "l":
        return [_value(random_, depth + 1) for _ in range(length)]
    keys = [random_.choice(["k", "é", "\U0001f600", "\uffff"]) + str(random_.randrange(10**6)) for _ in range(length)]
    return {key: _value(random_, depth + 1) for key in keys}


@pytest.mark.parametrize("seed", seeds(20))
def test_long_maps_are_written_as_msgspec_orders_them(seed: int) -> None:
    value = [_value(random.Random(seed)) for _ in range(5)]
    assert canonical.encode(value) == msgspec.json.encode(value, order="deterministic")


def test_equal_objects_give_equal_bytes_whatever_the_order_of_their_keys() -> None:
    names = [f"key-{number}" for number in range(3000)]
    one, other = (
        ConfigMap(metadata=ObjectMeta(name="a", labels=dict.fromkeys(each, "")), data=dict.fromkeys(each, "x"))
        for each in (names, random.Random(1).sample(names, len(names)))
    )
    assert canonical.encode(one) == canonical.encode(other) == msgspec.json.encode(one, order="deterministic")


def test_value_without_a_large_map_is_not_copied() -> None:
    value = {"a": [{"b": "c" * 9000}]}
    assert canonical.sorted_maps(value) is value


def test_only_immutable_values_are_cached() -> None:
    value = {"a": "1"}
    assert canonical.unsorted(value) == b'{"a":"1"}'
    value["a"] = "22"
    assert canonical.unsorted(value) == b'{"a":"22"}'
    one, other = ObjectMeta(name="one"), ObjectMeta(name="other")
    texts = [canonical.unsorted(each) for each in (one, one, other, None, one)]
    assert texts == [b'{"name":"one"}', b'{"name":"one"}', b'{"name":"other"}', b"null", b'{"name":"one"}']
    assert texts[0] is texts[1]
