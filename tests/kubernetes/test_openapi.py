"""Compare the OpenAPI v2 document with kube-apiserver's, and use it with clients that validate manifests themselves."""

from __future__ import annotations

import json
import subprocess
from collections.abc import Iterator
from pathlib import Path
from typing import Any

import trio
import yaml

from orchestr8.api import kinds
from orchestr8.api.openapi.swagger import DocumentPart
from orchestr8.master.apiserver.formats import openapi_protobuf
from tests.cluster.api import until
from tests.kubernetes.comparison import Kubernetes, ServerPair
from tests.kubernetes.server import PROGRAM
from tests.support.api.valid_objects import GOOD
from tests.support.apiserver.kubectl import kubectl_for
from tests.support.apiserver.local_api import Api
from tests.support.apiserver.versions.crontabs import crontab, define, definition, version

PROTOBUF = "application/com.github.proto-openapi.spec.v2@v1.0+protobuf"
OLDEST_KUBECTL = PROGRAM.parents[2] / "kubernetes-client" / "usr" / "bin" / "kubectl"
PATHS, DEFINITIONS = 8, 9
ODD_SPEC = {
    "type": "object",
    "additionalProperties": True,
    "externalDocs": {"description": "More", "url": "https://example.com/"},
}
EVERY_KEYWORD = {
    "type": "object",
    "title": "Title",
    "required": ["name"],
    "properties": {
        "name": {"type": "string", "minLength": 1, "maxLength": 9, "pattern": ".", "enum": ["a", "ä"]},
        "count": {"type": "integer", "minimum": -1, "maximum": 9, "exclusiveMinimum": True, "exclusiveMaximum": True},
        "share": {"type": "number", "multipleOf": 0.5, "default": 1.5, "example": 2},
        "names": {"type": "array", "minItems": 1, "maxItems": 2, "items": {"type": "string", "format": "date"}},
        "map": {"type": "object", "minProperties": 1, "maxProperties": 2, "additionalProperties": {"type": "string"}},
        "port": {"x-kubernetes-int-or-string": True},
        "free": {"type": "array", "x-kubernetes-preserve-unknown-fields": True, "items": {"type": "string"}},
        "odd": ODD_SPEC,
    },
}


def wire_fields(data: bytes) -> Iterator[tuple[int, Any]]:
    """Yield the number and the value of each field of a protobuf message, without knowing its type."""
    position = 0

    def varint() -> int:
        nonlocal position
        value = shift = 0
        while True:
            byte, position = data[position], position + 1
            value, shift = value | (byte & 0x7F) << shift, shift + 7
            if byte < 0x80:
                return value

    while position < len(data):
        number, wire_type = divmod(varint(), 8)
        if wire_type == 0:
            yield number, varint()
        else:
            size = {1: lambda: 8, 2: varint}[wire_type]()
            yield number, data[position : (position := position + size)]


def entries(document: bytes, section: int) -> dict[str, bytes]:
    parts = (value for number, value in wire_fields(document) if number == section)
    named = (dict(wire_fields(entry)) for part in parts for _, entry in wire_fields(part))
    return {each[1].decode(): each[2] for each in named}


def is_same(ours: Any, theirs: Any, *, omitted: tuple[int, ...] = ()) -> bool:
    """Return whether two messages are equal, apart from the order of their fields and the style of YAML text."""
    if ours == theirs:
        return True
    try:
        if yaml.safe_load(ours) == yaml.safe_load(theirs):
            return True
    except yaml.YAMLError:
        pass
    one, other = (
        sorted((each for each in wire_fields(message) if each[0] not in omitted), key=lambda each: each[0])
        for message in (ours, theirs)
    )
    return [each[0] for each in one] == [each[0] for each in other] and all(
        is_same(first[1], second[1]) for first, second in zip(one, other, strict=True)
    )


async def test_definitions_are_encoded_as_kubernetes_encodes_them(kubernetes: Kubernetes) -> None:
    name = "com.example.stable.v1.Keyword"
    with kubernetes.defined(definition(version(spec=EVERY_KEYWORD), plural="keywords", kind="Keyword")):
        document = until_published(kubernetes, name)
        theirs = entries(kubernetes.download("/openapi/v2", PROTOBUF), DEFINITIONS)
    names = (name, "io.k8s.api.core.v1.Pod", "io.k8s.api.core.v1.PodSpec")
    encoded = openapi_protobuf.encode(
        DocumentPart("definitions", each, document["definitions"][each]) for each in names
    )
    ours = entries(b"".join(encoded), DEFINITIONS)
    assert [each for each in names if not is_same(ours[each], theirs[each])] == []
    assert not is_same(ours[names[1]], theirs[names[2]])


def until_published(kubernetes: Kubernetes, name: str) -> Any:
    return until(
        "Kubernetes publishes the kind",
        lambda: kubernetes.ask("GET", "/openapi/v2").value,
        holds=lambda document: name in document["definitions"],
        seconds=60,
    )


async def test_protobuf_has_every_path_and_definition_of_the_json() -> None:
    api = Api()
    await define(api)
    document, encoded = await api.request("GET", "/openapi/v2"), await api.call("GET", "/openapi/v2", accept=PROTOBUF)
    assert encoded.content_type == PROTOBUF.replace("@", ".")
    assert entries(encoded.body, PATHS).keys() == document["paths"].keys()
    assert entries(encoded.body, DEFINITIONS).keys() == document["definitions"].keys()


async def test_schemas_are_no_stricter_than_those_of_kubernetes(both: ServerPair) -> None:
    theirs, ours = (each.value["definitions"] for each in await both.ask("GET", "/openapi/v2"))

    def type_of(schema: dict[str, Any], definitions: dict[str, Any]) -> Any:
        schema = definitions[schema["$ref"].rpartition("/")[2]] if "$ref" in schema else schema
        return [type_of(schema["items"], definitions)] if "items" in schema else schema.get("type")

    stricter = []
    for name in theirs.keys() & ours.keys():
        required = set(ours[name].get("required", ())) - set(theirs[name].get("required", ()))
        stricter += [f"{name} requires {field}" for field in required]
        for field, schema in theirs[name].get("properties", {}).items():
            if type_of(ours[name]["properties"][field], ours) != type_of(schema, theirs):
                stricter.append(f"{name.rpartition('.')[2]}.{field} has another type")
    assert stricter == ["JSONSchemaProps.items has another type"]  # both servers reject a list of schemas


async def test_old_kubectl_validates_manifests_with_the_definitions(tmp_path: Path) -> None:
    api, custom = Api(), definition(version(spec=EVERY_KEYWORD))
    await define(api, custom)
    unprintable = {"type": "string", "enum": ["\x7f\x85\U0001f600"]}  # must not make the whole document unreadable
    await define(api, definition(version(spec=unprintable), plural="signs", kind="Sign"))
    async with kubectl_for(api, tmp_path) as kubectl:

        async def run(*words: str, items: Any = ()) -> str:
            command = [OLDEST_KUBECTL, f"--kubeconfig={kubectl.kubeconfig()}", f"--cache-dir={tmp_path}", *words]
            stdin = "\n".join(map(json.dumps, items)).encode()
            done = await trio.run_process(
                command, stdin=stdin, capture_stdout=True, stderr=subprocess.STDOUT, check=False
            )
            return done.stdout.decode()

        stored = [kind for kind in kinds.KINDS if kind.stored and kind.kind in GOOD.keys() - {custom["kind"]}]
        valid = [{**GOOD[kind.kind], "apiVersion": kind.api_version, "kind": kind.kind} for kind in stored]
        valid += [custom, crontab() | {"spec": {"name": "a", "port": 80, "free": ["a"], "odd": {"a": 1}}}]
        output = await run("create", "--dry-run=client", "-f", "-", items=valid)
        assert output.count("created (dry run)") == len(valid), output
        typo = {"apiVersion": "v1", "kind": "ConfigMap", "metadata": {"name": "c"}, "date": {}}
        assert 'unknown field "date"' in await run("create", "-f", "-", items=[typo])
        assert 'missing required field "name"' in await run("create", "-f", "-", items=[crontab(count=1)])
        assert "server dry run" in await run("apply", "--dry-run=server", "-f", "-", items=valid[-1:])
        assert "FIELD:    replicas <integer>" in await run("explain", "deployment.spec.replicas")
        assert "share" in (await kubectl("explain", "crontab.spec", "--output=plaintext-openapiv2")).stdout
