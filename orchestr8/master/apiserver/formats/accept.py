"""Read which other forms of objects a client accepts: tables, or metadata alone.

Source: Kubernetes, "API Concepts", alternate representations of resources.
"""

from __future__ import annotations

from typing import NamedTuple

META_VERSIONS = ("v1", "v1beta1")


class MetaMediaType(NamedTuple):
    """Hold a media type like ``application/json;as=Table;g=meta.k8s.io;v=v1``: its name, ``as`` and ``v``."""

    name: str
    kind: str
    version: str


def meta_media_types(accept: str) -> list[MetaMediaType]:
    """Return the media types of an Accept header that name a kind of meta.k8s.io, in their order."""
    found = []
    for part in accept.split(","):
        name, *parameters = (piece.strip() for piece in part.split(";"))
        values = dict(parameter.partition("=")[::2] for parameter in parameters)
        if values.get("g") == "meta.k8s.io":
            found.append(MetaMediaType(name, values.get("as", ""), values.get("v", "")))
    return found
