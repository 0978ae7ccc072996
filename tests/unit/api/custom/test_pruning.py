from __future__ import annotations

from typing import Any

import pytest

from orchestr8.api.custom.pruning import fill_defaults, prune
from tests.support.api.custom.schemas import schema

TEXT = {"type": "string"}
OPEN = {"type": "object", "x-kubernetes-preserve-unknown-fields": True}


@pytest.mark.parametrize(
    ("fields", "value", "kept", "unknown"),
    [
        ({"properties": {"a": TEXT}}, {"a": "1", "b": 2}, {"a": "1"}, ["b"]),
        ({"properties": {"a": {"properties": {}}}}, {"a": {"b": 1}}, {"a": {}}, ["a.b"]),
        ({"properties": {"a": {"items": {"properties": {}}}}}, {"a": [{"b": 1}]}, {"a": [{}]}, ["a[0].b"]),
        ({"additionalProperties": {"properties": {"a": TEXT}}}, {"x": {"a": "1", "b": 1}}, {"x": {"a": "1"}}, ["x.b"]),
        (OPEN, {"b": {"c": 1}}, {"b": {"c": 1}}, []),
        ({**OPEN, "properties": {"a": {"properties": {}}}}, {"a": {"b": 1}, "c": 1}, {"a": {}, "c": 1}, ["a.b"]),
        (
            {"properties": {"t": {"type": "object", "x-kubernetes-embedded-resource": True}}},
            {"t": {"apiVersion": "v1", "kind": "Pod", "metadata": {"name": "a"}, "spec": {}}},
            {"t": {"apiVersion": "v1", "kind": "Pod", "metadata": {"name": "a"}}},
            ["t.spec"],
        ),
    ],
)
def test_unknown_fields_are_pruned(fields: dict[str, Any], value: Any, kept: Any, unknown: list[str]) -> None:
    pruned_paths: list[str] = []
    assert prune(schema(**fields), value, pruned_paths) == kept
    assert pruned_paths == unknown


@pytest.mark.parametrize(
    ("fields", "value", "filled"),
    [
        ({"a": {"default": 1}}, {}, {"a": 1}),
        ({"a": {"default": 1}}, {"a": 0}, {"a": 0}),
        ({"a": {"default": 1}}, {"a": None}, {"a": 1}),
        ({"a": {"default": 1, "nullable": True}}, {"a": None}, {"a": None}),
        ({"a": TEXT}, {"a": None}, {}),
        ({"a": {"default": {}, "properties": {"b": {"default": 2}}}}, {}, {"a": {"b": 2}}),
        ({"a": {"properties": {"b": {"default": 2}}}}, {}, {}),
        ({"a": {"items": {"properties": {"b": {"default": 2}}}}}, {"a": [{}]}, {"a": [{"b": 2}]}),
    ],
)
def test_defaults_fill_absent_fields(fields: dict[str, Any], value: Any, filled: Any) -> None:
    given = schema(properties=fields)
    assert fill_defaults(given, value) == filled
    assert fill_defaults(given, filled) == filled
