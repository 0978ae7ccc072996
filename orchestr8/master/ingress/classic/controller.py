"""Maintain the proxies, their configuration, the IngressClass and the status of Ingresses. Pure.

The controller has a single key, because there is one configuration, which also includes the Gateway that shares the
nodes' ports. If Ingress is disabled and there is no such Gateway, the generated objects are deleted. Ingresses are
never deleted.
"""

from __future__ import annotations

from collections.abc import Collection, Iterable, Iterator
from itertools import chain

import msgspec

from orchestr8.api.cluster.ingress_settings import BalancerPhase, IngressSettings
from orchestr8.api.cluster.node import Node
from orchestr8.api.core.configuration import Secret
from orchestr8.api.meta import ObjectMeta
from orchestr8.api.network.ingress import (
    DEFAULT_CLASS,
    Ingress,
    IngressClass,
    IngressClassSpec,
    IngressLoadBalancerIngress,
    IngressLoadBalancerStatus,
    IngressStatus,
)
from orchestr8.api.network.reservations import API_SERVICE
from orchestr8.api.network.service import SERVICE_NAME, EndpointSlice, Service
from orchestr8.api.pods.pod import Pod
from orchestr8.api.pods.token_volume import ROOT_CA
from orchestr8.master.controllers import Moment, WarmUpStep
from orchestr8.master.ingress import classic as names
from orchestr8.master.ingress.classic import routing, summaries
from orchestr8.master.ingress.gateway import node_ports, objects
from orchestr8.master.ingress.gateway.config_full_events import config_full_events
from orchestr8.master.ingress.gateway.hosts import hosts, survey
from orchestr8.master.ingress.gateway.inputs import changes_routes
from orchestr8.master.ingress.proxy import frontends, node_stops, pods, rotation, secret
from orchestr8.master.ingress.routes import check_token
from orchestr8.master.ingress.routes.backends import routes_of
from orchestr8.master.ingress.routes.model import Routes
from orchestr8.master.ingress.routes.size_limit import ConfigEntry
from orchestr8.master.policy.host_names import records
from orchestr8.master.state import cluster_settings
from orchestr8.master.state.record_keys import UPGRADE_KEY
from orchestr8.store.command import Key
from orchestr8.store.plan import Create, Plan, PlannedEvent, UpdateStatus, Write
from orchestr8.store.view import Change, View
from orchestr8.util.addresses import parse_address

WATCHED_KINDS = (
    *objects.KINDS,
    "ClusterSettings",
    "ConfigMap",
    "EndpointSlice",
    "Ingress",
    "IngressClass",
    "Namespace",
    "NetworkPolicy",
    "Node",
    "Pod",
    "Secret",
    "Service",
)
_ALL = Key("Ingress", "", "")
_ALWAYS_RELEVANT_KINDS = ("ClusterSettings", "Ingress", "IngressClass", "Node")
_GENERATED_NAMES = (names.CHALLENGES, pods.node_proxies(IngressSettings()).secret)
_EVENTS_MAX = 30  # per Ingress and reason


def decide(view: View, key: Key, now: Moment) -> Plan:
    """Reconcile all Ingresses at once; ``key`` is constant."""
    ingress_settings = cluster_settings.cluster_settings(view).spec.ingress
    proxy_set, nodes = pods.node_proxies(ingress_settings), chosen_nodes(view)
    known = view.get(Secret, names.NAMESPACE, proxy_set.secret)
    served = routing.served_ingresses(view)
    routes = node_routes(view)
    left_out = secret.left_out(routes)
    warnings = [*(_warning_events(view, left_out) if ingress_settings.enabled else ())]
    warnings += config_full_events(view, left_out) if survey(view).shared else ()
    writes = _class_writes(view) if ingress_settings.enabled else []
    events: list[PlannedEvent] = []
    try:  # configuration first, because a proxy cannot start without it
        configured = secret.config_plan(view, proxy_set, routes, warnings)
        writes += configured.writes
        events += configured.events
    except secret.TooLarge as error:
        events += [PlannedEvent(each, "Warning", "TooMuch", error.message) for each in served[-1:]]
    writes += pods.proxy_writes(view, proxy_set, nodes)
    if ingress_settings.enabled:
        if hosts(view).ownership.is_recorded:
            writes += _status_writes(served, _status(site_addresses(view)))
    elif known is not None:
        writes += _status_writes(served, IngressStatus())
    return Plan(tuple(writes), tuple(events))


def warm_caches(view: View) -> Iterator[WarmUpStep]:
    """Return the remaining steps that compute the proxies' configuration. All callers share the steps."""
    # ``chain`` keeps the shared generator open if this caller is cancelled.
    yield from chain(view.derived(routing.KINDS, _warm_up_steps))
    if (routes := node_routes(view)) is not None:
        yield from secret.warm_caches(routes)


def _warm_up_steps(view: View) -> Iterator[None]:
    yield from summaries.warm_caches(view)
    if cluster_settings.cluster_settings(view).spec.ingress.enabled:
        yield from routing.warm_caches(view)
    if (routes := node_routes(view)) is not None:
        yield
        yield from frontends.warm_caches(routes.listeners)


def chosen_nodes(view: View) -> list[Node]:
    """Return the nodes that should run a proxy on their host ports."""
    spec = cluster_settings.cluster_settings(view).spec
    selector = spec.ingress.node_selector if spec.ingress.enabled else spec.gateway.node_selector
    nodes = view.list(Node) if spec.ingress.enabled or survey(view).shared else []
    return [node for node in nodes if selector.items() <= node.metadata.labels.items()]


def node_routes(view: View) -> Routes | None:
    """Return the routes for the node proxies, or None if no proxies should run."""
    is_enabled = cluster_settings.cluster_settings(view).spec.ingress.enabled
    listeners = node_ports.merge_listeners(view, routing.ingress_routes(view).listeners if is_enabled else ())
    if not listeners:
        return None
    phases = rotation.phases(view)
    # A new generation reloads the proxies, which closes the connections that a TCP load balancer keeps open.
    closed = sum(each in (BalancerPhase.CLOSING, BalancerPhase.OUT) for each in phases.values())
    return msgspec.structs.replace(
        routes_of(view, listeners),
        stopping=node_stops.stopping_addresses(chosen_nodes(view), phases),
        generation=cluster_settings.cluster_settings(view).status.api.proxy_generation + closed,
    )


def affected(change: Change, view: View) -> Iterator[Key]:
    kind, namespace, name = change.key
    if kind in _ALWAYS_RELEVANT_KINDS or (_may_share(view) and changes_routes(change, view)):
        yield _ALL
    elif kind == "Pod":
        stored = change.after or change.before
        if namespace == names.NAMESPACE and stored is not None and names.POD_LABEL in stored.obj.metadata.labels:
            yield _ALL
    elif (
        (namespace == names.NAMESPACE and name in _GENERATED_NAMES)
        or (namespace, name) == (names.NAMESPACE, ROOT_CA)  # the proxies verify the masters with it
        or change.key == check_token.SOURCE
        or (namespace, name) == API_SERVICE  # ExternalName backends must not point to its addresses
        or (kind in ("EndpointSlice", "Secret", "Service") and _may_be_referenced(change, view))
        or _is_auth_input(change, view)
        or records.is_record(change.key)
        or change.key == UPGRADE_KEY  # outdated proxies wait for the end of an upgrade
        or (kind in objects.KINDS and view.count("Ingress"))  # they can own a host, and share it
    ):
        yield _ALL


def _may_share(view: View) -> bool:
    spec = cluster_settings.cluster_settings(view).spec
    return bool(spec.gateway.enabled) and not spec.load_balancer.pools


def all_keys(view: View) -> Iterable[Key]:
    return (_ALL,)


def _may_be_referenced(change: Change, view: View) -> bool:
    """Return whether an Ingress may read the changed object.

    An exact answer would need a pass over all Ingresses for each change. An unnecessary reconcile is cheaper, because
    reconciles are batched and reuse their results. Only endpoints change often enough to justify that pass.
    """
    kind, namespace, _ = change.key
    if not view.count("Ingress", namespace):
        return False
    if kind != "EndpointSlice":
        return True
    sides = [side.obj for side in (change.before, change.after) if side is not None]
    services = {
        each.metadata.labels.get(SERVICE_NAME, "")
        for each in sides
        if isinstance(each, EndpointSlice) and each.endpoints
    }
    return any(
        _is_headless(view.get(Service, namespace, each))
        or (namespace, each) in view.derived(summaries.KINDS, _dialled_services)
        for each in services
    )


def _is_auth_input(change: Change, view: View) -> bool:
    kind, namespace, name = change.key
    if kind == "EndpointSlice" and (stored := change.after or change.before) is not None:
        kind, name = "Service", stored.obj.metadata.labels.get(SERVICE_NAME, "")
    if kind not in ("ConfigMap", "NetworkPolicy", "Service"):
        return False
    return Key(kind, namespace, "" if kind == "NetworkPolicy" else name) in view.derived(summaries.KINDS, _auth_inputs)


def _auth_inputs(view: View) -> frozenset[Key]:
    return frozenset(chain.from_iterable(each.auth_inputs for each in summaries.served(view)))


def _dialled_services(view: View) -> frozenset[tuple[str, str]]:
    return frozenset(chain.from_iterable(each.dialled for each in summaries.served(view)))


def _is_headless(service: Service | None) -> bool:
    return service is not None and service.spec.cluster_ip == "None"


def _class_writes(view: View) -> list[Write]:
    """Create our IngressClass if it is missing. An operator's changes to it, or to the default class, are kept."""
    if view.get(IngressClass, "", names.CLASS) is not None:
        return []
    default_annotation = {} if view.list(IngressClass) else {DEFAULT_CLASS: "true"}
    meta = ObjectMeta(name=names.CLASS, annotations=default_annotation)
    return [Create(IngressClass(metadata=meta, spec=IngressClassSpec(controller=names.CONTROLLER)))]


def _status_writes(served: Iterable[Ingress], status: IngressStatus) -> list[Write]:
    return [UpdateStatus(msgspec.structs.replace(each, status=status)) for each in served if each.status != status]


def site_addresses(view: View) -> tuple[str, ...]:
    """Return the addresses for the sites' DNS records: the floating address if possible, else those of the nodes."""
    proxies = pods.proxies(view, pods.node_proxies(cluster_settings.cluster_settings(view).spec.ingress))
    addresses, floating = node_addresses(chosen_nodes(view), proxies), floating_address(view)
    return (floating,) if floating and addresses else addresses


def floating_address(view: View) -> str:
    """Return the floating address if it leads to a proxy, or "". A private one does not replace public addresses."""
    settings, nodes = cluster_settings.cluster_settings(view), chosen_nodes(view)
    address = settings.spec.api.address
    announcer = next((node for node in nodes if node.metadata.name == settings.status.api.node), None)
    if not address or announcer is None or not pods.has_haproxy(announcer):
        return ""
    has_public_nodes = any(each.type == "ExternalIP" for node in nodes for each in node.status.addresses)
    if has_public_nodes and not parse_address(address).is_global:
        return ""
    return address


def node_addresses(nodes: Iterable[Node], running: Iterable[Pod]) -> tuple[str, ...]:
    """Return the address of each node with a ready proxy: its external address if it has one, else its internal one."""
    ready = {pod.spec.node_name for pod in running if pod.is_ready}
    addresses = set()
    for node in nodes:
        if node.metadata.name in ready:
            by_type = {address.type: address.address for address in reversed(node.status.addresses)}
            addresses.add(by_type.get("ExternalIP") or by_type.get("InternalIP") or "")
    return tuple(sorted(addresses - {""}))


def _status(addresses: Iterable[str]) -> IngressStatus:
    entries = tuple(IngressLoadBalancerIngress(ip=address) for address in addresses)
    return IngressStatus(load_balancer=IngressLoadBalancerStatus(ingress=entries))


def problems(view: View) -> dict[str, tuple[str, ...]]:
    """Return, for each Ingress (namespace/name), messages about the parts that are not served."""
    own, taken = routing.ingress_routes(view).problems, node_ports.taken_from_ingresses(view)
    return {name: (*taken.get(name, ()), *own.get(name, ())) for name in {**own, **taken}}


def _warning_events(view: View, left_out: Collection[ConfigEntry]) -> Iterator[PlannedEvent]:
    desired, unserved = routing.ingress_routes(view), problems(view)
    for summary in summaries.served(view):
        if not (left_out or summary.name in unserved or summary.name in desired.ignored):
            continue
        ingress, name, namespace = summary.ingress, summary.name, summary.ingress.metadata.namespace
        named = [*summary.claimed, *(f"{namespace}/{tls.secret_name}" for tls in ingress.spec.tls)]
        if lost := [each for each in named if ConfigEntry(namespace, each) in left_out]:
            yield PlannedEvent(
                ingress, "Warning", "TooMuch", f"{lost[0] or 'any host'} is not served: {secret.CONFIG_FULL_MESSAGE}"
            )
        for reason, texts in (("NotServed", unserved), ("AnnotationIgnored", desired.ignored)):
            yield from (PlannedEvent(ingress, "Warning", reason, text) for text in texts.get(name, ())[:_EVENTS_MAX])
