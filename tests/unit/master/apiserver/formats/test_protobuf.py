"""Tests of protobuf decoding: a body decodes to its JSON equivalent, or the error names the invalid field."""

from __future__ import annotations

import random
from typing import Any

import pytest
from hypothesis import given
from hypothesis import strategies as st

from orchestr8.errors import BadRequest
from orchestr8.limits import JSON_CONTAINERS, JSON_DEPTH
from orchestr8.master.apiserver.formats import protobuf, protobuf_schema
from orchestr8.master.apiserver.messages import HttpError
from tests.support.apiserver.formats.packing import enveloped, field, packed, varint

KINDS = [
    (version, name)
    for version in sorted(protobuf_schema.VERSIONS)
    for name, listed in protobuf_schema.message_texts(version).items()
    if listed.startswith(" 1 metadata ")
]


def made(home: str, name: str, rng: random.Random, depth: int) -> Any:
    """Return a random JSON value for the message, with about half of its fields set."""
    table = protobuf_schema.message_fields(home, name)
    value: dict[str, Any] = {}
    alternatives = [known for known in table.values() if known.instead]
    if alternatives:
        known = rng.choice(alternatives if depth > 0 else alternatives[:1])
        return [_one(known, rng, depth)] if known.repeated else _one(known, rng, depth)
    for known in table.values():
        if known.inline:
            value |= made(known.api_version, known.type, rng, depth)
        elif rng.random() < 0.5 or (known.api_version and depth <= 0):
            continue
        elif known.map:
            value[known.name] = {key: _one(known, rng, depth) for key in ("a", "b/c")}
        elif known.repeated:
            value[known.name] = [_one(known, rng, depth) for _ in range(2)]
        else:
            value[known.name] = _one(known, rng, depth)
    return value


def _one(known: protobuf_schema.ProtobufField, rng: random.Random, depth: int) -> Any:
    if known.api_version:
        return made(known.api_version, known.type, rng, depth - 1)
    several: dict[str, tuple[Any, ...]] = {
        "text": ("x", "späß"),
        "integer": (1, -1, 2**40),
        "number": (0.5, -2.0),
        "flag": (True,),
        "bytes": ("AP8=",),
        "json": ({"f:a": {}}, [1, None], "x"),
        "Quantity": ("500m", "1Gi"),
        "IntOrString": (80, "25%"),
        "Time": ("2024-02-29T12:00:00Z", "1969-12-31T23:59:59Z"),
        "MicroTime": ("2024-02-29T12:00:00.000001Z",),
    }
    zero: dict[str, Any] = {"text": "", "integer": 0, "number": 0.0, "flag": False, "IntOrString": 0, "Quantity": "0"}
    return rng.choice((*several[known.type], zero[known.type]) if known.optional else several[known.type])


@pytest.mark.parametrize(("version", "kind"), KINDS)
def test_every_kind_decodes_to_its_json_form(version: str, kind: str) -> None:
    for seed in range(5):
        output = {"apiVersion": version, "kind": kind, **made(version, kind, random.Random(seed), 7)}
        assert protobuf.decode(packed(output)) == output


SCHEMA: dict[str, Any] = {
    "type": "object",
    "properties": {
        "a": {"type": "array", "items": {"type": "integer"}, "default": [0]},
        "b": {"additionalProperties": False, "x-kubernetes-preserve-unknown-fields": False},
        "c": {"additionalProperties": {"$ref": "#/x"}, "enum": [1, "x", None], "maximum": 0.0},
        "d": {"items": [{"type": "string"}, {}], "dependencies": {"x": ["y"], "z": {"type": "string"}}},
    },
}


def test_crd_schema_decodes_to_its_json_form() -> None:
    version = {"name": "v1", "served": True, "schema": {"openAPIV3Schema": SCHEMA}}
    crd = {
        "apiVersion": "apiextensions.k8s.io/v1",
        "kind": "CustomResourceDefinition",
        "metadata": {"name": "x"},
        "spec": {"names": {}, "versions": [version]},
    }
    assert protobuf.decode(packed(crd)) == crd


def test_unset_timestamps_are_omitted() -> None:
    read = protobuf.decode(enveloped("v1", "Pod", field(1, field(1, b"p") + field(8, b""))))
    assert read["metadata"] == {"name": "p"}


def test_unknown_fields_are_reported_unless_empty() -> None:
    newer = field(900, b"new") + field(901, b"") + field(902, 0) + field(903, field(1, b"") + field(2, 0))
    read = protobuf.decode(enveloped("v1", "Pod", field(2, newer)))
    assert read["spec"] == {"protobuf-field-900": True}


@pytest.mark.parametrize("kind", ["Gadget", "", "x" * 5000, "ExtraValue", "RawExtension"])
def test_kind_without_a_protobuf_schema_gets_415(kind: str) -> None:
    with pytest.raises(HttpError, match="send JSON") as refused:
        protobuf.decode(enveloped("example.com/v1", kind, b""))
    assert refused.value.status == 415
    assert len(refused.value.message) < 300


CONTAINER = field(1, b"main")


@pytest.mark.parametrize(
    ("spec", "complaint"),
    [
        (field(2, CONTAINER) + field(2, field(1, b"\xff")), r"spec.containers\[1\].name: the text is not valid UTF-8"),
        (field(2, CONTAINER + field(5, 1)), r"spec.containers\[0\].workingDir: expected bytes, got a number"),
        (field(4, b"30"), "spec.terminationGracePeriodSeconds: expected an integer"),
        (field(7, field(1, b"disk") + field(2, 1)), "spec.nodeSelector: expected bytes"),
        (field(1, field(2, field(2, field(1, 1)))), r"spec.volumes\[0\].emptyDir.medium: expected bytes"),
        (b"\x0a\x05ab", "spec: the data ends in the middle of a field"),
        (b"\x0b", "spec: unknown wire type"),
        (b"\x08" + b"\xff" * 11, "spec: a number is too long"),
        (b"\x08\xff", "spec: the data ends in the middle of a number"),
    ],
)
def test_decode_error_includes_the_field_path(spec: bytes, complaint: str) -> None:
    with pytest.raises(BadRequest, match=f"invalid protobuf body at {complaint}"):
        protobuf.decode(enveloped("v1", "Pod", field(2, spec)))


@pytest.mark.parametrize("seconds", [2**62, -(2**62)])
def test_out_of_range_timestamp_is_rejected(seconds: int) -> None:
    with pytest.raises(BadRequest, match=r"metadata\.creationTimestamp: the time is out of range"):
        protobuf.decode(enveloped("v1", "Pod", field(1, field(8, field(1, seconds)))))


@pytest.mark.parametrize("text", [b"{", b'{"a":NaN}', b"[" * 100_000])
def test_embedded_json_is_parsed_as_strictly_as_a_body(text: bytes) -> None:
    entry = field(17, field(7, field(1, text)))
    with pytest.raises(BadRequest, match=r"metadata.managedFields\[0\].fieldsV1"):
        protobuf.decode(enveloped("v1", "Pod", field(1, entry)))


@pytest.mark.parametrize("number", [2, 900], ids=["containers", "unknown"])
def test_number_of_fields_is_limited_across_messages(monkeypatch: pytest.MonkeyPatch, number: int) -> None:
    monkeypatch.setattr(protobuf, "MAX_FIELDS", 100)
    item = field(number, field(1, b"") * 9)
    for _ in range(2):  # each body has its own count
        assert protobuf.decode(enveloped("v1", "Pod", field(2, item * 9)))
    with pytest.raises(HttpError, match="limit of 100 protobuf fields") as refused:
        protobuf.decode(enveloped("v1", "Pod", field(2, item * 10)))
    assert refused.value.status == 413


@pytest.mark.parametrize(
    "flood",
    [field(2, field(2, b"") * 200), field(1, field(11, field(1, b"k")) * 60), field(1, field(8, field(1, 1) * 200))],
    ids=["messages", "map entries", "timestamp"],
)
def test_too_many_fields_are_rejected_before_the_object_is_decoded(
    monkeypatch: pytest.MonkeyPatch, flood: bytes
) -> None:
    decoded, message = [], protobuf._message
    monkeypatch.setattr(protobuf, "MAX_FIELDS", 100)
    monkeypatch.setattr(protobuf, "_message", lambda *args: decoded.append(args[1]) or message(*args))
    with pytest.raises(HttpError, match="limit of 100 protobuf fields"):
        protobuf.decode(enveloped("v1", "Pod", flood))
    assert decoded == ["TypeMeta"]


def test_large_object_is_accepted_even_if_its_text_looks_like_fields() -> None:
    entries = [field(2, field(1, b"key-%d" % index) + field(2, field(1, 1) * 15)) for index in range(30_000)]
    assert len(protobuf.decode(enveloped("v1", "ConfigMap", b"".join(entries)))["data"]) == 30_000


def test_embedded_json_has_the_size_limit_of_a_body() -> None:
    entry = field(17, field(7, field(1, b"[" + b"[]," * JSON_CONTAINERS + b"1]")))
    with pytest.raises(HttpError, match="JSON lists and maps"):
        protobuf.decode(enveloped("v1", "Pod", field(1, entry)))


def test_nesting_depth_is_limited() -> None:
    schema = b""
    for _ in range(JSON_DEPTH + 1):
        schema = field(28, schema)
    body = enveloped(
        "apiextensions.k8s.io/v1", "CustomResourceDefinition", field(2, field(7, field(4, field(1, schema))))
    )
    with pytest.raises(BadRequest, match=f"nested deeper than {JSON_DEPTH}"):
        protobuf.decode(body)


@given(st.binary(max_size=60), st.sampled_from([("v1", "Pod"), *KINDS]), st.integers(1, 20))
def test_arbitrary_bytes_decode_or_are_rejected(data: bytes, kind: tuple[str, str], number: int) -> None:
    for raw in (data, field(number, data), field(1, field(number, data)), field(2, field(number, data))):
        try:
            protobuf.decode(enveloped(*kind, raw))
        except BadRequest:
            continue


def test_truncated_message_does_not_crash_the_decoder() -> None:
    whole = packed({"apiVersion": "v1", "kind": "Pod", "spec": {"containers": [{"name": "a", "ports": [{}]}]}})
    for end in range(len(whole)):
        try:
            protobuf.decode(whole[:end] + varint(7))
        except (BadRequest, HttpError):
            continue
