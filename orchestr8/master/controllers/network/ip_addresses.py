"""Publish the Service range as the ServiceCIDR ``kubernetes``, and each cluster IP as an IPAddress. Pure.

These objects only reflect the allocations of service_addresses.py. Source: Kubernetes, "Extend Service IP Ranges".
"""

from __future__ import annotations

from collections.abc import Iterator

from orchestr8.api.fields import change
from orchestr8.api.meta import Condition, ObjectMeta
from orchestr8.api.network.ip_addresses import (
    IPAddress,
    IPAddressSpec,
    ParentReference,
    ServiceCIDR,
    ServiceCIDRSpec,
    ServiceCIDRStatus,
    canonical_address,
)
from orchestr8.api.network.service import Service
from orchestr8.master.controllers import Moment
from orchestr8.master.controllers.network.service_ranges import DEFAULT_RANGE, ServiceRanges
from orchestr8.master.state import cluster_settings
from orchestr8.store.command import Key
from orchestr8.store.plan import NOTHING, Create, Plan, Remove, Update
from orchestr8.store.view import Change, View
from orchestr8.util.addresses import parse_address
from orchestr8.util.clock import to_seconds

WATCHED_KINDS = ("Service", "IPAddress", "ServiceCIDR", "ClusterSettings")
_DEFAULT_RANGE = Key("ServiceCIDR", "", DEFAULT_RANGE)
_MANAGED_BY, _ALLOCATOR = "ipaddress.kubernetes.io/managed-by", "ipallocator.k8s.io"
_FAMILY = "ipaddress.kubernetes.io/ip-family"


def decide(view: View, key: Key, now: Moment, ranges: ServiceRanges) -> Plan:
    """Reconcile the ServiceCIDR or one IPAddress."""
    return _reconcile_range(view, now, ranges) if key == _DEFAULT_RANGE else _reconcile_address(view, key.name)


def affected(changed: Change, view: View) -> Iterator[Key]:
    if changed.key.kind == "Service":
        for side in (changed.before, changed.after):
            if side is not None and isinstance(side.obj, Service):
                yield from _address_keys(side.obj)
    elif changed.key.kind == "IPAddress":
        yield changed.key
    else:
        yield _DEFAULT_RANGE


def all_keys(view: View) -> Iterator[Key]:
    yield _DEFAULT_RANGE
    yield from (stored.key for stored in view.stored_list("IPAddress"))
    for service in view.list(Service):
        yield from _address_keys(service)


def _address_keys(service: Service) -> Iterator[Key]:
    return (Key("IPAddress", "", each) for each in service.spec.held_cluster_ips if not canonical_address(each))


def _reconcile_range(view: View, now: Moment, ranges: ServiceRanges) -> Plan:
    networks = ranges.with_ipv6(cluster_settings.cluster_settings(view).spec.network.service_cidr_v6).networks
    spec = ServiceCIDRSpec(cidrs=tuple(map(str, networks.values())))
    stored = view.get(ServiceCIDR, "", _DEFAULT_RANGE.name)
    if stored is not None:
        return NOTHING if stored.spec == spec else Plan((Update(change(stored, spec=spec)),))
    message = "Kubernetes default Service CIDR is ready"
    ready = Condition(type="Ready", status="True", message=message, last_transition_time=to_seconds(now.wall))
    status = ServiceCIDRStatus(conditions=(ready,))
    return Plan((Create(ServiceCIDR(metadata=ObjectMeta(name=_DEFAULT_RANGE.name), spec=spec, status=status)),))


def _reconcile_address(view: View, address: str) -> Plan:
    parents = [
        ParentReference(resource="services", namespace=each.metadata.namespace, name=each.metadata.name)
        for each in view.services_holding(address)
    ]
    stored = view.get(IPAddress, "", address)
    if stored is not None:
        is_outdated = stored.metadata.labels.get(_MANAGED_BY) == _ALLOCATOR and stored.spec.parent_ref not in parents
        return Plan((Remove(stored),)) if is_outdated else NOTHING
    if not parents:
        return NOTHING
    labels = {_FAMILY: f"IPv{parse_address(address).version}", _MANAGED_BY: _ALLOCATOR}
    spec = IPAddressSpec(parent_ref=parents[0])
    return Plan((Create(IPAddress(metadata=ObjectMeta(name=address, labels=labels), spec=spec)),))
