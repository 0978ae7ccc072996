"""Decide where Services of type LoadBalancer are reached from outside: their addresses, and who announces them.

With pools in ClusterSettings each Service holds an address of one, the same for as long as it wants it, and one healthy
node announces it. The status names that node, so that every node knows and a new leader goes on from there. Without
pools a Service is reached on the addresses of the nodes that can serve it; of two Services that want one port there the
older has it. A Service with a loadBalancerClass that is not ours is left to its own controller.

The announcing node stays as long as it is healthy: an address that moves breaks the connections through it. Otherwise
the address and the nodes' names decide on an order, so that addresses spread over the nodes, every master makes the
same choice, and the loss of a node moves only its own addresses. A node is a candidate while it is Ready, heard of, not
excluded by label and, where traffic may not leave the node that it reached, has an endpoint.

Source: Kubernetes' Service page, "type: LoadBalancer" and "Specifying class of load balancer implementation".
"""

from __future__ import annotations

import hashlib
from collections.abc import Collection, Iterable, Iterator, Mapping
from datetime import datetime, timedelta

import msgspec

from orchestr8 import limits
from orchestr8.api import selectors
from orchestr8.api.cluster.node import Node
from orchestr8.api.cluster.settings import ClusterSettings
from orchestr8.api.meta import Condition
from orchestr8.api.network import load_balancer as api
from orchestr8.api.network import reservations
from orchestr8.api.network.load_balancer import EXCLUDED_LABEL
from orchestr8.api.network.service import SERVICE_NAME, EndpointSlice, LoadBalancerIngress, LoadBalancerStatus, Service
from orchestr8.api.status import condition_status, find_condition, transition_time
from orchestr8.clock import to_seconds
from orchestr8.master import settings
from orchestr8.master.controllers import Moment
from orchestr8.master.controllers.failure_detector import FailureDetector
from orchestr8.master.controllers.load_balancer_addresses import AddressPools, NoAddressAvailable, NodePortAddresses
from orchestr8.store.command import Key
from orchestr8.store.plan import Plan, PlannedEvent, UpdateStatus, Write
from orchestr8.store.view import Change, View

_ALL = Key("Service", "", "")
_TYPE = "LoadBalancer"


class LoadBalancerState(msgspec.Struct, frozen=True):
    """Says how a Service is reached.

    ``reason`` and ``message`` are the condition's; ``announcer`` "": not announced.
    """

    addresses: tuple[str, ...] = ()
    reason: str = ""
    message: str = ""

    @property
    def announcer(self) -> str:
        return self.message if self.reason == api.ANNOUNCED else ""


def decide(view: View, key: Key, now: Moment, detector: FailureDetector) -> Plan:
    """Plan all Services at once; ``key`` is always the same."""
    nodes, wanted = view.list(Node), settings.cluster_settings(view)
    kept = reservations.host_reservations(wanted, nodes, view.get(EndpointSlice, *reservations.API_SERVICE))
    pools = AddressPools(wanted.spec.load_balancer, kept)
    services = sorted(view.list(Service), key=_age)
    mine = [each for each in services if _is_ours(each)]
    pools.reserve((each.metadata.uid, api.addresses(each)) for each in mine if _wants_pool(each, pools))
    fit, ports = announcer_nodes(nodes, now, detector), NodePortAddresses(nodes, kept)
    writes: list[Write] = []
    notes: list[PlannedEvent] = []
    announced = False
    for service in services:
        if _is_ours(service):
            reached = _reached(view, service, pools, ports, fit)
        elif service.spec.type != _TYPE and find_condition(service, api.CONDITION) is not None:
            reached = LoadBalancerState()
        else:
            continue
        announced = announced or bool(reached.announcer)
        changed = _with_status(service, reached, now.wall)
        if changed != service:
            writes.append(UpdateStatus(changed))
            notes += _notes(service, reached)
    wake_at = now.wall + timedelta(seconds=fit.look_again_seconds) if announced else None
    return Plan(tuple(writes), tuple(notes), wake_at)


def affected(change: Change, view: View) -> Iterator[Key]:
    """Yield the one key when a change may affect who is reached where."""
    sides = [side.obj if side is not None else None for side in (change.before, change.after)]
    if any(isinstance(each, Service) for each in sides):
        if any(isinstance(e, Service) and (e.spec.type == _TYPE or find_condition(e, api.CONDITION)) for e in sides):
            yield _ALL
    elif any(isinstance(each, EndpointSlice) for each in sides):
        owners = [
            view.get(Service, each.metadata.namespace, each.metadata.labels.get(SERVICE_NAME, ""))
            for each in sides
            if isinstance(each, EndpointSlice)
        ]
        if any(owner is not None and owner.spec.needs_health_check_port for owner in owners):
            yield _ALL
    elif any(isinstance(each, ClusterSettings) for each in sides) or _outline(sides[0]) != _outline(sides[1]):
        yield _ALL


def all_keys(view: View) -> Iterable[Key]:
    return (_ALL,)


def _reached(
    view: View, service: Service, pools: AddressPools, ports: NodePortAddresses, fit: AnnouncerNodes
) -> LoadBalancerState:
    local = _nodes_with_endpoints(view, service) if service.spec.needs_health_check_port else None
    try:
        if not _wants_pool(service, pools):
            able = [name for name in fit.nodes if local is None or name in local]
            addresses = ports.take(service, able)
            return LoadBalancerState(addresses, "NodeAddresses" if addresses else "NoHealthyNode", "")
        addresses = pools.take(service)
    except NoAddressAvailable as error:
        return LoadBalancerState((), "NoAddress", str(error))
    wanted = pools.node_selector(addresses[0]).items()
    able = [name for name, labels in fit.nodes.items() if wanted <= labels.items()]
    serving = [name for name in able if local is None or name in local]
    node = choose_announcer(addresses[0], api.announcer(service), serving or able)
    return (
        LoadBalancerState(addresses, api.ANNOUNCED, node)
        if node
        else LoadBalancerState(addresses, "NoHealthyNode", "no node can announce it")
    )


def _nodes_with_endpoints(view: View, service: Service) -> frozenset[str]:
    wanted = selectors.from_labels({SERVICE_NAME: service.metadata.name})
    return nodes_with_endpoints(view.matching(EndpointSlice, service.metadata.namespace, wanted))


def _is_ours(service: Service) -> bool:
    ours = service.spec.load_balancer_class in (None, "", api.CLASS_POOL, api.CLASS_NODES)
    return service.spec.type == _TYPE and ours and service.metadata.deletion_timestamp is None


def _wants_pool(service: Service, pools: AddressPools) -> bool:
    wanted = service.spec.load_balancer_class
    return wanted == api.CLASS_POOL or (bool(pools) and wanted != api.CLASS_NODES)


def _with_status(service: Service, reached: LoadBalancerState, now: datetime) -> Service:
    before = find_condition(service, api.CONDITION)
    others = tuple(each for each in service.status.conditions if each.type != api.CONDITION)
    conditions = others
    if reached.reason:
        status = "True" if reached.reason in (api.ANNOUNCED, "NodeAddresses") else "False"
        since = transition_time(before, status, to_seconds(now))
        condition = Condition(
            type=api.CONDITION, status=status, reason=reached.reason, message=reached.message,
            last_transition_time=since,
        )  # fmt: skip
        conditions = (*others, condition)
    ingress = tuple(LoadBalancerIngress(ip=ip, ip_mode="VIP") for ip in reached.addresses)
    changed = msgspec.structs.replace(
        service.status, conditions=conditions, load_balancer=LoadBalancerStatus(ingress=ingress)
    )
    same = conditions == service.status.conditions and reached.addresses == api.addresses(service)
    return service if same else msgspec.structs.replace(service, status=changed)


def _notes(service: Service, reached: LoadBalancerState) -> Iterator[PlannedEvent]:
    before = find_condition(service, api.CONDITION)
    addresses = ", ".join(reached.addresses)
    if reached.addresses and reached.addresses != api.addresses(service):
        yield PlannedEvent(service, "Normal", "AddressAssigned", f"reached from outside at {addresses}")
    if reached.announcer and reached.announcer != api.announcer(service):
        yield PlannedEvent(service, "Normal", "NodeAssigned", f"{addresses} is announced by node {reached.announcer}")
    if reached.reason == "NoAddress" and (before is None or before.message != reached.message):
        yield PlannedEvent(service, "Warning", "AddressNotAvailable", reached.message)


def _outline(node: object) -> object:
    """Return what matters of a node."""
    if not isinstance(node, Node):
        return None
    return node.metadata.labels, node.status.addresses, condition_status(node, "Ready")


def _age(service: Service) -> tuple[float, str]:
    return (service.metadata.created_seconds, service.metadata.uid)


class AnnouncerNodes(msgspec.Struct, frozen=True):
    """Holds the nodes that may announce addresses now.

    ``nodes``: name -> labels. ``look_again_seconds``: until the first of all nodes may have been silent for too long.
    """

    nodes: Mapping[str, Mapping[str, str]]
    look_again_seconds: float


def announcer_nodes(nodes: Collection[Node], now: Moment, detector: FailureDetector) -> AnnouncerNodes:
    """Return the nodes that may announce addresses."""
    candidates: dict[str, Mapping[str, str]] = {}
    look_again = limits.ANNOUNCER_SILENCE_SECONDS
    for node in nodes:
        name = node.metadata.name
        remaining_seconds = limits.ANNOUNCER_SILENCE_SECONDS - detector.silent_seconds(name, now)
        if remaining_seconds <= 0 or not node.is_ready or EXCLUDED_LABEL in node.metadata.labels:
            continue
        candidates[name] = node.metadata.labels
        look_again = min(look_again, remaining_seconds)
    return AnnouncerNodes(candidates, look_again)


def nodes_with_endpoints(slices: Collection[EndpointSlice]) -> frozenset[str]:
    """Return the nodes on which an endpoint is ready, or if none is anywhere, those on which one serves while it
    ends."""
    endpoints = [each for part in slices for each in part.endpoints if each.node_name]
    ready = frozenset(e.node_name or "" for e in endpoints if e.is_ready)
    return ready or frozenset(
        e.node_name or "" for e in endpoints if e.conditions and e.conditions.serving and e.conditions.terminating
    )


def choose_announcer(address: str, current: str, candidates: Collection[str]) -> str:
    """Return the node that announces ``address``.

    ``current`` "": none yet. Without candidates the current one stays: no other node could do better.
    """
    if not candidates or current in candidates:
        return current
    return max(sorted(candidates), key=lambda node: hashlib.blake2b(f"{address} {node}".encode()).digest())
