"""Tests of the weight that shares, caches and batches count."""

from __future__ import annotations

import msgspec
import pytest
from hypothesis import given
from hypothesis import strategies as st

from orchestr8.store.weight import count_values, weight_of
from tests.support.apiserver import samples
from tests.support.apiserver.local_api import Api

TEXT = st.text(alphabet='a,[{"\\', max_size=5)
VALUES = st.recursive(TEXT | st.none(), lambda inner: st.lists(inner) | st.dictionaries(TEXT, inner), max_leaves=10)


def items_in(value):
    if not isinstance(value, list | dict):
        return 0
    return max(1, len(value)) + sum(map(items_in, value.values() if isinstance(value, dict) else value))


@given(VALUES)
def test_punctuation_in_strings_is_not_counted(value):
    assert count_values(msgspec.json.encode(value)) == items_in(value)


@pytest.mark.parametrize(
    ("path", "document"),
    [
        ("/api/v1/namespaces/default/pods", samples.pod()),
        ("/apis/apps/v1/namespaces/default/deployments", samples.deployment()),
        ("/api/v1/namespaces/default/configmaps", samples.config_map(csv='"labels":{' + "1," * 5_000)),
    ],
)
async def test_ordinary_object_weighs_its_size(path, document):
    json = msgspec.json.encode(await Api().request("POST", path, document))
    assert weight_of(json) == len(json)


def test_values_and_labels_beyond_the_free_ones_add_weight():
    values = msgspec.json.encode(["0123456789"] * 3_000)
    assert weight_of(values) == len(values) + 2_000 * 64
    labels = msgspec.json.encode({"labels": {f"key-{i}": "value" for i in range(116)}})
    assert weight_of(labels) == len(labels) + 100 * 192
