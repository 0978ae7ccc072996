"""Distribute the endpoints of a Service over EndpointSlices.

Each combination of address family and ports has its own slices. Existing endpoints stay in their slice and new ones
fill the gaps, so one change rewrites only one slice.

Source: Kubernetes, "EndpointSlices" (distribution of EndpointSlices).
"""

from __future__ import annotations

import hashlib
from collections.abc import Iterator
from typing import Any

import msgspec

from orchestr8.api.cluster.node import Node
from orchestr8.api.meta import ObjectMeta, owner_reference
from orchestr8.api.network.request_holds import HOLD_MARKS
from orchestr8.api.network.service import (
    SERVICE_NAME,
    Endpoint,
    EndpointHints,
    EndpointSlice,
    ForNode,
    ForZone,
    Service,
    SliceEndpointPort,
)
from orchestr8.api.well_known import ZONE_LABEL
from orchestr8.store.plan import Create, Remove, Update, Write

SLICE_ENDPOINTS = 100
MANAGED_BY = "endpointslice.kubernetes.io/managed-by"
MANAGER = "endpointslice-controller.k8s.io"
HEADLESS = "service.kubernetes.io/headless"

Ports = tuple[SliceEndpointPort, ...]
Group = tuple[str, Ports]  # address type
_SAME_ZONE = ("PreferClose", "PreferSameZone", "PreferSameNode")


def slice_writes(
    service: Service, slices: list[EndpointSlice], desired: dict[Group, dict[str, Endpoint]], marks: dict[str, str]
) -> Iterator[Write]:
    """Yield the writes that bring the existing ``slices`` to ``desired``, which maps group -> pod UID -> endpoint.

    ``marks`` are the annotations from request_holds.py.
    """
    meta = ObjectMeta(labels=_labels(service), annotations=marks)
    taken = {each.metadata.name for each in slices}
    # A Service without endpoints gets one empty slice, which shows that it has been reconciled.
    no_endpoints: dict[Group, dict[str, Endpoint]] = {((service.spec.ip_families or ("IPv4",))[0], ()): {}}
    for group, endpoints in (desired or no_endpoints).items():
        existing = [each for each in slices if (each.address_type, each.ports) == group]
        slices = [each for each in slices if (each.address_type, each.ports) != group]
        yield from _group_writes(service, meta, group, endpoints, existing, taken)
    for unused in slices:
        yield Remove(unused)


def _group_writes(
    service: Service,
    meta: ObjectMeta,
    group: Group,
    endpoints: dict[str, Endpoint],
    slices: list[EndpointSlice],
    taken: set[str],
) -> Iterator[Write]:
    """Yield the writes for one group. New endpoints fill the gaps in existing slices before new slices are created."""
    unplaced = dict(endpoints)
    filled: list[tuple[EndpointSlice, list[Endpoint]]] = []
    for each in slices:
        uids = [endpoint.target_ref.uid or "" for endpoint in each.endpoints if endpoint.target_ref is not None]
        filled.append((each, [unplaced.pop(uid) for uid in uids if uid in unplaced]))
    waiting = list(unplaced.values())
    for _, members in filled:
        free_slots = max(0, SLICE_ENDPOINTS - len(members))
        members.extend(waiting[:free_slots])
        waiting = waiting[free_slots:]
    used = [(each, members) for each, members in filled if members] or filled[:1]
    for each, members in filled:
        if (each, members) not in used:
            yield Remove(each)
            continue
        others = {key: value for key, value in each.metadata.annotations.items() if key not in HOLD_MARKS}
        own = msgspec.structs.replace(each.metadata, labels=meta.labels, annotations=others | meta.annotations)
        changed = msgspec.structs.replace(each, metadata=own, endpoints=tuple(members))
        if changed != each:
            yield Update(changed)
    while waiting or not filled:
        name = _slice_name(service, taken)
        taken.add(name)
        created = EndpointSlice(
            metadata=ObjectMeta(
                name=name,
                generate_name=f"{service.metadata.name}-",
                namespace=service.metadata.namespace,
                labels=meta.labels,
                annotations=meta.annotations,
                owner_references=(owner_reference(service),),
            ),
            address_type=group[0],
            ports=group[1],
            endpoints=tuple(waiting[:SLICE_ENDPOINTS]),
        )
        waiting = waiting[SLICE_ENDPOINTS:]
        filled.append((created, []))
        yield Create(created)


def _labels(service: Service) -> dict[str, str]:
    labels = {**service.metadata.labels, SERVICE_NAME: service.metadata.name, MANAGED_BY: MANAGER}
    if service.spec.is_headless:
        labels[HEADLESS] = ""
    return labels


def _slice_name(service: Service, taken: set[str]) -> str:
    """Return the first free name in a sequence derived from the Service's uid, which avoids randomness."""
    number = 0
    while True:
        digest = hashlib.blake2b(f"{service.metadata.uid}/{number}".encode(), digest_size=4).hexdigest()[:5]
        name = f"{service.metadata.name}-{digest}"
        if name not in taken:
            return name
        number += 1


def zone_of(node: Any) -> str:
    """Return the node's zone, or "" if it has none or ``node`` is None."""
    return node.metadata.labels.get(ZONE_LABEL, "") if isinstance(node, Node) else ""


def hints(service: Service, node: str, zone: str) -> EndpointHints | None:
    """Return the topology hints for an endpoint on ``node`` in ``zone`` ("" if none), or None if it needs none."""
    distribution = service.spec.traffic_distribution
    nodes = (ForNode(name=node),) if distribution == "PreferSameNode" and node else ()
    zones = (ForZone(name=zone),) if distribution in _SAME_ZONE and zone else ()
    return EndpointHints(for_nodes=nodes, for_zones=zones) if nodes or zones else None
