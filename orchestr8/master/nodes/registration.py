"""Merge a node's self-reported data into its Node object. Pure.

The node owns its status, its well-known labels and its volumes path. Users own all other labels, the taints,
``unschedulable`` and any extended resources that they added. Controllers own the pod CIDR. Conditions are merged by
type, so conditions that the node does not send are preserved.

Source: Kubernetes, "Nodes", and the NodeRestriction admission plugin for the labels that a node may set on itself.
"""

from __future__ import annotations

import datetime as dt

import msgspec

from orchestr8.api.cluster.extended_resources import DEVICES_ANNOTATION, advertised, device_resources
from orchestr8.api.cluster.node import AWAITS_HOST, Node, NodeCondition, NodeSpec, NodeStatus
from orchestr8.api.machinery import quantity
from orchestr8.api.machinery.conditions import transition_time
from orchestr8.api.meta import ObjectMeta, with_metadata
from orchestr8.api.network.sites import NAT_ANNOTATION, NO_NAT
from orchestr8.api.storage.volume import VOLUMES_PATH
from orchestr8.api.well_known import (
    ARCHITECTURE_LABEL,
    AUTOMATIC_UPDATES,
    DISK_FILLING_CONDITION,
    DRIVER_PROBLEM_CONDITION,
    HOSTNAME_LABEL,
    INSTANCE_TYPE_LABEL,
    OS_LABEL,
    READ_ONLY_VOLUME_CONDITION,
    REBOOT_REQUIRED,
    REGION_LABEL,
    ZONE_LABEL,
)
from orchestr8.errors import Cause, Invalid
from orchestr8.util.addresses import unicast_address
from orchestr8.util.clock import to_seconds

_TEMPORARY_CONDITIONS = frozenset(
    {DISK_FILLING_CONDITION, READ_ONLY_VOLUME_CONDITION, DRIVER_PROBLEM_CONDITION, REBOOT_REQUIRED, AUTOMATIC_UPDATES}
)
_PLATFORM_LABELS = (OS_LABEL, ARCHITECTURE_LABEL)
_PATH_CHARS_MAX = 1_024
_DEVICE_RESOURCES_MAX = 256
# A node must not be able to set the labels that users rely on to keep pods off it.
_RESERVED_DOMAINS = ("kubernetes.io", "k8s.io", "orchestr8.io")
_ALLOWED_RESERVED = frozenset({*_PLATFORM_LABELS, ZONE_LABEL, REGION_LABEL, INSTANCE_TYPE_LABEL})


def merged_registration(existing: Node | None, sent: Node, now: dt.datetime, uid: str) -> Node:
    """Return the Node after a registration; equal to ``existing`` if nothing changed.

    The first registration sets ``uid`` and the labels and taints that the worker was started with. After that, the
    labels and taints belong to the user. Raises Invalid if a resource amount is not a valid quantity.
    """
    name = sent.metadata.name or ""
    _check_amounts(sent.status)
    own, annotations = _own_labels(sent), _own_annotations(sent)
    # Volumes find their node by this label, so the node does not choose it.
    own[HOSTNAME_LABEL] = name if existing is None else existing.metadata.labels.get(HOSTNAME_LABEL, name)
    if existing is None:
        labels = {key: value for key, value in sent.metadata.labels.items() if may_set_label(key)}
        created = to_seconds(now)
        metadata = ObjectMeta(
            name=name, uid=uid, creation_timestamp=created, labels={**labels, **own}, annotations=annotations
        )
        spec = NodeSpec(taints=sent.spec.taints, provider_id=sent.spec.provider_id)
        return _with_report(Node(metadata=metadata, spec=spec), sent.status, now)
    metadata_before = existing.metadata
    kept = {key: value for key, value in metadata_before.annotations.items() if key != AWAITS_HOST}
    metadata = msgspec.structs.replace(
        metadata_before, labels={**metadata_before.labels, **own}, annotations={**kept, **annotations}
    )
    return _with_report(msgspec.structs.replace(existing, metadata=metadata), sent.status, now)


def detect_nat(sent: Node, local_ip: str, source_ip: str) -> str:
    """Return the NAT annotation for a connection that left from ``local_ip`` and arrived from ``source_ip``.

    A connection from another of the host's addresses says nothing about the node's own address, which may be on a VPN.
    """
    source = unicast_address(source_ip)
    return source if source and source != local_ip and local_ip in sent.internal_addresses else NO_NAT


def with_nat(node: Node, nat: str) -> Node:
    """Return the Node with the result of ``detect_nat``."""
    return with_metadata(node, annotations={**node.metadata.annotations, NAT_ANNOTATION: nat})


def merged_report(existing: Node, status: NodeStatus, now: dt.datetime) -> Node:
    """Return the Node after ``node.status``; equal to ``existing`` if nothing changed.

    Raises Invalid if a resource amount is not a valid quantity.
    """
    _check_amounts(status)
    return _with_report(existing, status, now)


def _with_report(node: Node, status: NodeStatus, now: dt.datetime) -> Node:
    """Return the Node with the reported status, preserving extended resources that others added."""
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
    """Return the new status with the conditions of both. A transition time only changes with its condition's status.

    A worker that has just started does not report its overlay yet, so the old one is kept. Its keys are still in use,
    and without them the other nodes would tear down its tunnels. The lists of CSI volumes have other writers.
    """
    ended = _TEMPORARY_CONDITIONS - {each.type for each in new.conditions}
    conditions = {condition.type: condition for condition in old.conditions if condition.type not in ended}
    for condition in new.conditions:
        conditions[condition.type] = _with_transition_time(conditions.get(condition.type), condition, now)
    overlay = new.overlay if new.overlay is not None else old.overlay
    return msgspec.structs.replace(
        new,
        conditions=tuple(conditions.values()),
        overlay=overlay,
        volumes_in_use=old.volumes_in_use,
        volumes_attached=old.volumes_attached,
    )


def _with_transition_time(old: NodeCondition | None, new: NodeCondition, now: dt.datetime) -> NodeCondition:
    # Storing lastHeartbeatTime would turn every report into a write, so heartbeats are kept in memory instead.
    changed_at = transition_time(old, new.status, to_seconds(now))
    return msgspec.structs.replace(new, last_transition_time=changed_at, last_heartbeat_time=None)


def _own_labels(sent: Node) -> dict[str, str]:
    info = sent.status.node_info
    system = info.operating_system if info is not None and info.operating_system else "linux"
    values = (system, info.architecture if info is not None else "")
    own = {key: value for key, value in zip(_PLATFORM_LABELS, values, strict=True) if value}
    # some charts still select on the beta labels
    return own | {f"beta.{key}": value for key, value in own.items()}


def _own_annotations(sent: Node) -> dict[str, str]:
    """Return the node's volumes path annotation, provided that it is an absolute path without ".."."""
    path = sent.metadata.annotations.get(VOLUMES_PATH, "")
    is_safe = path.startswith("/") and ".." not in path.split("/") and len(path) <= _PATH_CHARS_MAX
    return {VOLUMES_PATH: path} if is_safe else {}


def may_set_label(key: str) -> bool:
    """Return whether a node may set this label on itself."""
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
        raise Invalid("the node reported resource amounts that are not valid quantities", causes)
