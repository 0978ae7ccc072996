"""Warn of formats of texts that a definition names and Kubernetes does not know. Source: its API server's answers."""

from __future__ import annotations

from collections.abc import Iterator

from orchestr8.api.custom.definition import CustomResourceDefinition, JSONSchemaProps

# Dashes in a format's name do not count.
_KNOWN = frozenset(
    {
        *("bsonobjectid", "byte", "cidr", "creditcard", "date", "datetime", "duration", "email", "hexcolor"),
        *("hostname", "ipv4", "ipv6", "isbn", "isbn10", "isbn13", "k8slongname", "k8sshortname", "mac", "password"),
        *("rgbcolor", "ssn", "uri", "uuid", "uuid3", "uuid4", "uuid5"),
    }
)


def format_warnings(definition: CustomResourceDefinition) -> Iterator[str]:
    """Yield one warning for each unknown format."""
    pending = [each.schema.open_api_v3_schema for each in definition.spec.versions if each.schema is not None]
    unknown: set[str] = set()
    while pending:
        if (schema := pending.pop()) is None:
            continue
        if schema.type == "string" and schema.format and schema.format.replace("-", "") not in _KNOWN:
            unknown.add(schema.format)
        pending += (*schema.properties.values(), schema.items)
        if isinstance(schema.additional_properties, JSONSchemaProps):
            pending.append(schema.additional_properties)
    return (f'unrecognized format "{name}"' for name in sorted(unknown))
