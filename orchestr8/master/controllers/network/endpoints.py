"""Maintain each Service's EndpointSlices, which nodes route by, and its Endpoints, which users read.

A pod is an endpoint while it has an IP address and has not finished. The endpoint is ``serving`` when the pod is Ready,
and ``ready`` when the pod is also not terminating. Users manage the endpoints of Services without a selector.

Source: Kubernetes, "EndpointSlices".
"""

from __future__ import annotations

from collections.abc import Iterator
from typing import Any

import msgspec

from orchestr8.api.cluster.node import Node
from orchestr8.api.machinery import selectors
from orchestr8.api.meta import ObjectMeta, ObjectReference
from orchestr8.api.network.request_holds import HELD_SINCE
from orchestr8.api.network.service import (
    SERVICE_NAME,
    Endpoint,
    EndpointAddress,
    EndpointConditions,
    EndpointPort,
    Endpoints,
    EndpointSlice,
    EndpointSubset,
    Service,
    ServicePort,
    SliceEndpointPort,
)
from orchestr8.api.pods.pod import Pod
from orchestr8.api.workloads.replicas import Deployment
from orchestr8.master.controllers import Moment
from orchestr8.master.controllers.network import request_holds
from orchestr8.master.controllers.network.endpoint_slices import (
    HEADLESS,
    MANAGED_BY,
    MANAGER,
    Group,
    Ports,
    hints,
    slice_writes,
    zone_of,
)
from orchestr8.master.state.batches import key_of
from orchestr8.master.state.sleep import has_sleep_changed
from orchestr8.store.command import Key
from orchestr8.store.plan import NOTHING, Create, Plan, Remove, Update, Write
from orchestr8.store.view import Change, View

# Larger Endpoints objects are truncated (Kubernetes truncates at 1,000), because every change rewrites them in full.
ENDPOINTS_ADDRESSES = 250
_ENDPOINTS_MANAGED_BY = "endpoints.kubernetes.io/managed-by"
_ENDPOINTS_MANAGER = "endpoint-controller"
_OVER_CAPACITY = "endpoints.kubernetes.io/over-capacity"


class PodEndpoint(msgspec.Struct, frozen=True):
    """One pod of a Service, with its address in one family and its resolved ports."""

    pod: Pod
    family: str
    ports: Ports
    endpoint: Endpoint


def decide(view: View, key: Key, now: Moment) -> Plan:
    """Reconcile the endpoints of one Service, or delete its Endpoints if the Service no longer exists."""
    service = view.get(Service, key.namespace, key.name)
    existing = view.get(Endpoints, key.namespace, key.name)
    if service is None:
        ours = existing is not None and existing.metadata.labels.get(_ENDPOINTS_MANAGED_BY) == _ENDPOINTS_MANAGER
        return Plan((Remove(existing),)) if existing is not None and ours else NOTHING
    if service.metadata.deletion_timestamp is not None or not service.spec.selector:
        return NOTHING
    pod_endpoints = _collect_endpoints(view, service)
    slices = _managed_slices(view, key)
    desired: dict[Group, dict[str, Endpoint]] = {}
    for each in pod_endpoints:
        desired.setdefault((each.family, each.ports), {})[each.pod.metadata.uid] = each.endpoint
    primary = [each for each in pod_endpoints if each.family == _families(service)[0]]
    marks = request_holds.hold_marks(view, service, slices, [each.endpoint for each in pod_endpoints], now.wall)
    writes = (*slice_writes(service, slices, desired, marks), *_endpoints_writes(service, existing, primary))
    return Plan(writes, wake_at=now.wall + request_holds.RECHECK if HELD_SINCE in marks else None)


def has_outdated_slices(view: View, key: Key) -> bool:
    """Return whether this controller has yet to write a change of the Service's pods to its EndpointSlices."""
    service = view.get(Service, key.namespace, key.name)
    if service is None or service.metadata.deletion_timestamp is not None or not service.spec.selector:
        return False
    stored = {(each.addresses, each.conditions) for part in _managed_slices(view, key) for each in part.endpoints}
    return stored != {(each.endpoint.addresses, each.endpoint.conditions) for each in _collect_endpoints(view, service)}


def _managed_slices(view: View, key: Key) -> list[EndpointSlice]:
    return [
        each
        for each in view.matching(EndpointSlice, key.namespace, selectors.from_labels({SERVICE_NAME: key.name}))
        if each.metadata.labels.get(MANAGED_BY) == MANAGER and each.metadata.deletion_timestamp is None
    ]


def affected(change: Change, view: View) -> Iterator[Key]:
    """Yield the Services whose endpoints the change can affect."""
    kind, namespace, name = change.key
    if kind == "Pod":
        before = change.before.obj if change.before is not None else None
        after = change.after.obj if change.after is not None else None
        if _relevant_fields(before) != _relevant_fields(after):
            labels = [pod.metadata.labels for pod in (before, after) if isinstance(pod, Pod)]
            for each in labels if labels[0] != labels[-1] else labels[:1]:
                yield from map(key_of, view.services_selecting(namespace, each))
    elif kind == "EndpointSlice":
        for stored in (change.before, change.after):
            if stored is not None and SERVICE_NAME in stored.obj.metadata.labels:
                yield Key("Service", namespace, stored.obj.metadata.labels[SERVICE_NAME])
    elif kind == "Deployment":
        for stored in (change.before, change.after) if has_sleep_changed(change) else ():
            if stored is not None and isinstance(stored.obj, Deployment):
                yield from map(key_of, view.services_selecting(namespace, stored.obj.spec.template.metadata.labels))
    elif kind == "Node":
        if zone_of(change.before and change.before.obj) != zone_of(change.after and change.after.obj):
            yield from (stored.key for stored in view.stored_list("Service"))
    else:
        yield Key("Service", namespace, name)


def all_keys(view: View) -> Iterator[Key]:
    for kind in ("Service", "Endpoints"):
        for stored in view.stored_list(kind):
            yield Key("Service", stored.key.namespace, stored.key.name)


def _relevant_fields(pod: Any) -> Any:
    """Return the fields of a pod that endpoints depend on, or None until it has an IP address."""
    if not isinstance(pod, Pod) or not pod.status.pod_ip:
        return None
    meta, finished = pod.metadata, pod.has_finished
    terminating = meta.deletion_timestamp is not None
    addresses = (pod.status.pod_ip, pod.status.pod_ips)
    return (meta.labels, meta.uid, terminating, pod.spec.node_name, addresses, finished, pod.is_ready)


# -- Pod endpoints --


def _collect_endpoints(view: View, service: Service) -> list[PodEndpoint]:
    if service.spec.type == "ExternalName":
        return []
    endpoints: list[PodEndpoint] = []
    families = _families(service)
    selector = selectors.from_labels(service.spec.selector)
    for pod in view.matching(Pod, service.metadata.namespace, selector):
        if not pod.status.pod_ip or pod.has_finished:
            continue
        terminating = pod.metadata.deletion_timestamp is not None
        serving = pod.is_ready
        ready = bool(service.spec.publish_not_ready_addresses) or (serving and not terminating)
        zone = zone_of(view.get(Node, "", pod.spec.node_name or "")) or None
        endpoint = Endpoint(
            conditions=EndpointConditions(ready=ready, serving=serving, terminating=terminating),
            node_name=pod.spec.node_name,
            zone=zone,
            hints=hints(service, pod.spec.node_name or "", zone or "") if ready else None,
            hostname=pod.spec.hostname if pod.spec.hostname and pod.spec.subdomain == service.metadata.name else None,
            target_ref=_reference(pod),
        )
        ports = _ports(service, pod)
        for family in families:
            if address := _address(pod, family):
                at_address = msgspec.structs.replace(endpoint, addresses=(address,))
                endpoints.append(PodEndpoint(pod, family, ports, at_address))
    return endpoints


def _families(service: Service) -> tuple[str, ...]:
    return service.spec.ip_families or ("IPv4",)


def _address(pod: Pod, family: str) -> str:
    ips = (pod.status.pod_ip or "", *(each.ip for each in pod.status.pod_ips))
    return next((ip for ip in ips if ip and (":" in ip) == (family == "IPv6")), "")


def _reference(pod: Pod) -> ObjectReference:
    meta = pod.metadata
    return ObjectReference(kind="Pod", name=meta.name, namespace=meta.namespace, uid=meta.uid)


def _ports(service: Service, pod: Pod) -> Ports:
    ports: list[SliceEndpointPort] = []
    for port in service.spec.ports:
        number = find_target_port(port, pod)
        if number is not None:
            protocol = port.protocol or "TCP"
            ports.append(
                SliceEndpointPort(name=port.name or "", port=number, protocol=protocol, app_protocol=port.app_protocol)
            )
    return tuple(ports)


def find_target_port(port: ServicePort, pod: Pod) -> int | None:
    """Return the target port number, or None if the pod has no port with that name."""
    target = port.target_port
    if not isinstance(target, str) or not target:
        return target if isinstance(target, int) and target else port.port
    for container in (*pod.spec.containers, *pod.spec.sidecars):
        for each in container.ports:
            if each.name == target and (each.protocol or "TCP") == (port.protocol or "TCP"):
                return each.container_port
    return None


# -- Endpoints ----------------------------------------------------------------------------------------------------


def _endpoints_writes(
    service: Service, existing: Endpoints | None, pod_endpoints: list[PodEndpoint]
) -> Iterator[Write]:
    # If there are too many endpoints, keep the ready ones.
    included = (
        sorted(pod_endpoints, key=_not_ready)[:ENDPOINTS_ADDRESSES]
        if len(pod_endpoints) > ENDPOINTS_ADDRESSES
        else pod_endpoints
    )
    meta = existing.metadata if existing is not None else ObjectMeta()
    labels = {**service.metadata.labels, _ENDPOINTS_MANAGED_BY: _ENDPOINTS_MANAGER}
    if service.spec.is_headless:
        labels[HEADLESS] = ""
    annotations = {name: text for name, text in meta.annotations.items() if name != _OVER_CAPACITY}
    if len(included) < len(pod_endpoints):
        annotations[_OVER_CAPACITY] = "truncated"
    changed = Endpoints(
        metadata=msgspec.structs.replace(
            meta,
            name=service.metadata.name,
            namespace=service.metadata.namespace,
            labels=labels,
            annotations=annotations,
        ),
        subsets=_subsets([each for each in included if each.ports or not service.spec.ports]),
    )
    if existing is None:
        yield Create(changed)
    elif changed != existing:
        yield Update(changed)


def _subsets(pod_endpoints: list[PodEndpoint]) -> tuple[EndpointSubset, ...]:
    groups: dict[Ports, tuple[list[EndpointAddress], list[EndpointAddress]]] = {}
    for each in pod_endpoints:
        conditions = each.endpoint.conditions
        ready = conditions is not None and bool(conditions.ready)
        if conditions is not None and conditions.terminating and not ready:
            continue
        address = EndpointAddress(
            ip=each.endpoint.addresses[0],
            node_name=each.endpoint.node_name,
            hostname=each.endpoint.hostname,
            target_ref=each.endpoint.target_ref,
        )
        groups.setdefault(each.ports, ([], []))[0 if ready else 1].append(address)
    return tuple(
        EndpointSubset(
            addresses=tuple(sorted(ready, key=_ip)),
            not_ready_addresses=tuple(sorted(not_ready, key=_ip)),
            ports=tuple(
                EndpointPort(
                    name=port.name or None, port=port.port or 0, protocol=port.protocol, app_protocol=port.app_protocol
                )
                for port in ports
            ),
        )
        for ports, (ready, not_ready) in groups.items()
    )


def _not_ready(endpoint: PodEndpoint) -> bool:
    conditions = endpoint.endpoint.conditions
    return conditions is None or not conditions.ready


def _ip(address: EndpointAddress) -> str:
    return address.ip
