"""Generate the OpenAPI v3 documents, one per group and version, from the models and the registry of kinds.

They provide the descriptions for ``kubectl explain``, and the schemas for tools that generate clients or tests. A PATCH
operation with a fieldValidation parameter signals to ``kubectl apply`` and Helm that the server validates fields.
Source: Kubernetes, "OpenAPI".
"""

from __future__ import annotations

from collections.abc import Sequence
from functools import cache
from hashlib import sha256
from typing import Any

import msgspec

from orchestr8 import __version__
from orchestr8.api import kinds
from orchestr8.api.custom.kind import CustomKind
from orchestr8.api.machinery.kind import Kind
from orchestr8.api.openapi.paths import api_path, paths_of
from orchestr8.api.openapi.schemas import custom_schemas, schemas_of


def group_versions() -> tuple[tuple[str, str], ...]:
    """Return every (group, version) that has a document."""
    return kinds.group_versions()


def index(served: Sequence[CustomKind] = ()) -> dict[str, Any]:
    """Return the response of ``/openapi/v3``: each document's path, with a hash that clients use for caching.

    ``served`` are the existing custom kinds.
    """
    hashes = {api_path(*each): _hash(*each) for each in group_versions()}
    for group, version in dict.fromkeys((kind.group, kind.version) for kind in served):
        editions = [kind.edition for kind in served if (kind.group, kind.version) == (group, version)]
        hashes[api_path(group, version)] = sha256(" ".join((__version__, *editions)).encode()).hexdigest().upper()
    return {
        "paths": {where: {"serverRelativeURL": f"/openapi/v3/{where}?hash={hash_}"} for where, hash_ in hashes.items()}
    }


@cache
def _hash(group: str, version: str) -> str:
    return sha256(text(group, version)).hexdigest().upper()


@cache
def text(group: str, version: str) -> bytes:
    """Return the document as JSON.

    Only this form is cached, because it needs a tenth of the memory. Raises KeyError as ``document`` does.
    """
    return msgspec.json.encode(document(group, version))


def document(group: str, version: str) -> dict[str, Any]:
    """Return the OpenAPI v3 document of a group and version. Raises KeyError for one that is not served."""
    served = [kind for kind in kinds.SERVED if (kind.group, kind.version) == (group, version)]
    if not served:
        raise KeyError(f"{group}/{version}")
    return _document(served, schemas_of(served))


def custom_document(served: Sequence[CustomKind]) -> dict[str, Any]:
    """Return the document for the custom kinds of one group and version. Only clients cache it, by its hash."""
    return _document(served, custom_schemas(served))


def _document(served: Sequence[Kind], schemas: dict[str, Any]) -> dict[str, Any]:
    return {
        "openapi": "3.0.0",
        "info": {"title": "orchestr8", "version": __version__},
        "paths": {path: item for kind in served for path, item in paths_of(kind).items()},
        "components": {"schemas": schemas},
    }
