"""Tests of the codec: objects round-trip, and client JSON is read as in Kubernetes or rejected with a field path."""

from __future__ import annotations

import base64
import datetime as dt
import json
from typing import Any

import msgspec
import pytest
from hypothesis import given, settings
from hypothesis import strategies as st

from orchestr8.api import kinds
from orchestr8.api.cluster.node import Lease, LeaseSpec
from orchestr8.api.core.events import Event, EventSeries
from orchestr8.api.encoding import codec
from orchestr8.api.fields import ApiStruct
from orchestr8.api.machinery.shape import Shape, fields_of
from orchestr8.api.meta import ObjectMeta
from orchestr8.errors import BadRequest, NotFound
from orchestr8.limits import JSON_DEPTH

texts = st.text(st.characters(codec="utf-8"), max_size=8)
moments = st.datetimes(min_value=dt.datetime(1970, 1, 2), max_value=dt.datetime(2200, 1, 1), timezones=st.just(dt.UTC))
RAW = msgspec.json.Encoder(order="deterministic")
SCALARS: dict[str, st.SearchStrategy[Any]] = {
    "string": texts,
    "integer": st.integers(-(2**31), 2**31 - 1),
    "boolean": st.booleans(),
    "time": moments.map(lambda moment: moment.replace(microsecond=0)),
    "bytes": st.binary(max_size=8),
    "quantity": st.sampled_from(["0", "1", "500m", "64Mi"]),
    "int-or-string": st.one_of(st.integers(0, 100), texts),
}


def values(shape: Shape, depth: int) -> st.SearchStrategy[Any]:
    match shape.form:
        case "object":
            assert shape.cls is not None
            return nouns(shape.cls, depth - 1)
        case "list":
            assert shape.item is not None
            return st.lists(values(shape.item, depth), max_size=2 if depth > 0 else 0).map(tuple)
        case "map":
            assert shape.item is not None
            return st.dictionaries(texts, values(shape.item, depth), max_size=2)
        case "free":
            free = st.dictionaries(texts, st.one_of(texts, st.integers(-9, 9), st.booleans()), max_size=2)
            return free.map(lambda value: msgspec.Raw(RAW.encode(value))) if shape.raw else free
    return moments if shape.micro else SCALARS[shape.scalar]


def nouns(cls: type[ApiStruct], depth: int) -> st.SearchStrategy[Any]:
    """Return a strategy for instances of a model with some fields set, nested up to ``depth``."""
    fields = [field for field in fields_of(cls).values() if field.name not in ("apiVersion", "kind")]
    if depth <= 0 or not fields:
        return st.just(cls())

    @st.composite
    def build(draw: st.DrawFn) -> Any:
        chosen = draw(st.lists(st.sampled_from(fields), max_size=5, unique_by=lambda field: field.name))
        return cls(**{field.attribute: draw(values(field.shape, depth)) for field in chosen})

    return build()


@pytest.mark.slow
@settings(max_examples=150, deadline=None)
@given(st.sampled_from(kinds.KINDS).flatmap(lambda kind: nouns(kind.cls, 5)))
def test_every_object_round_trips(obj: Any) -> None:
    data = codec.encode(obj)
    again = codec.decode(obj.kind, data)
    assert codec.encode(again) == data
    assert again == obj
    assert codec.to_builtins(obj) == json.loads(data)


def test_equal_objects_give_equal_bytes() -> None:
    first, second = ObjectMeta(labels={"a": "1", "b": "2"}), ObjectMeta(labels={"b": "2", "a": "1"})
    assert first == second
    assert codec.encode(first) == codec.encode(second)


def is_within(small: Any, large: Any) -> bool:
    if isinstance(small, dict):
        return isinstance(large, dict) and all(key in large and is_within(small[key], large[key]) for key in small)
    return bool(small == large) or isinstance(small, list)


@pytest.mark.slow
@settings(max_examples=100, deadline=None)
@given(st.sampled_from(kinds.KINDS).flatmap(lambda kind: nouns(kind.cls, 4)))
def test_reading_adds_no_fields_and_is_idempotent(obj: Any) -> None:
    value = codec.to_builtins(obj)
    read, unknown = codec.read(obj.kind, value)
    assert unknown == []
    assert is_within(codec.to_builtins(read), value)
    assert codec.read(obj.kind, codec.to_builtins(read))[0] == read


def test_an_object_names_its_kind_and_version_in_json() -> None:
    for kind in kinds.KINDS:
        value = codec.to_builtins(kind.cls())
        assert (value["kind"], value["apiVersion"]) == (kind.kind, kind.api_version)


def test_null_and_zero_of_an_optional_field_are_absent() -> None:
    value = {
        "metadata": {"creationTimestamp": None, "name": "a", "labels": {"x": None}},
        "spec": {
            "nodeName": "",
            "hostNetwork": False,
            "containers": [{"name": "c", "env": None, "ports": [{"containerPort": 80, "hostPort": 0}]}],
            "terminationGracePeriodSeconds": 0,
        },
        "status": None,
    }
    pod = codec.from_builtins("Pod", value)
    assert pod.spec.node_name is None
    assert pod.spec.host_network is None
    assert pod.spec.termination_grace_period_seconds == 0  # here 0 is not the same as absent
    assert pod.spec.containers[0].ports[0].host_port is None
    assert pod.metadata.labels == {"x": ""}


def test_numeric_quantities_are_accepted_and_canonicalised() -> None:
    value = {"spec": {"containers": [{"resources": {"limits": {"cpu": 0.5, "memory": 2048, "x": "1024Mi"}}}]}}
    pod = codec.from_builtins("Pod", value)
    assert pod.spec.containers[0].resources.limits == {"cpu": "500m", "memory": "2048", "x": "1Gi"}


@pytest.mark.parametrize(
    ("kind", "value", "complaint"),
    [
        (
            "Deployment",
            {"spec": {"template": {"spec": {"containers": [{"ports": [{"containerPort": "80"}]}]}}}},
            "Deployment: spec.template.spec.containers[0].ports[0].containerPort: expected integer, got string",
        ),
        ("Pod", {"metadata": {"labels": {"a": "b", "c": 1}}}, "metadata.labels.c: expected string, got integer"),
        ("Pod", {"metadata": []}, "metadata: expected object, got list"),
        ("Pod", {"spec": {"containers": {}}}, "spec.containers: expected list, got object"),
        ("Pod", {"spec": {"priority": 2**40}}, "spec.priority: expected integer <= 2147483647"),
        ("Pod", {"spec": {"hostNetwork": 0}}, "spec.hostNetwork: expected boolean, got integer"),
        ("Secret", {"data": {"a": "eA==", "b": "?"}}, "data.b: invalid base64 encoded string"),
        ("Pod", {"metadata": {"creationTimestamp": "yesterday"}}, "metadata.creationTimestamp: invalid RFC3339"),
        ("Pod", {"kind": "Node"}, "kind: the body has 'Node', expected 'Pod'"),
        ("Pod", {"apiVersion": "v2"}, "apiVersion: the body has 'v2', expected 'v1'"),
        ("Pod", [], "expected an object, got list"),
    ],
)
def test_wrong_type_error_includes_the_field_path(kind: str, value: Any, complaint: str) -> None:
    with pytest.raises(BadRequest) as caught:
        codec.read(kind, value)
    assert complaint in caught.value.message


HOOK = {"name": "a.b.c", "sideEffects": "None", "admissionReviewVersions": ["v1"]}
WITH_BYTES: dict[str, Any] = {
    "Secret": lambda text: {"data": {"a": text}},
    "ConfigMap": lambda text: {"binaryData": {"a": text}},
    "CertificateSigningRequest": lambda text: {"spec": {"request": text, "signerName": "a/b"}},
    "ValidatingWebhookConfiguration": lambda text: {"webhooks": [{**HOOK, "clientConfig": {"caBundle": text}}]},
    "MutatingWebhookConfiguration": lambda text: {"webhooks": [{**HOOK, "clientConfig": {"caBundle": text}}]},
    "CustomResourceDefinition": lambda text: {
        "spec": {"conversion": {"strategy": "Webhook", "webhook": {"clientConfig": {"caBundle": text}}}}
    },
}


@pytest.mark.parametrize("kind", WITH_BYTES)
def test_base64_may_contain_line_breaks(kind: str) -> None:
    data = bytes(range(200))
    whole, wrapped = base64.b64encode(data).decode(), base64.encodebytes(data).decode()
    assert wrapped.count("\n") > 2
    of = WITH_BYTES[kind]
    for text in (wrapped, wrapped.replace("\n", "\r\n")):
        assert codec.from_builtins(kind, of(text)) == codec.from_builtins(kind, of(whole))
    with pytest.raises(BadRequest, match=r"base64|byte"):
        codec.from_builtins(kind, of(f" {whole}"))


def test_unknown_fields_are_reported_at_any_depth() -> None:
    value = {
        "metdata": {},
        "metadata": {"labels": {"anything": "goes"}, "annotation": {}},
        "spec": {"replicass": 1, "template": {"spec": {"containers": [{}, {"ports": [{"port": 80}], "imagee": "x"}]}}},
    }
    assert codec.read("Deployment", value)[1] == [
        "metdata",
        "metadata.annotation",
        "spec.replicass",
        "spec.template.spec.containers[1].ports[0].port",
        "spec.template.spec.containers[1].imagee",
    ]


def test_a_kind_that_is_not_served_is_not_found() -> None:
    with pytest.raises(NotFound, match="no kind 'Gadget' is served here"):
        codec.read("Gadget", {})


def test_a_micro_time_always_has_its_six_digits() -> None:
    moment = dt.datetime(2024, 5, 1, 12, 0, 0, tzinfo=dt.UTC)
    lease = Lease(metadata=ObjectMeta(name="a", creation_timestamp=moment), spec=LeaseSpec(renew_time=moment))
    value = codec.to_builtins(lease)
    assert value["spec"]["renewTime"] == "2024-05-01T12:00:00.000000Z"
    assert value["metadata"]["creationTimestamp"] == "2024-05-01T12:00:00Z"
    event = codec.to_builtins(Event(event_time=moment, series=EventSeries(count=2, last_observed_time=moment)))
    assert {event["eventTime"], event["series"]["lastObservedTime"]} == {"2024-05-01T12:00:00.000000Z"}


def test_duplicate_keys_are_reported_and_the_last_wins() -> None:
    value, twice = codec.load_json(b'{"a": 1, "b": [{"c": 1, "c": 2, "c": 3}], "a": {"d": 1, "d": 2}}')
    assert value == {"a": {"d": 2}, "b": [{"c": 3}]}
    assert sorted(twice) == ["a", "a.d", "b[0].c"]


@pytest.mark.parametrize(
    "data",
    [
        b"",
        b"{",
        b"NaN",
        b'{"a": Infinity}',
        b"1e999",
        b"\xff\xfe",
        b'{"a": "\\ud800"}',
        b'{"a": 1} x',
        b"9" * 5000,
        b"[" * 100_000,
        b'{"a":' * 80 + b"1" + b"}" * 80,
        b"[" * (JSON_DEPTH + 2) + b"]" * (JSON_DEPTH + 2),
    ],
)
def test_invalid_or_deeply_nested_json_is_a_bad_request(data: bytes) -> None:
    with pytest.raises(BadRequest):
        codec.load_json(data)


def test_the_deepest_allowed_nesting_is_read() -> None:
    codec.load_json(b"[" * JSON_DEPTH + b"]" * JSON_DEPTH)


@given(st.binary(max_size=40))
def test_arbitrary_bytes_parse_or_are_a_bad_request(data: bytes) -> None:
    try:
        value, _ = codec.load_json(data)
    except BadRequest:
        return
    msgspec.json.encode(value)


json_values = st.recursive(
    st.one_of(st.none(), st.booleans(), st.integers(), st.floats(allow_nan=False), texts),
    lambda inner: st.one_of(st.lists(inner, max_size=3), st.dictionaries(texts, inner, max_size=3)),
    max_leaves=10,
)


@pytest.mark.slow
@settings(max_examples=200, deadline=None)
@given(st.sampled_from(["Pod", "Service", "Deployment", "Node"]), st.data())
def test_any_json_is_an_object_or_a_bad_request(kind: str, data: st.DataObject) -> None:
    cls = kinds.by_name(kind).cls
    names = st.sampled_from(list(fields_of(cls)) + list(fields_of(type(cls().spec))))
    value = data.draw(
        st.dictionaries(st.one_of(names, texts), st.one_of(json_values, st.dictionaries(names, json_values)))
    )
    try:
        obj, _ = codec.read(kind, value)
    except BadRequest:
        return
    assert codec.decode(kind, codec.encode(obj)) == obj
