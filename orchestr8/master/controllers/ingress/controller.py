"""Maintain the proxies' configuration, the proxies, the IngressClass and the status of Ingresses. Pure.

One key stands for all: there is one configuration, which also holds the Gateway that shares the nodes' ports. With
neither ingress nor such a Gateway everything of it is deleted, but no Ingress.
"""

from __future__ import annotations

import hashlib
from collections.abc import Iterable, Iterator
from functools import partial

import msgspec

from orchestr8.api.cluster.ingress_settings import IngressSettings
from orchestr8.api.cluster.node import Node
from orchestr8.api.config import Secret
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
from orchestr8.api.network.service import Service
from orchestr8.api.pods.pod import Pod
from orchestr8.master import settings
from orchestr8.master.controllers import Moment
from orchestr8.master.controllers import ingress as names
from orchestr8.master.controllers.gateway import objects, shared
from orchestr8.master.controllers.gateway.inputs import changes_routes
from orchestr8.master.controllers.gateway.survey import survey
from orchestr8.master.controllers.ingress import caddy, nginx, routing
from orchestr8.master.controllers.proxy import pods, secret
from orchestr8.master.controllers.routes.backends import routes_of
from orchestr8.store.command import Key
from orchestr8.store.plan import Create, Plan, PlannedEvent, UpdateStatus, Write
from orchestr8.store.view import Change, View

WATCHED_KINDS = (
    *objects.KINDS,
    "ClusterSettings",
    "ConfigMap",
    "EndpointSlice",
    "Ingress",
    "IngressClass",
    "Namespace",
    "Node",
    "Pod",
    "Secret",
    "Service",
)
_ALL = Key("Ingress", "", "")
_RARE = ("ClusterSettings", "Ingress", "IngressClass", "Node")
_OWN = (names.CADDY_CONFIG, names.CHALLENGES, pods.node_proxies(IngressSettings()).secret)
_TOLD_KEY = "told"  # in the proxies' Secret: a short hash of each event that was sent, so that none is sent twice
_TOLD_BYTES = 6
_EVENTS_MAX = 30  # of one reason for one Ingress


def decide(view: View, key: Key, now: Moment) -> Plan:
    """Plan all of it at once; ``key`` is always the same."""
    ingress_settings = settings.cluster_settings(view).spec.ingress
    which, nodes = pods.node_proxies(ingress_settings), chosen_nodes(view)
    known = view.get(Secret, names.NAMESPACE, which.secret)
    served = routing.served_ingresses(view)
    complaints = _complaints(view, served) if ingress_settings.enabled else {}
    writes = _class(view) if ingress_settings.enabled else []
    events: list[PlannedEvent] = []
    for name, data in configurations(view).items():  # first: a proxy does not start without its own
        noted = {**data, _TOLD_KEY: b"".join(complaints)} if data is not None and name == which.secret else data
        try:
            writes += secret.secret_writes(view, name, noted)
        except secret.TooLarge as error:
            events += [PlannedEvent(each, "Warning", "TooMuch", error.message) for each in served[-1:]]
        else:
            events += _untold(complaints, known) if name == which.secret else []
    by_caddy = partial(caddy.caddy_pod, which) if ingress_settings.enabled else None
    writes += pods.proxy_writes(view, which, nodes, by_caddy)
    if ingress_settings.enabled:
        writes += _status_writes(served, _status(node_addresses(nodes, pods.proxies(view, which))))
    elif known is not None or view.get(Secret, names.NAMESPACE, names.CADDY_CONFIG) is not None:
        writes += _status_writes(served, IngressStatus())
    return Plan(tuple(writes), tuple(events))


def chosen_nodes(view: View) -> list[Node]:
    """Return the nodes that are to have a proxy on their own ports."""
    spec = settings.cluster_settings(view).spec
    selector = spec.ingress.node_selector if spec.ingress.enabled else spec.gateway.node_selector
    nodes = view.list(Node) if spec.ingress.enabled or survey(view).shared else []
    return [node for node in nodes if selector.items() <= node.metadata.labels.items()]


def configurations(view: View) -> dict[str, dict[str, bytes] | None]:
    """Return the data of the proxies' Secrets by their names; None for one that no node needs."""
    ingress_settings = settings.cluster_settings(view).spec.ingress
    own = pods.node_proxies(ingress_settings).secret
    listeners = shared.beside(view, routing.ingress_routes(view).listeners if ingress_settings.enabled else ())
    if not listeners:
        return {own: None, names.CADDY_CONFIG: None}
    have_haproxy = {pods.has_haproxy(node) for node in chosen_nodes(view)}
    for_caddy = None
    if False in have_haproxy and ingress_settings.enabled:
        config = caddy.config(view, beside_haproxy=True in have_haproxy)
        for_caddy = {names.CADDY_KEY: msgspec.json.encode(config, order="sorted")}
    return {own: secret.config_data(routes_of(view, listeners)), names.CADDY_CONFIG: for_caddy}


def affected(change: Change, view: View) -> Iterator[Key]:
    kind, namespace, name = change.key
    if kind in _RARE or (_may_share(view) and changes_routes(change, view)):
        yield _ALL
    elif kind == "Pod":
        stored = change.after or change.before
        if namespace == names.NAMESPACE and stored is not None and names.POD_LABEL in stored.obj.metadata.labels:
            yield _ALL
    elif (
        (namespace == names.NAMESPACE and name in _OWN)
        or (namespace, name) == API_SERVICE  # its addresses are forbidden to external names
        or (kind in ("EndpointSlice", "Secret", "Service") and _is_named(view, kind, namespace, name))
    ):
        yield _ALL


def _may_share(view: View) -> bool:
    spec = settings.cluster_settings(view).spec
    return bool(spec.gateway.enabled) and not spec.load_balancer.pools


def all_keys(view: View) -> Iterable[Key]:
    return (_ALL,)


def _is_named(view: View, kind: str, namespace: str, name: str) -> bool:
    for ingress in view.list(Ingress, namespace):
        if kind == "Secret":
            if name in (*(tls.secret_name for tls in ingress.spec.tls), *nginx.secret_names(ingress)):
                return True
            continue
        backends = [ingress.spec.default_backend]
        backends += [path.backend for rule in ingress.spec.rules if rule.http is not None for path in rule.http.paths]
        services = {each.service.name for each in backends if each is not None and each.service is not None}
        if kind == "Service" and name in services:
            return True
        if kind == "EndpointSlice" and any(
            nginx.dials_pods(ingress) or _is_headless(view.get(Service, namespace, each)) for each in services
        ):
            return True
    return False


def _is_headless(service: Service | None) -> bool:
    return service is not None and service.spec.cluster_ip == "None"


def _class(view: View) -> list[Write]:
    """Return the write that creates our class once; what an operator changes of it, or of the default, stays."""
    if view.get(IngressClass, "", names.CLASS) is not None:
        return []
    marks = {} if view.list(IngressClass) else {DEFAULT_CLASS: "true"}
    meta = ObjectMeta(name=names.CLASS, annotations=marks)
    return [Create(IngressClass(metadata=meta, spec=IngressClassSpec(controller=names.CONTROLLER)))]


def _status_writes(served: Iterable[Ingress], status: IngressStatus) -> list[Write]:
    return [UpdateStatus(msgspec.structs.replace(each, status=status)) for each in served if each.status != status]


def node_addresses(nodes: Iterable[Node], running: Iterable[Pod]) -> tuple[str, ...]:
    """Return the addresses of nodes whose proxy answers: external ones if there are any, else internal ones."""
    ready = {pod.spec.node_name for pod in running if pod.is_ready}
    addresses = set()
    for node in nodes:
        if node.metadata.name in ready:
            by_type = {address.type: address.address for address in reversed(node.status.addresses)}
            addresses.add(by_type.get("ExternalIP") or by_type.get("InternalIP") or "")
    return tuple(sorted(addresses - {""}))


def _status(addresses: Iterable[str]) -> IngressStatus:
    places = tuple(IngressLoadBalancerIngress(ip=address) for address in addresses)
    return IngressStatus(load_balancer=IngressLoadBalancerStatus(ingress=places))


def problems(view: View) -> dict[str, tuple[str, ...]]:
    """Return for each Ingress (namespace/name) what of it is not served."""
    own, taken = routing.ingress_routes(view).problems, shared.taken_from_ingresses(view)
    return {name: (*taken.get(name, ()), *own.get(name, ())) for name in {**own, **taken}}


def _complaints(view: View, served: Iterable[Ingress]) -> dict[bytes, PlannedEvent]:
    wanted, unserved, found = routing.ingress_routes(view), problems(view), {}
    for ingress in served:
        name = routing.full_name(ingress)
        for reason, texts in (("NotServed", unserved), ("AnnotationIgnored", wanted.ignored)):
            for text in texts.get(name, ())[:_EVENTS_MAX]:
                mark = hashlib.sha256(f"{name} {ingress.metadata.uid} {text}".encode()).digest()[:_TOLD_BYTES]
                found[mark] = PlannedEvent(ingress, "Warning", reason, text)
    return found


def _untold(complaints: dict[bytes, PlannedEvent], known: Secret | None) -> list[PlannedEvent]:
    marks = known.data.get(_TOLD_KEY, b"") if known is not None else b""
    told = {marks[start : start + _TOLD_BYTES] for start in range(0, len(marks), _TOLD_BYTES)}
    return [event for mark, event in complaints.items() if mark not in told]
