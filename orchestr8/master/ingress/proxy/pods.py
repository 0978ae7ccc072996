"""Maintain one proxy pod on each selected node, with its configuration in a mounted Secret. Pure.

Proxies are bound directly to their node, bypassing the scheduler. When the template changes they are replaced one node
at a time, so that the others keep serving. During an upgrade they wait, because a restarting worker can neither take
over the floating address nor update its Service rules.
"""

from __future__ import annotations

import hashlib
from collections.abc import Iterable
from pathlib import Path

import msgspec

from orchestr8.api.cluster.ingress_settings import (
    HAPROXY_FEATURE,
    HAPROXY_IMAGE,
    HTTP_PORT,
    HTTPS_PORT,
    TEMPLATE_ANNOTATION,
    IngressSettings,
)
from orchestr8.api.cluster.node import Node
from orchestr8.api.cluster.priority import SYSTEM_CLASSES
from orchestr8.api.machinery.defaults import apply_defaults
from orchestr8.api.meta import ObjectMeta
from orchestr8.api.pods.placement import Toleration
from orchestr8.api.pods.pod import (
    Capabilities,
    Container,
    ContainerPort,
    EmptyDirVolumeSource,
    Pod,
    PodSpec,
    Probe,
    SecretVolumeSource,
    SecurityContext,
    TCPSocketAction,
    Volume,
    VolumeMount,
)
from orchestr8.master.controllers.network.api_address import handover_obstacle
from orchestr8.master.ingress import classic as names
from orchestr8.master.ingress.proxy import rotation
from orchestr8.master.state.cluster_settings import cluster_settings
from orchestr8.master.upgrade import record
from orchestr8.store.plan import Create, Remove, Write
from orchestr8.store.view import View

SUPERVISOR_KEY = "supervisor.sh"
SUPERVISOR = Path(__file__).with_name(SUPERVISOR_KEY).read_bytes()
_CONTAINER = "haproxy"
_CRITICAL = "system-node-critical"
_STOP_SECONDS = 15
_REPLACE_SECONDS = 2  # short, because the ports are closed meanwhile and one WebSocket would outlast any grace period


class ProxySet(msgspec.Struct, frozen=True, kw_only=True):
    """A set of pods, named ``NAME-NODE``, that serve one configuration.

    ``ready_port`` is always open. ``ports`` holds the name and number of each declared container port.
    """

    name: str
    host_network: bool
    ready_port: int
    ports: tuple[tuple[str, int], ...] = ()

    @property
    def secret(self) -> str:
        return f"orchestr8-{self.name}-haproxy"

    @property
    def label(self) -> str:
        return "proxy" if self.host_network else self.name


def node_proxies(settings: IngressSettings) -> ProxySet:
    """Return the proxy set that listens on the nodes' host ports."""
    http, https = settings.http_port or HTTP_PORT, settings.https_port or HTTPS_PORT
    return ProxySet(name="ingress", host_network=True, ready_port=http, ports=(("http", http), ("https", https)))


def has_haproxy(node: Node) -> bool:
    return HAPROXY_FEATURE in node.status.declared_features


def proxies(view: View, proxy_set: ProxySet) -> list[Pod]:
    return [
        pod for pod in view.list(Pod, names.NAMESPACE) if pod.metadata.labels.get(names.POD_LABEL) == proxy_set.label
    ]


def proxy_writes(view: View, proxy_set: ProxySet, nodes: Iterable[Node]) -> list[Write]:
    """Return the writes that put one proxy on each of ``nodes`` that has HAProxy, and remove all others."""
    desired = {node.metadata.name: haproxy_pod(proxy_set, node.metadata.name) for node in nodes if has_haproxy(node)}
    pods = proxies(view, proxy_set)
    writes: list[Write] = []
    by_node: dict[str, Pod] = {}
    for pod in pods:
        node_name = pod.spec.node_name or ""
        if node_name not in desired or node_name in by_node or pod.has_finished:
            writes += _removal(pod)
        else:
            by_node[node_name] = pod
    occupied = {pod.spec.node_name for pod in pods}  # includes terminating pods, which still hold the ports
    writes += [Create(apply_defaults(pod)) for name, pod in desired.items() if name not in occupied]
    stale = [pod for node, pod in sorted(by_node.items()) if _template_of(pod) != _template_of(desired[node])]
    broken = [pod for pod in stale if not pod.is_ready]
    others_serve = not writes and all(pod.is_ready and not pod.metadata.deletion_timestamp for pod in by_node.values())
    for pod in broken or (_next_to_replace(view, proxy_set, stale, desired) if others_serve else []):
        if proxy_set.host_network and pod.is_ready and rotation.is_in_use(view, pod.spec.node_name or ""):
            if not any(rotation.OUTDATED in each.metadata.annotations for each in stale):
                writes.append(rotation.annotate(pod, {rotation.OUTDATED: "true"}))
        elif not (proxy_set.host_network and handover_obstacle(view, pod.spec.node_name or "")):
            writes += _removal(pod, _REPLACE_SECONDS)
    return writes


def _next_to_replace(view: View, proxy_set: ProxySet, stale: list[Pod], node_names: Iterable[str]) -> list[Pod]:
    """Return at most one pod. The proxy behind the floating address is last."""
    if stale and (upgrade := record.read(view)[0]) is not None and upgrade.is_busy:
        return []
    if not proxy_set.host_network:
        return stale[:1]
    announcer = cluster_settings(view).status.api.node
    others = [node for name in node_names if name != announcer and (node := view.get(Node, "", name)) is not None]
    if others and all(node.spec.unschedulable for node in others):  # the address can move once a node is uncordoned
        stale = [pod for pod in stale if pod.spec.node_name != announcer]
    leaving = [pod for pod in stale if rotation.OUTDATED in pod.metadata.annotations]
    return sorted(leaving or stale, key=lambda pod: pod.spec.node_name == announcer)[:1]


def haproxy_pod(proxy_set: ProxySet, node: str) -> Pod:
    template_inputs = [HAPROXY_IMAGE, proxy_set, SUPERVISOR]  # the pod is replaced when one of these changes
    container = Container(
        name=_CONTAINER,
        image=HAPROXY_IMAGE,
        command=("/bin/bash", f"/config/{SUPERVISOR_KEY}", "/config", "/data", "/run/haproxy"),
        image_pull_policy="Never",
        ports=tuple(ContainerPort(name=name, container_port=number) for name, number in proxy_set.ports),
        readiness_probe=Probe(tcp_socket=TCPSocketAction(port=proxy_set.ready_port), period_seconds=2),
        security_context=SecurityContext(
            allow_privilege_escalation=False,
            read_only_root_filesystem=True,
            capabilities=Capabilities(drop=("ALL",), add=("NET_BIND_SERVICE",)),
        ),
        volume_mounts=(
            VolumeMount(name="config", mount_path="/config", read_only=True),
            VolumeMount(name="data", mount_path="/data"),
            VolumeMount(name="run", mount_path="/run/haproxy"),
        ),
    )
    return Pod(
        metadata=ObjectMeta(
            name=f"{proxy_set.name}-{node}"[:253],
            namespace=names.NAMESPACE,
            labels={names.POD_LABEL: proxy_set.label},
            annotations={TEMPLATE_ANNOTATION: hashlib.sha256(msgspec.json.encode(template_inputs)).hexdigest()[:12]},
        ),
        spec=PodSpec(
            node_name=node,
            host_network=proxy_set.host_network,
            priority_class_name=_CRITICAL,
            priority=next(each.value for each in SYSTEM_CLASSES if each.metadata.name == _CRITICAL),
            termination_grace_period_seconds=_STOP_SECONDS,
            tolerations=(Toleration(operator="Exists"),),
            containers=(container,),
            volumes=(
                Volume(name="config", secret=SecretVolumeSource(secret_name=proxy_set.secret)),
                Volume(name="data", empty_dir=EmptyDirVolumeSource()),
                Volume(name="run", empty_dir=EmptyDirVolumeSource(medium="Memory")),
            ),
        ),
    )


def _template_of(pod: Pod) -> str:
    annotations = pod.metadata.annotations
    return "" if rotation.OUTDATED in annotations else annotations.get(TEMPLATE_ANNOTATION, "")


def _removal(pod: Pod, grace_seconds: int | None = None) -> list[Write]:
    return [] if pod.metadata.deletion_timestamp is not None else [Remove(pod, grace_seconds)]
