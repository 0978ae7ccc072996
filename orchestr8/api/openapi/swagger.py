"""Generate the OpenAPI v2 (Swagger) document of the whole API from the v3 documents.

OpenAPI v2 cannot express oneOf or nullable, and clients reject whatever its schemas do not allow. A custom kind's
schema is therefore published without those parts, and without the properties of objects that preserve unknown fields.
Source: Kubernetes, "Extend the Kubernetes API with CustomResourceDefinitions" (compatibility with OpenAPI V2).
"""

from __future__ import annotations

from collections.abc import Iterator, Mapping, Sequence
from itertools import chain
from typing import Any, Literal, NamedTuple

import msgspec

from orchestr8 import __version__
from orchestr8.api import openapi
from orchestr8.api.custom.kind import CustomKind
from orchestr8.api.meta import ObjectMeta
from orchestr8.api.openapi.names import name_of, name_of_kind, reference
from orchestr8.api.openapi.schemas import type_properties

INFO = {"title": "orchestr8", "version": __version__}
_NOT_IN_V2 = frozenset({"allOf", "anyOf", "default", "not", "nullable", "oneOf"})
_PRESERVE_UNKNOWN = "x-kubernetes-preserve-unknown-fields"
_KINDS = "x-kubernetes-group-version-kind"
_COMMON_PROPERTIES = {
    **type_properties(),
    "metadata": reference(name_of(ObjectMeta)),
}


class DocumentPart(NamedTuple):
    """One entry of the document. The entries are generated one by one, because all of them would need much memory."""

    section: Literal["paths", "definitions"]
    name: str
    value: dict[str, Any]


def text(custom: Sequence[CustomKind]) -> bytes:
    """Return the document as JSON, with the built-in kinds and the given custom kinds."""
    sections: dict[str, dict[str, msgspec.Raw]] = {"paths": {}, "definitions": {}}
    for section, name, value in chain(built_in_parts(), custom_parts(custom)):
        sections[section][name] = msgspec.Raw(msgspec.json.encode(value))
    return msgspec.json.encode({"swagger": "2.0", "info": INFO, **sections})


def built_in_parts() -> Iterator[DocumentPart]:
    defined: set[str] = set()
    for group, version in openapi.group_versions():
        document = openapi.document(group, version)
        yield from _paths(document)
        for name, schema in document["components"]["schemas"].items():
            if name not in defined:
                defined.add(name)
                # Quantity and IntOrString can be strings or numbers, which v2 declares as string.
                yield DocumentPart("definitions", name, {"type": "string"} | _schema(schema))


def custom_parts(custom: Sequence[CustomKind]) -> Iterator[DocumentPart]:
    for kind in custom:
        document = openapi.custom_document([kind])
        yield from _paths(document)
        name, schemas = name_of_kind(kind), document["components"]["schemas"]
        free_form = {"type": "object", _KINDS: schemas[name][_KINDS]}
        yield DocumentPart(
            "definitions", name, free_form if schemas[name].get(_PRESERVE_UNKNOWN) else _schema(schemas[name])
        )
        yield DocumentPart("definitions", f"{name}List", _schema(schemas[f"{name}List"]))


def _schema(schema: Mapping[str, Any]) -> dict[str, Any]:
    """Convert a v3 schema to a v2 schema that is at least as permissive."""
    if len(all_of := schema.get("allOf", ())) == 1 and "$ref" in all_of[0]:
        schema = {**schema, **all_of[0]}
    published = {key: value for key, value in schema.items() if key not in _NOT_IN_V2}
    if "$ref" in schema:
        published["$ref"] = f"#/definitions/{schema['$ref'].rpartition('/')[2]}"
    if schema.get("nullable") or schema.get(_PRESERVE_UNKNOWN):
        published.pop("items", None)
        published.pop("properties", None)
        if schema.get("nullable") or published.get("type") in ("array", "object"):
            published.pop("type", None)
    required = [name for name in published.pop("required", ()) if not _may_be_null(schema, name)]
    if schema.get("x-kubernetes-embedded-resource") and not schema.get(_PRESERVE_UNKNOWN):
        published["properties"] = published.get("properties", {}) | _COMMON_PROPERTIES
        required += [name for name in ("kind", "apiVersion") if name not in required]
    if required:
        published["required"] = required
    if "properties" in published:
        published["properties"] = {name: _schema(each) for name, each in published["properties"].items()}
    for key in ("items", "additionalProperties"):
        if isinstance(published.get(key), dict):
            published[key] = _schema(published[key])
    return published


def _may_be_null(schema: Mapping[str, Any], field: str) -> bool:
    field_schema = schema.get("properties", {}).get(field) or schema.get("additionalProperties")
    return isinstance(field_schema, dict) and bool(field_schema.get("nullable"))


def _paths(document: Mapping[str, Any]) -> Iterator[DocumentPart]:
    for path, item in document["paths"].items():
        value = {key: _parameters(each) if key == "parameters" else _operation(each) for key, each in item.items()}
        yield DocumentPart("paths", path, value)


def _parameters(parameters: Sequence[Mapping[str, Any]]) -> list[dict[str, Any]]:
    return [{key: value for key, value in each.items() if key != "schema"} | each["schema"] for each in parameters]


def _operation(operation: Mapping[str, Any]) -> dict[str, Any]:
    published = {key: value for key, value in operation.items() if key != "requestBody"}
    parameters = _parameters(operation.get("parameters", ()))
    if body := operation.get("requestBody"):
        schemas = [each["schema"] for each in body["content"].values()]
        schema = _schema(schemas[0]) if all(each == schemas[0] for each in schemas) else {}
        published["consumes"] = list(body["content"])
        parameters.append({"name": "body", "in": "body", "required": body["required"], "schema": schema})
    if parameters:
        published["parameters"] = parameters
    published["produces"] = ["application/json"]
    published["responses"] = {
        code: {"description": each["description"], "schema": _schema(each["content"]["application/json"]["schema"])}
        for code, each in operation["responses"].items()
    }
    return published
