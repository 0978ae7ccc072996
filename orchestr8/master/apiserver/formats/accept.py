"""Parse the alternative representations in an Accept header: tables and metadata-only objects.

Source: Kubernetes, "API Concepts", alternate representations of resources.
"""

from __future__ import annotations

from typing import NamedTuple

META_VERSIONS = ("v1", "v1beta1")


class MetaMediaType(NamedTuple):
    """The name, ``as`` and ``v`` of a media type such as ``application/json;as=Table;g=meta.k8s.io;v=v1``."""

    name: str
    kind: str
    version: str


def meta_media_types(accept: str) -> list[MetaMediaType]:
    """Return the media types in an Accept header that request a meta.k8s.io kind, in order."""
    found = []
    for part in accept.split(","):
        name, *parameters = (token.strip() for token in part.split(";"))
        values = dict(parameter.partition("=")[::2] for parameter in parameters)
        if values.get("g") == "meta.k8s.io":
            found.append(MetaMediaType(name, values.get("as", ""), values.get("v", "")))
    return found
