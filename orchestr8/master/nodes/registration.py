"""Merge what a node reports about itself into its Node object. Pure.

The node owns its status, its well-known labels and the path of its volumes. Users own every other label, the taints,
``unschedulable`` and the extended resources that they have added; the controllers own the pod range. Conditions are
merged by type, so that one that the node does not send stays.

Source: Kubernetes, "Nodes", and the NodeRestriction admission plugin for the labels a node may give itself.
"""

from __future__ import annotations

import datetime as dt

import msgspec

from orchestr8.api import quantity
from orchestr8.api.cluster.extended_resources import DEVICES_ANNOTATION, advertised, device_resources
from orchestr8.api.cluster.node import Node, NodeCondition, NodeSpec, NodeStatus
from orchestr8.api.meta import ObjectMeta, with_metadata
from orchestr8.api.status import transition_time
from orchestr8.api.storage.volume import VOLUMES_PATH
from orchestr8.api.well_known import (
    ARCHITECTURE_LABEL,
    HOSTNAME_LABEL,
    INSTANCE_TYPE_LABEL,
    OS_LABEL,
    REGION_LABEL,
    ZONE_LABEL,
)
from orchestr8.clock import to_seconds
from orchestr8.errors import Cause, Invalid

_OWN_LABELS = (HOSTNAME_LABEL, OS_LABEL, ARCHITECTURE_LABEL)
_PATH_CHARS_MAX = 1_024
_DEVICE_RESOURCES_MAX = 256
# Labels by which users keep pods off a node must not be given by the node.
_RESERVED_DOMAINS = ("kubernetes.io", "k8s.io", "orchestr8.io")
_ALLOWED_RESERVED = frozenset(
    {
        *_OWN_LABELS,
        ZONE_LABEL,
        REGION_LABEL,
        INSTANCE_TYPE_LABEL,
    }
)


def merged_registration(existing: Node | None, sent: Node, now: dt.datetime, uid: str) -> Node:
    """Return the Node after a registration; equal to ``existing`` if nothing is new.

    The first registration takes the labels and taints that the worker was started with, and ``uid``; later they are the
    user's. Raises Invalid when amounts are no quantities.
    """
    name = sent.metadata.name or ""
    _check_amounts(sent.status)
    own, annotations = _own_labels(name, sent), _own_annotations(sent)
    if existing is None:
        labels = {key: value for key, value in sent.metadata.labels.items() if may_set_label(key)}
        created = to_seconds(now)
        metadata = ObjectMeta(
            name=name, uid=uid, creation_timestamp=created, labels={**labels, **own}, annotations=annotations
        )
        spec = NodeSpec(taints=sent.spec.taints, provider_id=sent.spec.provider_id)
        return _with_report(Node(metadata=metadata, spec=spec), sent.status, now)
    metadata_before = existing.metadata
    metadata = msgspec.structs.replace(
        metadata_before,
        labels={**metadata_before.labels, **own},
        annotations={**metadata_before.annotations, **annotations},
    )
    return _with_report(msgspec.structs.replace(existing, metadata=metadata), sent.status, now)


def merged_report(existing: Node, status: NodeStatus, now: dt.datetime) -> Node:
    """Return the Node after ``node.status``; equal to ``existing`` if nothing is new.

    Raises Invalid when amounts are no quantities.
    """
    _check_amounts(status)
    return _with_report(existing, status, now)


def _with_report(node: Node, status: NodeStatus, now: dt.datetime) -> Node:
    """Return the Node with the reported status, and with the extended resources that others have given it."""
    devices = device_resources(node).union(filter(quantity.is_extended, status.capacity))
    if devices:
        listed = ",".join(sorted(devices)[:_DEVICE_RESOURCES_MAX])
        node = with_metadata(node, annotations={**node.metadata.annotations, DEVICES_ANNOTATION: listed})
    status = msgspec.structs.replace(
        status,
        capacity=advertised(node, node.status.capacity) | status.capacity,
        allocatable=advertised(node, node.status.allocatable) | status.allocatable,
    )
    return msgspec.structs.replace(node, status=merged_status(node.status, status, now))


def merged_status(old: NodeStatus, new: NodeStatus, now: dt.datetime) -> NodeStatus:
    """Return the new status with the conditions of both; a transition time changes only with its condition's status.

    A worker that has just started knows nothing of its network yet. Its keys are in use all the same: without them the
    other nodes would take its tunnels down.
    """
    conditions = {condition.type: condition for condition in old.conditions}
    for condition in new.conditions:
        conditions[condition.type] = _transitioned(conditions.get(condition.type), condition, now)
    overlay = new.overlay if new.overlay is not None else old.overlay
    return msgspec.structs.replace(new, conditions=tuple(conditions.values()), overlay=overlay)


def _transitioned(old: NodeCondition | None, new: NodeCondition, now: dt.datetime) -> NodeCondition:
    # lastHeartbeatTime would make every report a write: heartbeats are kept in memory instead.
    changed_at = transition_time(old, new.status, to_seconds(now))
    return msgspec.structs.replace(new, last_transition_time=changed_at, last_heartbeat_time=None)


def _own_labels(name: str, sent: Node) -> dict[str, str]:
    info = sent.status.node_info
    hostname = sent.metadata.labels.get(HOSTNAME_LABEL, name)
    system = info.operating_system if info is not None and info.operating_system else "linux"
    values = (hostname, system, info.architecture if info is not None else "")
    own = {key: value for key, value in zip(_OWN_LABELS, values, strict=True) if value}
    return own | {f"beta.{key}": own[key] for key in _OWN_LABELS[1:] if key in own}  # charts still select by these


def _own_annotations(sent: Node) -> dict[str, str]:
    """Return the annotation with the path of the node's volumes, if that is an absolute path without ".."."""
    path = sent.metadata.annotations.get(VOLUMES_PATH, "")
    plain = path.startswith("/") and ".." not in path.split("/") and len(path) <= _PATH_CHARS_MAX
    return {VOLUMES_PATH: path} if plain else {}


def may_set_label(key: str) -> bool:
    """Return whether a node may give itself this label."""
    domain = key.rpartition("/")[0]
    reserved = any(domain == each or domain.endswith(f".{each}") for each in _RESERVED_DOMAINS)
    return key in _ALLOWED_RESERVED or not reserved


def _check_amounts(status: NodeStatus) -> None:
    causes = tuple(
        Cause(f"status.{field}[{name}]", f"{text[:64]!r} is not a quantity")
        for field, amounts in (("capacity", status.capacity), ("allocatable", status.allocatable))
        for name, text in amounts.items()
        if not quantity.is_valid(text)
    )
    if causes:
        raise Invalid("the node reports amounts that are no quantities", causes)
