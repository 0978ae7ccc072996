"""Merge an object as `orchestr8 apply` does, so that the fields of other clients are kept."""

from __future__ import annotations

import contextlib
import copy
from collections.abc import Iterator

from orchestr8.api.apply import server_side
from orchestr8.api.apply.last_applied import KUBECTL, with_last_applied, with_updated_annotation
from orchestr8.api.patch import APPLY_PATCH, MERGE_PATCH
from orchestr8.api.validation.metadata import ANNOTATION_BYTES
from orchestr8.applications.objects import Document, annotations_of
from orchestr8.applications.plan import object_key
from orchestr8.master.apiserver.messages import HttpError
from orchestr8.master.apiserver.object_client import RequestRejected, is_autoscaled
from orchestr8.master.applications.requester import RequesterApi
from orchestr8.master.applications.typed import as_object


async def apply_object(api: RequesterApi, document: Document, live: Document | None, *, dry_run: bool) -> Document:
    """Return the result. Raises RequestRejected."""
    target = api.target(*object_key(document))
    document = document | {"metadata": document["metadata"] | {"namespace": api.namespace}}
    if live is not None and "replicas" in document.get("spec", ()) and is_autoscaled(api.view, target):
        document = document | {"spec": document["spec"] | {"replicas": as_object(live).spec.replicas}}
    annotated, layout = with_last_applied(document), server_side.layout_for(document)
    if sum(len(name) + len(text.encode()) for name, text in annotations_of(annotated).items()) > ANNOTATION_BYTES:
        annotated = document
    entries = server_side.take_over_dropped(live, document) if live is not None else []
    if live is not None and entries and not dry_run:
        metadata = {"managedFields": entries, "resourceVersion": as_object(live).metadata.resource_version}
        await api.client.request("PATCH", target, {"metadata": metadata}, MERGE_PATCH)
    # The server cannot merge a list with a repeated key, such as one port on two addresses.
    distinct = _with_sources_of(live or {}, server_side.without_repeated_keys(layout, annotated))
    query = {"fieldManager": KUBECTL, "fieldValidation": "Strict", "force": "true"}
    is_trial = dry_run or distinct != annotated
    result = await api.client.request("PATCH", target, distinct, APPLY_PATCH, dryRun="All" if is_trial else "", **query)
    api.warn(*api.client.warnings)
    if entries and dry_run:
        result = server_side.without_dropped(result, document, entries)
    elif distinct == annotated:
        return result
    result = server_side.with_repeated_keys(layout, result, annotated) if live is not None else annotated
    # The trial has recorded the live sources as applied, and their values may be secret by now.
    result = with_updated_annotation(_with_sources_of(annotated, result), document)
    return await (api.validate(result) if dry_run else api.write(result))


def _with_sources_of(other: Document, document: Document) -> Document:
    """Return the workload with the other's variables and volumes where they have another kind of source.

    A merge would give them both sources, as when a rollback or `set env` has written a value that is now in a Secret.
    """
    if "template" not in document.get("spec", ()):
        return document
    result, theirs = copy.deepcopy(document), dict(_sourced_items(other))
    for key, item in _sourced_items(result):
        if key in theirs and _source_kind(theirs[key]) != _source_kind(item):
            item.clear()
            item.update(theirs[key])
    return result


def _sourced_items(workload: Document) -> Iterator[tuple[tuple[str, str], Document]]:
    pod = workload.get("spec", {}).get("template", {}).get("spec", {})
    yield from ((("", each["name"]), each) for each in pod.get("volumes", ()))
    for container in pod.get("containers", ()):
        yield from (((container["name"], each["name"]), each) for each in container.get("env", ()))


def _source_kind(item: Document) -> set[str]:
    return {*item, *item.get("valueFrom", ())} - {"value"}


@contextlib.contextmanager
def naming_object(where: str, document: Document) -> Iterator[None]:
    """Name the user's files and the object in a rejection, because the user has not written the object itself."""
    try:
        yield
    except RequestRejected as error:
        if not where:
            raise
        status, reason = (422, "Invalid") if error.status == 400 else (error.status, error.reason)
        raise HttpError(status, reason, f"{where}: {' '.join(object_key(document))}: {error.message}") from error
