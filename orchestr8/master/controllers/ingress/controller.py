"""Maintain the proxies' configuration, the proxies, the IngressClass and the status of Ingresses. Pure.

One key stands for all: there is one configuration. With ingress switched off everything of it is deleted, but no
Ingress.
"""

from __future__ import annotations

from collections.abc import Iterable, Iterator

import msgspec

from orchestr8.api.cluster import settings as cluster_settings
from orchestr8.api.cluster.ingress_settings import IngressSettings
from orchestr8.api.cluster.node import Node
from orchestr8.api.cluster.settings import ClusterSettings
from orchestr8.api.config import ConfigMap, Secret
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
from orchestr8.api.pods.pod import Pod
from orchestr8.limits import KIB
from orchestr8.master.controllers import Moment
from orchestr8.master.controllers import ingress as names
from orchestr8.master.controllers.ingress import caddy, proxy_pods, routing
from orchestr8.store.command import Key
from orchestr8.store.plan import Create, Plan, PlannedEvent, Remove, Update, UpdateStatus, Write
from orchestr8.store.view import Change, View

WATCHED_KINDS = (
    "ClusterSettings",
    "ConfigMap",
    "EndpointSlice",
    "Ingress",
    "IngressClass",
    "Node",
    "Pod",
    "Secret",
    "Service",
)
_ALL = Key("Ingress", "", "")
_RARE = ("ClusterSettings", "Ingress", "IngressClass", "Node")
CONFIG_BYTES_MAX = 768 * KIB  # in base64 it is 1 MiB, which masters of every version can write


def decide(view: View, key: Key, now: Moment) -> Plan:
    """Plan all of it at once; ``key`` is always the same."""
    stored_settings = view.get(ClusterSettings, "", cluster_settings.NAME) or cluster_settings.DEFAULTS
    settings = stored_settings.spec.ingress
    running = [pod for pod in view.list(Pod, names.NAMESPACE) if pod.metadata.labels.get(names.POD_LABEL) == "proxy"]
    nodes = proxy_pods.proxy_nodes(view.list(Node), settings)
    writes = proxy_pods.proxy_writes(nodes, running, settings)
    if not settings.enabled:
        return Plan((*writes, *_cleared(view)))
    wanted = routing.ingress_routes(view)
    text = config_text(view, wanted, settings)
    events: list[PlannedEvent] = []
    if len(text) <= CONFIG_BYTES_MAX:
        written = _config(view, text)
        writes = [*written, *writes]  # first: a proxy does not start without it
        events += _told(view, wanted) if written else []
    else:
        events += [_too_large(each, len(text)) for each in routing.served_ingresses(view)[-1:]]
    addresses = _addresses(nodes, running)
    for ingress in routing.served_ingresses(view):
        status = _status(addresses)
        if ingress.status != status:
            writes.append(UpdateStatus(msgspec.structs.replace(ingress, status=status)))
    return Plan((*_class(view), *writes), tuple(events))


def config_text(view: View, wanted: routing.IngressRoutes, settings: IngressSettings) -> bytes:
    """Return the configuration that the proxies are to have."""
    challenges = view.get(ConfigMap, names.NAMESPACE, names.CHALLENGES)
    answers = challenges.data if challenges is not None else {}
    return msgspec.json.encode(caddy.config(wanted, settings, answers), order="sorted")


def affected(change: Change, view: View) -> Iterator[Key]:
    kind, namespace, name = change.key
    if kind in _RARE:
        yield _ALL
    elif kind == "Pod":
        stored = change.after or change.before
        if namespace == names.NAMESPACE and stored is not None and names.POD_LABEL in stored.obj.metadata.labels:
            yield _ALL
    elif (
        kind in ("Secret", "ConfigMap") and namespace == names.NAMESPACE and name in (names.CONFIG, names.CHALLENGES)
    ) or (kind in ("Secret", "Service", "EndpointSlice") and _is_named(view, kind, namespace, name)):
        yield _ALL


def all_keys(view: View) -> Iterable[Key]:
    return (_ALL,)


def _is_named(view: View, kind: str, namespace: str, name: str) -> bool:
    for ingress in view.list(Ingress, namespace):
        if kind == "Secret":
            if any(tls.secret_name == name for tls in ingress.spec.tls):
                return True
            continue
        backends = [ingress.spec.default_backend]
        backends += [path.backend for rule in ingress.spec.rules if rule.http is not None for path in rule.http.paths]
        services = {each.service.name for each in backends if each is not None and each.service is not None}
        if name in services or (kind == "EndpointSlice" and any(name.startswith(f"{each}-") for each in services)):
            return True
    return False


def _class(view: View) -> list[Write]:
    """Return the write that creates our class once; what an operator changes of it, or of the default, stays."""
    if view.get(IngressClass, "", names.CLASS) is not None:
        return []
    annotations = {} if view.list(IngressClass) else {DEFAULT_CLASS: "true"}
    meta = ObjectMeta(name=names.CLASS, annotations=annotations)
    return [Create(IngressClass(metadata=meta, spec=IngressClassSpec(controller=names.CONTROLLER)))]


def _config(view: View, text: bytes) -> list[Write]:
    data = {names.CONFIG_KEY: text}
    known = view.get(Secret, names.NAMESPACE, names.CONFIG)
    if known is None:
        meta = ObjectMeta(name=names.CONFIG, namespace=names.NAMESPACE, labels={names.POD_LABEL: "config"})
        return [Create(Secret(metadata=meta, data=data, type="Opaque"))]
    return [] if known.data == data else [Update(msgspec.structs.replace(known, data=data))]


def _cleared(view: View) -> list[Write]:
    """Return the writes that delete what ingress has left behind."""
    writes: list[Write] = []
    secret = view.get(Secret, names.NAMESPACE, names.CONFIG)
    if secret is not None:
        writes.append(Remove(secret))
        for ingress in routing.served_ingresses(view):
            if ingress.status != IngressStatus():
                writes.append(UpdateStatus(msgspec.structs.replace(ingress, status=IngressStatus())))
    return writes


def _addresses(nodes: Iterable[Node], running: Iterable[Pod]) -> tuple[str, ...]:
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


def _told(view: View, wanted: routing.IngressRoutes) -> list[PlannedEvent]:
    return [
        PlannedEvent(ingress, "Warning", "NotServed", text)
        for ingress in routing.served_ingresses(view)
        for text in wanted.problems.get(routing.full_name(ingress), ())
    ]


def _too_large(ingress: Ingress, size_bytes: int) -> PlannedEvent:
    return PlannedEvent(ingress, "Warning", "TooMuch", too_large_text(size_bytes))


def too_large_text(size_bytes: int) -> str:
    text = f"all Ingresses together need {size_bytes} bytes of configuration, {CONFIG_BYTES_MAX} can be told to nodes"
    return f"{text}: changes are not served any more"
