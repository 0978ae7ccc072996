"""Make identical subschemas of a CustomResourceDefinition share one decoded object. Pure.

Schemas cannot contain references, so a definition repeats a type wherever it uses it, and again in each version.
"""

from __future__ import annotations

import msgspec
from msgspec.structs import replace

from orchestr8 import limits
from orchestr8.api.custom.definition import CustomResourceDefinition, CustomResourceDefinitionVersion, JSONSchemaProps

# These bound the time and memory for one definition. Its remaining schemas are left as they are.
_VISITED_SCHEMAS, _VISITED_BYTES = 5_000, 8 * limits.MIB


def with_shared_schemas(definition: CustomResourceDefinition) -> CustomResourceDefinition:
    """Return a definition that encodes to the same JSON and needs less memory."""
    versions = tuple(map(_DistinctSchemas().share_in_version, definition.spec.versions))
    return replace(definition, spec=replace(definition.spec, versions=versions))


class _DistinctSchemas:
    """Schemas are compared as JSON, because ``==`` confuses the defaults 1, 1.0 and true."""

    def __init__(self) -> None:
        self._by_json: dict[bytes, JSONSchemaProps] = {}
        self._texts: dict[str, str] = {}
        self._visited = self._visited_bytes = 0

    def share_in_version(self, version: CustomResourceDefinitionVersion) -> CustomResourceDefinitionVersion:
        if version.schema is None or (root := version.schema.open_api_v3_schema) is None:
            return version
        return replace(version, schema=replace(version.schema, open_api_v3_schema=self._share(root)))

    def _share(self, schema: JSONSchemaProps) -> JSONSchemaProps:
        if self._visited >= _VISITED_SCHEMAS or self._visited_bytes >= _VISITED_BYTES:
            return schema
        json = msgspec.json.encode(schema)
        self._visited += 1
        self._visited_bytes += len(json)
        if json not in self._by_json:
            values = schema.additional_properties
            self._by_json[json] = replace(
                schema,
                additional_properties=self._share(values) if isinstance(values, JSONSchemaProps) else values,
                items=schema.items and self._share(schema.items),
                properties={name: self._share(each) for name, each in schema.properties.items()},
                type=schema.type and self._texts.setdefault(schema.type, schema.type),
            )
        return self._by_json[json]
