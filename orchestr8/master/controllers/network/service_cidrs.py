"""Maintain the Ready condition of added ServiceCIDRs, and block their deletion while Services need them. Pure.

Source: Kubernetes, "Extend Service IP Ranges".
"""

from __future__ import annotations

from collections.abc import Iterator

from orchestr8.api.cluster.node import Node
from orchestr8.api.fields import change
from orchestr8.api.machinery.conditions import find_condition, replace_condition, transition_time
from orchestr8.api.meta import Condition, Object, with_metadata, without_finalizer
from orchestr8.api.network.ip_addresses import ServiceCIDR, ServiceCIDRStatus
from orchestr8.api.network.reservations import API_SERVICE
from orchestr8.api.network.service import Service
from orchestr8.api.validation import syntax
from orchestr8.master.controllers import Moment
from orchestr8.master.controllers.network.service_ranges import (
    Obstacle,
    ServiceRanges,
    added_ranges,
    contains_usable_address,
    networks_of,
)
from orchestr8.master.state import cluster_settings
from orchestr8.master.state.batches import key_of
from orchestr8.store.command import Key
from orchestr8.store.plan import NOTHING, Plan, Update, UpdateStatus
from orchestr8.store.view import Change, View
from orchestr8.util.addresses import parse_address
from orchestr8.util.clock import to_seconds

WATCHED_KINDS = ("ServiceCIDR", "Service", "Node", "EndpointSlice", "ClusterSettings")
PROTECTION = "networking.k8s.io/service-cidr-finalizer"


def decide(view: View, key: Key, now: Moment, ranges: ServiceRanges) -> Plan:
    """Reconcile one added ServiceCIDR."""
    added = view.get(ServiceCIDR, "", key.name)
    if added is None:
        return NOTHING
    ranges = ranges.with_ipv6(cluster_settings.cluster_settings(view).spec.network.service_cidr_v6)
    is_protected = PROTECTION in added.metadata.finalizers
    if added.metadata.deletion_timestamp is None:
        if not is_protected:
            return Plan((Update(with_metadata(added, finalizers=(*added.metadata.finalizers, PROTECTION))),))
    elif not _is_needed(view, added, ranges):
        return Plan((Update(without_finalizer(added, PROTECTION)),)) if is_protected else NOTHING
    status = _status(added, ranges.obstacle(view, added), now)
    return NOTHING if status == added.status else Plan((UpdateStatus(change(added, status=status)),))


def affected(changed: Change, view: View) -> Iterator[Key]:
    kind = changed.key.kind
    if kind == "ServiceCIDR" or (view.count("ServiceCIDR") > 1 and _affects_ranges(changed)):
        for added in added_ranges(view):
            if kind != "Service" or added.metadata.deletion_timestamp is not None:
                yield key_of(added)


def all_keys(view: View) -> Iterator[Key]:
    return map(key_of, added_ranges(view))


def _affects_ranges(changed: Change) -> bool:
    if changed.key.kind == "EndpointSlice":
        return changed.key[1:] == API_SERVICE
    if changed.before is None or changed.after is None:
        return True
    return _relevant_fields(changed.before.obj) != _relevant_fields(changed.after.obj)


def _relevant_fields(obj: Object) -> object:
    if isinstance(obj, Node):
        return obj.status.addresses, obj.status.node_info
    return obj.spec.held_cluster_ips if isinstance(obj, Service) else obj


def _is_needed(view: View, deleted: ServiceCIDR, ranges: ServiceRanges) -> bool:
    """Return whether a Service has an address in this range that no other usable range contains."""
    own = networks_of(deleted)
    others = [each for family in ranges.networks for each in ranges.open_networks(view, family)]
    texts = (text for service in view.list(Service) for text in service.spec.held_cluster_ips)
    held = (parse_address(text) for text in texts if not syntax.address(text))
    inside = (address for address in held if any(contains_usable_address(each, address) for each in own))
    return any(not any(contains_usable_address(each, address) for each in others) for address in inside)


def _status(added: ServiceCIDR, obstacle: Obstacle | None, now: Moment) -> ServiceCIDRStatus:
    status = "True" if obstacle is None else "False"
    ready = Condition(
        type="Ready",
        status=status,
        reason="" if obstacle is None else obstacle.reason,
        message="Kubernetes Service CIDR is ready" if obstacle is None else obstacle.message,
        last_transition_time=transition_time(find_condition(added, "Ready"), status, to_seconds(now.wall)),
    )
    return ServiceCIDRStatus(conditions=replace_condition(added.status.conditions, ready))
