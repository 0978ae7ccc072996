"""Warnings about string formats in a definition that Kubernetes does not recognise, in its API server's wording."""

from __future__ import annotations

from collections.abc import Iterator

from orchestr8.api.custom.definition import CustomResourceDefinition, schemas_of

# Dashes in format names are ignored.
_KNOWN = frozenset(
    {
        *("bsonobjectid", "byte", "cidr", "creditcard", "date", "datetime", "duration", "email", "hexcolor"),
        *("hostname", "ipv4", "ipv6", "isbn", "isbn10", "isbn13", "k8slongname", "k8sshortname", "mac", "password"),
        *("rgbcolor", "ssn", "uri", "uuid", "uuid3", "uuid4", "uuid5"),
    }
)


def format_warnings(definition: CustomResourceDefinition) -> Iterator[str]:
    """Yield one warning for each unknown format."""
    formats = {schema.format for _, schema, _ in schemas_of(definition) if schema.type == "string" and schema.format}
    unknown = (name for name in formats if name.replace("-", "") not in _KNOWN)
    return (f'unrecognized format "{name}"' for name in sorted(unknown))
