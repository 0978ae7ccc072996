"""Builders of schemas and CustomResourceDefinitions as clients write them."""

from __future__ import annotations

from typing import Any

import msgspec

from orchestr8.api.custom.definition import CustomResourceDefinition, JSONSchemaProps
from orchestr8.api.encoding import codec
from orchestr8.api.machinery.defaults import apply_defaults


def schema(**fields: Any) -> JSONSchemaProps:
    return msgspec.convert(fields, JSONSchemaProps)


def definition(spec: dict[str, Any] | None = None, **schema_fields: Any) -> CustomResourceDefinition:
    """Return a CRD of Things with the schema ``schema_fields``. ``spec`` overrides fields of the valid default."""
    version = {
        "name": "v1",
        "served": True,
        "storage": True,
        "schema": {"openAPIV3Schema": {"type": "object", **schema_fields}},
    }
    names = {"plural": "things", "kind": "Thing"}
    whole = {"group": "example.com", "scope": "Cluster", "names": names, "versions": [version], **(spec or {})}
    body = {"metadata": {"name": "things.example.com"}, "spec": whole}
    crd: CustomResourceDefinition = apply_defaults(codec.from_builtins("CustomResourceDefinition", body))
    return crd
