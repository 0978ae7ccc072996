"""Check that objects still have all the content that a release gave them."""

from __future__ import annotations

from collections.abc import Iterable, Iterator
from typing import Any

from orchestr8.applications.databases.engines import ENGINES

Document = dict[str, Any]

_CLUSTER_KINDS = ("ClusterSettings", "CustomResourceDefinition", "PersistentVolume", "StorageClass")
# The cluster replaces or expires these objects by itself.
_TRANSIENT_KINDS = ("Application", "EndpointSlice", "Endpoints", "Event", "Job", "Operation", "Pod")


def is_users(document: Document) -> bool:
    """Return whether a user's command created the object, and only a user's command would remove it."""
    kind, metadata = document["kind"], document["metadata"]
    if kind == "CustomResourceDefinition":
        return metadata["name"].endswith(".example.com")
    if document.get("type") == "kubernetes.io/tls":  # the cluster issues and renews the fixtures' certificates
        return False
    is_owned_by_transient = any(each["kind"] in _TRANSIENT_KINDS for each in metadata.get("ownerReferences", ()))
    if kind in _TRANSIENT_KINDS or is_owned_by_transient:
        return False
    return kind in _CLUSTER_KINDS or metadata.get("namespace") == "default"


def lost_fields(before: Iterable[Document], after: Iterable[Document]) -> list[str]:
    """Return the path of each value in ``before`` that is missing or different in ``after``.

    New fields are allowed. The status and the metadata, apart from the labels, belong to the cluster.
    """
    found = {_name(each): each for each in after}
    contents = {
        _name(each): {**each, "status": None, "metadata": {"labels": each["metadata"].get("labels")}} for each in before
    }
    assert contents, "there is nothing to compare"
    return [path for name, content in contents.items() for path in _differences(name, content, found.get(name))]


def _name(document: Document) -> str:
    metadata = document["metadata"]
    return f"{document['kind']}/{metadata.get('namespace', '')}/{metadata['name']}"


def _differences(path: str, before: Any, after: Any) -> Iterator[str]:
    if isinstance(before, dict) and isinstance(after, dict):
        for key, value in before.items():
            yield from _differences(f"{path}.{key}", value, after.get(key))
    elif isinstance(before, list) and isinstance(after, list) and len(before) == len(after):
        for index, pair in enumerate(zip(before, after, strict=True)):
            yield from _differences(f"{path}[{index}]", *pair)
    elif before is not None and before != after and not _is_migrated_script(path, after):
        yield f"{path}: {before!r} has become {after!r}"


def _is_migrated_script(path: str, value: Any) -> bool:
    """A migration gives each database the present start script of its engine, after which the fixtures name it."""
    workload, _, field = path.rpartition("/")[2].partition(".")
    engine = ENGINES.get(workload.partition("-")[0])
    return engine is not None and field == "spec.template.spec.containers[0].command[2]" and value == engine.start
