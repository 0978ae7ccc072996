"""Tests of CEL object literals, which evaluate to the object's JSON value."""

from __future__ import annotations

from typing import Any

import pytest

from orchestr8.api.cel.engine import compile_object
from orchestr8.errors import BadRequest

OBJECT = {"n": 2, "names": ["a", "b"]}


@pytest.mark.parametrize(
    ("text", "value"),
    [
        ("Object{}", {}),
        (
            "Object{spec: Object.spec{replicas: object.n > 1 ? 3 : 4, paused: true}}",
            {"spec": {"replicas": 3, "paused": True}},
        ),
        ("object.names.map(x, Object.spec.containers{name: x,})", [{"name": "a"}, {"name": "b"}]),
        ('Object{labels: {"a": "{b: c}, Object{d: e}"}} // Object{f: 1}', {"labels": {"a": "{b: c}, Object{d: e}"}}),
        (
            "Object{a__dash__b: 1, __namespace__: 'x', ?c: object.?none, ?d: object.?n}",
            {"a-b": 1, "namespace": "x", "d": 2},
        ),
        (
            "[JSONPatch{op: 'add', path: '/' + jsonpatch.escapeKey('a/b~'), value: 1}]"
            " + [JSONPatch{op: 'remove', path: '/c'}]",
            [{"op": "add", "path": "/a~1b~0", "value": 1}, {"op": "remove", "path": "/c"}],
        ),
    ],
)
def test_objects_become_maps(text: str, value: Any) -> None:
    assert compile_object(text, ("object",)).evaluate_to_json({"object": OBJECT}) == value


@pytest.mark.parametrize(
    "text",
    ["Object{", "Object{a: 1}}", "Object{a}", "Object{a: nobody}", "Other{a: 1}", "Objects{a: 1}", "Object{a: 'x}"],
)
def test_invalid_object_literal_is_rejected(text: str) -> None:
    with pytest.raises(BadRequest):
        compile_object(text, ("object",))
