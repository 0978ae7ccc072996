"""Assign external addresses to LoadBalancer Services, and select the node that announces each address.

If ClusterSettings has pools, each Service keeps a stable address from a pool, and one healthy node announces it. The
status records that node, for the workers and for the next leader. Without pools, a Service is reachable on the
addresses of the nodes that can serve it, and the older Service wins a port conflict. Services with another controller's
loadBalancerClass are ignored, and with ``requireClass`` so are Services without a class.

The announcing node does not change while it is healthy, because moving an address breaks its connections. A new node is
chosen by rendezvous hashing, so addresses spread over the nodes, every master makes the same choice, and losing a node
moves only its own addresses. A candidate must be Ready, send heartbeats, not be excluded by label and, with
externalTrafficPolicy Local, have an endpoint.

Source: Kubernetes' Service page, "type: LoadBalancer" and "Specifying class of load balancer implementation".
"""

from __future__ import annotations

import hashlib
from collections.abc import Collection, Iterable, Iterator
from datetime import datetime, timedelta

import msgspec

from orchestr8 import limits
from orchestr8.api.cluster.node import Node
from orchestr8.api.cluster.settings import ClusterSettings
from orchestr8.api.machinery import selectors
from orchestr8.api.machinery.conditions import condition_status, find_condition, transition_time
from orchestr8.api.meta import Condition
from orchestr8.api.network import load_balancer as api
from orchestr8.api.network import reservations
from orchestr8.api.network.load_balancer import EXCLUDED_LABEL
from orchestr8.api.network.service import SERVICE_NAME, EndpointSlice, LoadBalancerIngress, LoadBalancerStatus, Service
from orchestr8.api.network.sites import nodes_at_address, site_of
from orchestr8.master.controllers import Moment
from orchestr8.master.controllers.network.load_balancer_addresses import (
    AddressPools,
    NoAddressAvailable,
    NodePortAddresses,
)
from orchestr8.master.controllers.node.failure_detector import FailureDetector
from orchestr8.master.state import cluster_settings
from orchestr8.store.command import Key
from orchestr8.store.plan import Plan, PlannedEvent, UpdateStatus, Write
from orchestr8.store.view import Change, View
from orchestr8.util.clock import to_seconds

_ALL = Key("Service", "", "")
_TYPE = "LoadBalancer"
_OUR_CLASSES = (api.CLASS_POOL, api.CLASS_NODES)
_OVERWRITTEN = (
    "another load balancer, such as MetalLB, also sets this address. To leave Services without a class to it, "
    """run: orchestr8 patch clustersettings cluster --type merge -p '{"spec":{"loadBalancer":{"requireClass":true}}}'"""
)


class LoadBalancerState(msgspec.Struct, frozen=True):
    """A Service's external addresses, with the reason and message of its condition.

    ``announcer`` is "" if no node announces the addresses.
    """

    addresses: tuple[str, ...] = ()
    reason: str = ""
    message: str = ""

    @property
    def announcer(self) -> str:
        return self.message if self.reason == api.ANNOUNCED else ""


def decide(view: View, key: Key, now: Moment, detector: FailureDetector) -> Plan:
    """Reconcile all Services at once; ``key`` is constant."""
    services = sorted(filter(_is_relevant, view.list(Service)), key=_age)
    if not services:
        return Plan()
    nodes, cluster = view.list(Node), cluster_settings.cluster_settings(view)
    kept = reservations.host_reservations(cluster, nodes, view.get(EndpointSlice, *reservations.API_SERVICE))
    pools = AddressPools(cluster.spec.load_balancer, kept)
    classes = _OUR_CLASSES if cluster.spec.load_balancer.require_class else (*_OUR_CLASSES, None, "")
    managed = [each for each in services if _is_ours(each, classes) and each.metadata.deletion_timestamp is None]
    pools.reserve((each.metadata.uid, api.addresses(each)) for each in managed if _wants_pool(each, pools))
    announcers, ports = announcer_nodes(nodes, now, detector), NodePortAddresses(nodes, kept)
    writes: list[Write] = []
    events: list[PlannedEvent] = []
    announced = False
    for service in services:
        is_ours = _is_ours(service, classes)
        if is_ours and service.metadata.deletion_timestamp is None:
            state = _assign_addresses(view, service, pools, ports, announcers)
        elif not is_ours and find_condition(service, api.CONDITION) is not None:
            state = LoadBalancerState()
        else:
            continue
        announced = announced or bool(state.announcer)
        changed = _with_status(service, state, now.wall)
        if changed != service:
            writes.append(UpdateStatus(changed))
            events += _events(service, state)
    wake_at = now.wall + timedelta(seconds=announcers.recheck_seconds) if announced else None
    return Plan(tuple(writes), tuple(events), wake_at)


def affected(change: Change, view: View) -> Iterator[Key]:
    """Yield the controller's only key if the change can affect a load balancer."""
    sides = [side.obj if side is not None else None for side in (change.before, change.after)]
    if any(isinstance(each, Service) for each in sides):
        if any(isinstance(each, Service) and _is_relevant(each) for each in sides):
            yield _ALL
    elif any(isinstance(each, EndpointSlice) for each in sides):
        owners = [
            view.get(Service, each.metadata.namespace, each.metadata.labels.get(SERVICE_NAME, ""))
            for each in sides
            if isinstance(each, EndpointSlice)
        ]
        if any(owner is not None and owner.spec.needs_health_check_port for owner in owners):
            yield _ALL
    elif any(isinstance(each, ClusterSettings) for each in sides) or _relevant_fields(sides[0]) != _relevant_fields(
        sides[1]
    ):
        yield _ALL


def all_keys(view: View) -> Iterable[Key]:
    return (_ALL,)


def _assign_addresses(
    view: View, service: Service, pools: AddressPools, ports: NodePortAddresses, announcers: AnnouncerNodes
) -> LoadBalancerState:
    local = _nodes_with_endpoints(view, service) if service.spec.needs_health_check_port else None
    try:
        if not _wants_pool(service, pools):
            eligible = [name for name in announcers.nodes if local is None or name in local]
            addresses = ports.take(service, eligible)
            return LoadBalancerState(addresses, "NodeAddresses" if addresses else "NoHealthyNode", "")
        addresses = pools.take(service)
    except NoAddressAvailable as error:
        return LoadBalancerState((), "NoAddress", str(error))
    selector = pools.node_selector(addresses[0]).items()
    selected = [node for node in view.list(Node) if selector <= node.metadata.labels.items()]
    in_site = nodes_at_address(addresses[0], selected, api.announcer(service))
    if selected and not in_site:
        return LoadBalancerState(
            addresses, "NoHealthyNode", "the address fits several sites: set the pool's nodeSelector"
        )
    eligible = [name for name in announcers.nodes if name in in_site]
    serving = [name for name in eligible if local is None or name in local]
    node = choose_announcer(addresses[0], api.announcer(service), serving or eligible)
    return (
        LoadBalancerState(addresses, api.ANNOUNCED, node)
        if node
        else LoadBalancerState(addresses, "NoHealthyNode", "no node can announce the address")
    )


def _nodes_with_endpoints(view: View, service: Service) -> frozenset[str]:
    selector = selectors.from_labels({SERVICE_NAME: service.metadata.name})
    return nodes_with_endpoints(view.matching(EndpointSlice, service.metadata.namespace, selector))


def _is_relevant(service: Service) -> bool:
    return service.spec.type == _TYPE or find_condition(service, api.CONDITION) is not None


def _is_ours(service: Service, classes: Collection[str | None]) -> bool:
    return service.spec.type == _TYPE and service.spec.load_balancer_class in classes


def _wants_pool(service: Service, pools: AddressPools) -> bool:
    requested = service.spec.load_balancer_class
    return requested == api.CLASS_POOL or (bool(pools) and requested != api.CLASS_NODES)


def _with_status(service: Service, state: LoadBalancerState, now: datetime) -> Service:
    before = find_condition(service, api.CONDITION)
    others = tuple(each for each in service.status.conditions if each.type != api.CONDITION)
    conditions = others
    if state.reason:
        status = "True" if state.reason in (api.ANNOUNCED, "NodeAddresses") else "False"
        since = transition_time(before, status, to_seconds(now))
        condition = Condition(
            type=api.CONDITION, status=status, reason=state.reason, message=state.message,
            last_transition_time=since,
        )  # fmt: skip
        conditions = (*others, condition)
    ingress = tuple(LoadBalancerIngress(ip=ip, ip_mode="VIP") for ip in state.addresses)
    changed = msgspec.structs.replace(
        service.status, conditions=conditions, load_balancer=LoadBalancerStatus(ingress=ingress)
    )
    same = conditions == service.status.conditions and state.addresses == api.addresses(service)
    return service if same else msgspec.structs.replace(service, status=changed)


def _events(service: Service, state: LoadBalancerState) -> Iterator[PlannedEvent]:
    before = find_condition(service, api.CONDITION)
    addresses = ", ".join(state.addresses)
    if state.addresses and state.addresses != api.addresses(service):
        yield PlannedEvent(service, "Normal", "AddressAssigned", f"externally reachable at {addresses}")
    if state.reason and state.addresses != api.addresses(service) and _was_overwritten(service):
        yield PlannedEvent(service, "Warning", "AddressOverwritten", _OVERWRITTEN)
    if state.announcer and state.announcer != api.announcer(service):
        yield PlannedEvent(service, "Normal", "NodeAssigned", f"{addresses} is announced by node {state.announcer}")
    if state.reason == "NoAddress" and (before is None or before.message != state.message):
        yield PlannedEvent(service, "Warning", "AddressNotAvailable", state.message)


def _was_overwritten(service: Service) -> bool:
    """Return whether a client removed or replaced the addresses that this controller set.

    Status that the cluster writes has no field manager, so a manager of the addresses is always a client.
    """
    condition = find_condition(service, api.CONDITION)
    if condition is None:
        return False
    was_removed = condition.status == "True" and not api.addresses(service)
    return was_removed or any(
        each.subresource == "status" and b'"f:ingress"' in bytes(each.fields_v1)
        for each in service.metadata.managed_fields
    )


def _relevant_fields(node: object) -> object:
    """Return the fields of a node that load balancers depend on."""
    if not isinstance(node, Node):
        return None
    return node.metadata.labels, node.status.addresses, condition_status(node, "Ready"), site_of(node)


def _age(service: Service) -> tuple[float, str]:
    return (service.metadata.created_seconds, service.metadata.uid)


class AnnouncerNodes(msgspec.Struct, frozen=True):
    """The nodes that can currently announce addresses.

    ``nodes`` holds their names. ``recheck_seconds`` is the earliest time at which one of them can exceed the
    heartbeat timeout.
    """

    nodes: tuple[str, ...]
    recheck_seconds: float


def announcer_nodes(nodes: Collection[Node], now: Moment, detector: FailureDetector) -> AnnouncerNodes:
    """Return the nodes that may announce addresses."""
    candidates = []
    recheck = limits.ANNOUNCER_SILENCE_SECONDS
    for node in nodes:
        name = node.metadata.name
        remaining_seconds = limits.ANNOUNCER_SILENCE_SECONDS - detector.silent_seconds(name, now)
        if remaining_seconds <= 0 or not node.is_ready or EXCLUDED_LABEL in node.metadata.labels:
            continue
        candidates.append(name)
        recheck = min(recheck, remaining_seconds)
    return AnnouncerNodes(tuple(candidates), recheck)


def nodes_with_endpoints(slices: Collection[EndpointSlice]) -> frozenset[str]:
    """Return the nodes with a ready endpoint or, if there are none, with a serving but terminating endpoint."""
    endpoints = [each for part in slices for each in part.endpoints if each.node_name]
    ready = frozenset(e.node_name or "" for e in endpoints if e.is_ready)
    return ready or frozenset(
        e.node_name or "" for e in endpoints if e.conditions and e.conditions.serving and e.conditions.terminating
    )


def choose_announcer(address: str, current: str, candidates: Collection[str]) -> str:
    """Return the node that should announce ``address``.

    ``current`` is "" if there is none yet. Without candidates it is kept, because no other node would be better.
    """
    if not candidates or current in candidates:
        return current
    return max(sorted(candidates), key=lambda node: hashlib.blake2b(f"{address} {node}".encode()).digest())
