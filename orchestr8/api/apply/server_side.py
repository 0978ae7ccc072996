"""The parts of `kubectl apply` that server-side apply does not cover.

An annotation holds the last applied manifest, whichever tool applied it (api/apply/last_applied.py). Fields that it has
and the new manifest lacks must be removed. The server does not remove fields that other managers own, so we first take
ownership from the manager that wrote them (client-side apply or a user).

A list may also contain a duplicate key, such as an environment variable. The server rejects merges of such lists.
"""

from __future__ import annotations

import importlib
from functools import reduce
from typing import Any

from orchestr8.api.apply.field_sets import Fields, difference, union, without_below
from orchestr8.api.apply.last_applied import KUBECTL, last_applied, with_last_applied
from orchestr8.api.apply.layout import FREE, SERVER_METADATA, Layout, fields_of_value, layout_of
from orchestr8.api.apply.merge import prune_dropped
from orchestr8.api.meta import Object as Head
from orchestr8.api.well_known import DEPLOYMENT_REVISION

Object = dict[str, Any]

# Importing all kinds would take a third of the time of `orchestr8 apply`, so the common ones are found directly.
_MODEL_MODULES = {
    "v1 ConfigMap": "core.configuration",
    "v1 Namespace": "core.namespace",
    "v1 PersistentVolumeClaim": "storage.claim",
    "v1 Pod": "pods.pod",
    "v1 Secret": "core.configuration",
    "v1 Service": "network.service",
    "v1 ServiceAccount": "core.service_account",
    "apps/v1 Deployment": "workloads.replicas",
    "apps/v1 StatefulSet": "workloads.stateful",
    "batch/v1 CronJob": "workloads.jobs",
    "batch/v1 Job": "workloads.jobs",
    "networking.k8s.io/v1 Ingress": "network.ingress",
}


def layout_for(document: Object) -> Layout:
    """Return the layout of an object's fields. The client has no schema for a custom kind, so it allows any field."""
    if module := _MODEL_MODULES.get(f"{document.get('apiVersion')} {document.get('kind')}"):
        return layout_of(getattr(importlib.import_module(f"orchestr8.api.{module}"), document["kind"]))
    from orchestr8.api import kinds

    return layout_of(kinds.model_of(document) or Head)


def take_over_dropped(live: Object, document: Object) -> list[Object]:
    """Return managedFields in which we own every field that ``document`` drops, or [] if nothing changes.

    Other appliers keep their fields, and so do managers that write through subresources, such as autoscalers.
    """
    layout = layout_for(document)
    dropped = _dropped(layout, _manifest_fields(last_applied(live)), _manifest_fields(with_last_applied(document)))
    taken: Fields = {}
    others: list[Object] = []
    own_entry: Object = {"manager": KUBECTL, "operation": "Apply", "fieldsType": "FieldsV1", "fieldsV1": {}}
    for entry in live["metadata"].get("managedFields") or ():
        fields = entry.get("fieldsV1") or {}
        if (entry.get("manager"), entry.get("operation"), entry.get("subresource")) == (KUBECTL, "Apply", None):
            own_entry = entry
            continue
        if entry.get("operation") == "Update" and not entry.get("subresource"):
            remaining = without_below(fields, dropped)
            taken = union(taken, difference(fields, remaining))
            if not remaining:
                continue
            entry = {**entry, "fieldsV1": remaining}
        others.append(entry)
    if not taken:
        return []
    return [
        {**own_entry, "apiVersion": document["apiVersion"], "fieldsV1": union(own_entry["fieldsV1"], taken)},
        *others,
    ]


def without_dropped(value: Object, document: Object, entries: list[Object]) -> Object:
    """Return ``value`` without the fields that would be pruned if ``entries`` were its managers.

    The first entry belongs to the applier.
    """
    layout = layout_for(document)
    remaining = reduce(
        union,
        (entry["fieldsV1"] for entry in entries[1:]),
        fields_of_value(layout, _manifest_fields(with_last_applied(document))),
    )
    result: Object = prune_dropped(layout, value, entries[0]["fieldsV1"], remaining)
    return result


def without_repeated_keys(layout: Layout, config: Any) -> Any:
    """Return ``config`` with only the last of any list items that share a key."""
    parts = layout.parts(config)
    if parts is None:
        return config
    if isinstance(config, dict):
        return {name: without_repeated_keys(layout.below(f"f:{name}"), item) for name, item in config.items()}
    last = {layout.step(item): item for item in config}
    return [without_repeated_keys(layout.below(step), item) for step, item in last.items()]


def with_repeated_keys(layout: Layout, value: Any, config: Any) -> Any:
    """Put the lists with duplicate keys from ``config`` back into ``value``; undoes ``without_repeated_keys``."""
    parts, config_parts = layout.parts(value), layout.parts(config)
    if parts is None or config_parts is None:
        return value
    if isinstance(value, dict):
        return {
            name: with_repeated_keys(layout.below(f"f:{name}"), item, config[name]) if name in config else item
            for name, item in value.items()
        }
    if len(config_parts) < len(config):
        return [*config, *(item for item in value if layout.step(item) not in config_parts)]
    return [
        with_repeated_keys(layout.below(step), item, config_parts[step]) if step in config_parts else item
        for step, item in ((layout.step(item), item) for item in value)
    ]


def _dropped(layout: Layout, before: Any, now: Any) -> Fields:
    """Return the fields that ``before`` has and ``now`` lacks.

    A dropped object includes all its fields. For maps and lists, only the items that ``before`` names count.
    """
    fields: Fields = {}
    after = layout.parts(now) or {}
    for step, item in (layout.parts(before) or {}).items():
        layout_below = layout.below(step)
        if step in after:
            if layout_below is FREE and isinstance(item, list):
                inner, is_whole = (
                    {},
                    item != after[step],
                )  # only the server knows whether its items are managed separately
            else:
                inner, is_whole = _dropped(layout_below, item, after[step]), False
        else:
            named = layout_below is not FREE and layout_below.structure != "object"
            inner = {each: {} for each in layout_below.parts(item) or ()} if named else {}
            is_whole = not inner
        if inner or is_whole:
            fields[step] = inner
    return fields


def _manifest_fields(document: Object) -> Object:
    """Return the part of a manifest that field managers track."""
    metadata = {name: item for name, item in (document.get("metadata") or {}).items() if name not in SERVER_METADATA}
    fields = {name: item for name, item in document.items() if name not in ("apiVersion", "kind", "metadata", "status")}
    return {"metadata": metadata, **fields}


def user_content(value: Object | None) -> Object:
    """Return the user-written part of an object, without managedFields and what controllers add."""
    if value is None:
        return {}
    metadata = value["metadata"]
    annotations = {key: text for key, text in (metadata.get("annotations") or {}).items() if key != DEPLOYMENT_REVISION}
    written = {name: metadata.get(name) for name in ("labels", "finalizers", "ownerReferences")}
    fields = {name: item for name, item in value.items() if name not in ("metadata", "status")}
    return {**fields, "metadata": {**written, "annotations": annotations}}
