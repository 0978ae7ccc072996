from __future__ import annotations

from typing import Any

import pytest

from orchestr8.api.cel.engine import PatternMatcher
from orchestr8.api.custom.schema_validation import NEW, SchemaChecker
from orchestr8.api.validation.field_errors import FieldErrors
from tests.support.api.custom.schemas import schema

A, B = {"type": "integer"}, {"type": "string"}


def complaints(fields: dict[str, Any], value: Any, old: Any = NEW) -> list[str]:
    errors = FieldErrors()
    SchemaChecker(errors, PatternMatcher()).check(schema(**fields), value, "x", old)
    return [f"{cause.field}: {cause.message}" for cause in errors.causes]


@pytest.mark.parametrize(
    ("fields", "good", "bad", "why"),
    [
        ({"type": "integer"}, 3.0, 3.5, "must be of type integer"),
        ({"type": "integer"}, 1, True, "must be of type integer"),
        ({"type": "number"}, 1, "1", "must be of type number"),
        ({"type": "boolean"}, False, 0, "must be of type boolean"),
        ({"type": "string"}, "", None, "must be of type string"),
        ({"type": "string", "nullable": True}, None, 1, "must be of type string"),
        ({"x-kubernetes-int-or-string": True}, "1", 1.5, "must be of type integer or string"),
        ({"enum": ["a", 1]}, 1, True, 'supported values: "1", "a"'),
        ({"minimum": 1}, 1, 0, "greater than or equal to 1"),
        ({"minimum": 1, "exclusiveMinimum": True}, 2, 1, "greater than 1"),
        ({"maximum": 1}, 1, 2, "less than or equal to 1"),
        ({"multipleOf": 0.1}, 0.3, 0.35, "multiple of 0.1"),
        ({"type": "integer", "format": "int32"}, 2**31 - 1, 2**31, "must be of type int32"),
        ({"maxLength": 2}, "äö", "abc", "may not be more than 2"),
        ({"minLength": 1}, "a", "", "at least 1 chars"),
        ({"pattern": "^a+$"}, "aa", "ab", "should match"),
        ({"format": "date-time"}, "2026-01-02T03:04:05Z", "2026-13-02T03:04:05Z", "type date-time"),
        ({"format": "ipv4"}, "10.0.0.1", "::1", "type ipv4"),
        ({"format": "duration"}, "1h30m", "1 hour", "type duration"),
        ({"format": "nobody-knows"}, "a", None, ""),
        ({"type": "array", "items": A, "maxItems": 1}, [1], [1, 2], "at most 1 items"),
        ({"x-kubernetes-list-type": "set"}, [1, 2], [1, 1], "Duplicate value: 1"),
        (
            {"x-kubernetes-list-type": "map", "x-kubernetes-list-map-keys": ["n"]},
            [{"n": 1, "v": 1}, {"n": 2, "v": 1}],
            [{"n": 1, "v": 1}, {"n": 1, "v": 2}],
            'Duplicate value: {"n":1}',
        ),
        ({"required": ["a"]}, {"a": None}, {}, "x.a: Required value"),
        ({"minProperties": 1}, {"a": 1}, {}, "at least 1 properties"),
        ({"allOf": [{"minimum": 1}, {"maximum": 3}]}, 2, 4, "less than or equal to 3"),
        ({"anyOf": [A, B]}, 1, True, "anyOf"),
        ({"oneOf": [{"minimum": 1}, {"minimum": 3}]}, 2, 4, "oneOf"),
        ({"not": {"enum": [3]}}, 2, 3, "(not)"),
    ],
)
def test_each_schema_keyword_is_enforced(fields: dict[str, Any], good: Any, bad: Any, why: str) -> None:
    assert complaints(fields, good) == []
    if why:
        (complaint,) = complaints(fields, bad)
        assert why in complaint


def test_unchanged_fields_are_not_revalidated() -> None:
    fields = {"properties": {"a": {"maximum": 1}, "b": {"maximum": 1}}}
    assert complaints(fields, {"a": 5, "b": 1}, old={"a": 5, "b": 0}) == []
    assert len(complaints(fields, {"a": 6, "b": 5}, old={"a": 5, "b": 5})) == 1


def test_pattern_matching_does_not_backtrack_exponentially() -> None:
    assert not PatternMatcher()("^(a+)+$", "a" * 100_000 + "!")
