"""Separate what people write of an object from what the server and its controllers add. Pure."""

from __future__ import annotations

from typing import Any

from orchestr8.api.well_known import DEPLOYMENT_REVISION

Document = dict[str, Any]

_SERVER_METADATA = frozenset(
    {
        *("creationTimestamp", "deletionGracePeriodSeconds", "deletionTimestamp", "generation"),
        *("managedFields", "resourceVersion", "selfLink", "uid"),
    }
)
_RECORDS = frozenset({DEPLOYMENT_REVISION, "kubectl.kubernetes.io/last-applied-configuration"})


def authored_part(document: Document) -> Document:
    """Return the object without its status, and without the metadata and annotations that programs keep."""
    metadata = {name: item for name, item in document["metadata"].items() if name not in _SERVER_METADATA}
    annotations = {key: text for key, text in (metadata.pop("annotations", None) or {}).items() if key not in _RECORDS}
    if annotations:
        metadata["annotations"] = annotations
    return {**{name: item for name, item in document.items() if name != "status"}, "metadata": metadata}


def with_server_part(authored: Document, stored: Document) -> Document:
    """Return ``authored`` with all that ``authored_part`` leaves out of ``stored``."""
    whole, theirs = authored_part(authored), stored["metadata"]
    whole["metadata"] |= {name: item for name, item in theirs.items() if name in _SERVER_METADATA}
    if records := {key: text for key, text in (theirs.get("annotations") or {}).items() if key in _RECORDS}:
        whole["metadata"]["annotations"] = whole["metadata"].get("annotations", {}) | records
    return whole | ({"status": stored["status"]} if "status" in stored else {})
