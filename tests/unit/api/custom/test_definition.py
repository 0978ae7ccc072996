"""Tests of CRD validation, which reports mistakes when the CRD is written rather than when it is used."""

from __future__ import annotations

from typing import Any

import msgspec
import pytest

from orchestr8.api.custom.definition import CustomResourceDefinition
from orchestr8.api.custom.kind import kinds_of, version_sort_key
from orchestr8.api.custom.shape import shape_of
from orchestr8.api.machinery.shape import members
from orchestr8.api.validation.objects import validate_create
from tests.support.api.custom.schemas import definition

TEXT, NUMBER = {"type": "string"}, {"type": "integer"}
ASKED = {"clientConfig": {"service": {"namespace": "a", "name": "b"}}, "conversionReviewVersions": ["v1"]}
LIST = {"type": "array", "items": {"type": "object", "properties": {"k": TEXT}, "required": ["k"]}}


def fields(crd: CustomResourceDefinition) -> list[str]:
    short = "spec.versions[0].schema.openAPIV3Schema"
    return [cause.field.replace(short, "$") for cause in validate_create(crd)]


def test_defaults_follow_from_the_kind() -> None:
    names = definition().spec.names
    assert (names.singular, names.list_kind) == ("thing", "ThingList")


@pytest.mark.parametrize(
    ("spec", "where"),
    [
        ({"group": "example"}, ["metadata.name", "spec.group"]),
        ({"group": "things.k8s.io"}, ["metadata.name", "metadata.annotations[api-approved.kubernetes.io]"]),
        ({"group": "storage.k8s.io"}, ["metadata.name", "spec.group"]),
        ({"scope": "World"}, ["spec.scope"]),
        ({"names": {"plural": "things", "kind": "Thing", "listKind": "Thing"}}, ["spec.names.listKind"]),
        ({"names": {"plural": "things", "kind": "Thing", "shortNames": ["T"]}}, ["spec.names.shortNames[0]"]),
        ({"conversion": {"strategy": "Ask"}}, ["spec.conversion.strategy"]),
        ({"conversion": {"strategy": "Webhook"}}, ["spec.conversion.webhook.clientConfig"]),
        ({"conversion": {"strategy": "Webhook", "webhook": ASKED}}, []),
        ({"conversion": {"strategy": "None", "webhook": ASKED}}, ["spec.conversion.webhook"]),
        (
            {"conversion": {"strategy": "Webhook", "webhook": {**ASKED, "conversionReviewVersions": ["v1beta1"]}}},
            [],
        ),
        (
            {"conversion": {"strategy": "Webhook", "webhook": {**ASKED, "conversionReviewVersions": ["v2"]}}},
            ["spec.conversion.webhook.conversionReviewVersions"],
        ),
        (
            {"conversion": {"strategy": "Webhook", "webhook": {**ASKED, "clientConfig": {"url": "http://a"}}}},
            ["spec.conversion.webhook.clientConfig.url"],
        ),
        ({"preserveUnknownFields": True}, ["spec.preserveUnknownFields"]),
        ({"versions": []}, ["spec.versions"]),
        (
            {"versions": [{"name": "V1", "storage": True}]},
            ["spec.versions[0].name", "$"],
        ),
    ],
)
def test_names_and_versions(spec: dict[str, Any], where: list[str]) -> None:
    assert fields(definition(spec)) == where


@pytest.mark.parametrize(
    ("schema", "where"),
    [
        ({"type": "string"}, ["$.type"]),
        ({"properties": {"a": {}}}, ["$.properties[a].type"]),
        ({"properties": {"a": {"x-kubernetes-preserve-unknown-fields": True}}}, []),
        ({"properties": {"a": {"type": "array"}}}, ["$.properties[a].items"]),
        ({"properties": {"a": {"type": "text"}}}, ["$.properties[a].type"]),
        ({"properties": {"a": {**TEXT, "pattern": "("}}}, ["$.properties[a].pattern"]),
        ({"properties": {"a": {**NUMBER, "default": "b"}}}, ["$.properties[a].default"]),
        ({"properties": {"a": {"type": "object", "default": {"b": 1}}}}, ["$.properties[a].default"]),
        ({"properties": {"a": TEXT}, "additionalProperties": TEXT}, ["$.additionalProperties"]),
        ({"properties": {"a": {**TEXT, "uniqueItems": True}}}, ["$.properties[a].uniqueItems"]),
        ({"properties": {"metadata": {"type": "object", "properties": {"labels": TEXT}}}}, ["$.properties[metadata]"]),
        ({"anyOf": [{"properties": {"a": {"minimum": 1}}}]}, ["$.anyOf[0].properties[a]"]),
        ({"properties": {"a": NUMBER}, "anyOf": [{"properties": {"a": {"minimum": 1}}}]}, []),
        ({"properties": {"a": NUMBER}, "anyOf": [{"properties": {"a": NUMBER}}]}, ["$.anyOf[0].properties[a].type"]),
        (
            {"properties": {"a": {"x-kubernetes-int-or-string": True, "anyOf": [TEXT, NUMBER]}}},
            [],
        ),
        (
            {"properties": {"a": {**LIST, "x-kubernetes-list-type": "map"}}},
            ["$.properties[a].x-kubernetes-list-map-keys"],
        ),
        ({"x-kubernetes-validations": [{"rule": "self."}]}, ["$.x-kubernetes-validations[0].rule"]),
        ({"x-kubernetes-validations": [{"rule": "1 + 1"}]}, ["$.x-kubernetes-validations[0].rule"]),
        (
            {
                "properties": {
                    "a": {"type": "array", "items": {**TEXT, "x-kubernetes-validations": [{"rule": "self == oldSelf"}]}}
                }
            },
            ["$.properties[a].items.x-kubernetes-validations[0].rule"],
        ),
    ],
)
def test_schemas_are_structural(schema: dict[str, Any], where: list[str]) -> None:
    assert fields(definition(**schema)) == where


def test_version_priority_matches_kubernetes() -> None:
    names = ["foo1", "v1alpha1", "v10beta3", "v2", "v1", "v11alpha2", "v10", "v3beta1", "foo10", "v12alpha1"]
    wanted = ["v10", "v2", "v1", "v10beta3", "v3beta1", "v12alpha1", "v11alpha2", "v1alpha1", "foo1", "foo10"]
    assert sorted(names, key=version_sort_key) == wanted


def test_a_schema_becomes_a_tree_of_shapes() -> None:
    ports = {**LIST, "x-kubernetes-list-type": "map", "x-kubernetes-list-map-keys": ["k"]}
    spec = {
        "type": "object",
        "properties": {"ports": ports, "labels": {"type": "object", "additionalProperties": TEXT}},
    }
    crd = definition(properties={"spec": spec})
    status = msgspec.structs.replace(crd.status, accepted_names=crd.spec.names)
    (kind,) = kinds_of(msgspec.structs.replace(crd, status=status))
    whole = members(shape_of(kind))
    assert "labels" in members(whole["metadata"].shape)
    inner = members(whole["spec"].shape)
    assert (inner["ports"].list_type, inner["ports"].map_keys) == ("map", ("k",))
    assert inner["labels"].shape.form == "map"
