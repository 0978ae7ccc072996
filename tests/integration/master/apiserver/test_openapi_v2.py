"""Tests of /openapi/v2 as JSON, comparing custom resource schemas with those that kube-apiserver publishes."""

from __future__ import annotations

import gzip
import json
import re
from typing import Any

from tests.cluster.api import until
from tests.kubernetes.server import Server
from tests.support.apiserver.local_api import Api
from tests.support.apiserver.versions.crontabs import DEFINITIONS, define, definition, version

KEEP = "x-kubernetes-preserve-unknown-fields"
TEXT = {"type": "string"}
SPEC = {
    "type": "object",
    "required": ["name", "maybe"],
    "oneOf": [{"required": ["name"]}, {"required": ["port"]}],
    "properties": {
        "name": {"type": "string", "description": "A name.", "pattern": "^a", "default": "a", "enum": ["a", "ab"]},
        "maybe": {"type": "object", "nullable": True, "properties": {"a": TEXT}},
        "port": {"x-kubernetes-int-or-string": True, "anyOf": [{"type": "integer"}, TEXT]},
        "free": {"type": "object", KEEP: True, "properties": {"a": TEXT}},
        "anything": {"type": "array", KEEP: True, "items": TEXT},
        "rows": {"type": "array", "items": {"type": "object", "properties": {"not": {**TEXT, "nullable": True}}}},
        "map": {"type": "object", "additionalProperties": {"type": "integer", "minimum": 1, "not": {"enum": [7]}}},
        "template": {"type": "object", "x-kubernetes-embedded-resource": True, "properties": {"spec": TEXT}},
        "whole": {"type": "object", "x-kubernetes-embedded-resource": True, KEEP: True},
    },
}


def without_common_words(schema: Any) -> Any:
    """Remove the descriptions of apiVersion, kind and metadata, which each server words differently."""
    if not isinstance(schema, dict):
        return schema
    return {
        key: {k: v for k, v in value.items() if k != "description"}
        if key in ("apiVersion", "kind", "metadata")
        else without_common_words(value)
        for key, value in schema.items()
    }


async def test_custom_kinds_are_published_as_kubernetes_publishes_them(api: Api, kubernetes_server: Server) -> None:
    free = {**version(), "schema": {"openAPIV3Schema": {"type": "object", KEEP: True}}}
    bodies = [
        definition(version(spec=SPEC), plural="swaggers", kind="Swagger"),
        definition(free, plural="freeswaggers", kind="FreeSwagger"),
    ]
    names, real = [f"com.example.stable.v1.{kind}" for kind in ("Swagger", "FreeSwagger")], kubernetes_server.api()
    assert not set(names) & (await api.request("GET", "/openapi/v2"))["definitions"].keys()
    for body in bodies:
        await define(api, body)
        real.request("POST", DEFINITIONS, body, timeout_seconds=30)
    theirs = until(
        "Kubernetes publishes the kinds",
        lambda: real.request("GET", "/openapi/v2", timeout_seconds=30)["definitions"],
        holds=lambda definitions: set(names) <= definitions.keys(),
        seconds=60,
    )
    ours = (await api.request("GET", "/openapi/v2"))["definitions"]
    for name in names:
        assert without_common_words(ours[name]) == without_common_words(theirs[name])
    for name in ("io.k8s.apimachinery.pkg.api.resource.Quantity", "io.k8s.apimachinery.pkg.util.intstr.IntOrString"):
        assert ours[name] | {"description": ""} == theirs[name] | {"description": ""}


async def test_document_has_no_dangling_refs_or_openapi_v3_constructs(api: Api) -> None:
    await define(api)
    document = await api.request("GET", "/openapi/v2")
    assert document["swagger"] == "2.0"
    text = json.dumps(document)
    referred = set(re.findall(r'"\$ref": "([^"]+)"', text))
    assert referred and referred <= {f"#/definitions/{name}" for name in document["definitions"]}
    assert not re.search(r'"(requestBody|content|allOf|oneOf|anyOf)": \[?\{"(required|application/json|\$ref)', text)
    create = document["paths"]["/apis/stable.example.com/v1/namespaces/{namespace}/crontabs"]["post"]
    parameters = {each["name"]: each for each in create["parameters"]}
    assert parameters["body"]["schema"] == {"$ref": "#/definitions/com.example.stable.v1.CronTab"}
    assert parameters["dryRun"]["type"] == "string"


async def test_document_is_compressed_only_for_clients_that_accept_gzip(api: Api) -> None:
    plain = await api.call("GET", "/openapi/v2", accept_encoding="identity, gzip;q=0")
    compressed = await api.call("GET", "/openapi/v2", accept_encoding="gzip, deflate")
    assert "content-encoding" not in plain.headers and plain.value["swagger"] == "2.0"
    assert compressed.headers["content-encoding"] == "gzip" and gzip.decompress(compressed.body) == plain.body
