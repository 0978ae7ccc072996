"""Maintain proxies: one pod on each chosen node, with its configuration as a mounted Secret. Pure.

A proxy needs no scheduler: it belongs to its node, like the node's network. It is replaced when its template changes,
one node after the other, so that the others go on serving.
"""

from __future__ import annotations

import hashlib
from collections.abc import Callable, Iterable
from importlib import resources

import msgspec

from orchestr8.api.cluster.ingress_settings import (
    HAPROXY_FEATURE,
    HAPROXY_IMAGE,
    HTTP_PORT,
    HTTPS_PORT,
    IngressSettings,
)
from orchestr8.api.cluster.node import Node
from orchestr8.api.cluster.priority import SYSTEM_CLASSES
from orchestr8.api.defaults import apply_defaults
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
from orchestr8.master.controllers import ingress as names
from orchestr8.store.plan import Create, Remove, Write
from orchestr8.store.view import View

CONTAINER = "haproxy"
SUPERVISOR_KEY = "supervisor.sh"
SUPERVISOR = resources.files(__package__).joinpath(SUPERVISOR_KEY).read_bytes()
_TEMPLATE = "orchestr8.io/ingress-template"  # annotation: hash of what the pod was made from
_CRITICAL = "system-node-critical"
_STOP_SECONDS = 15
_REPLACE_SECONDS = 2  # its ports are closed meanwhile, and one WebSocket would use up any time


class ProxySet(msgspec.Struct, frozen=True, kw_only=True):
    """Describes the pods ``NAME-NODE`` that serve one configuration.

    ``ready_port`` is always open. ``ports``: name and number of those that the pods declare.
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
    """Return the proxies on the nodes' own ports."""
    http, https = settings.http_port or HTTP_PORT, settings.https_port or HTTPS_PORT
    return ProxySet(name="ingress", host_network=True, ready_port=http, ports=(("http", http), ("https", https)))


def has_haproxy(node: Node) -> bool:
    return HAPROXY_FEATURE in node.status.declared_features


def proxies(view: View, which: ProxySet) -> list[Pod]:
    return [pod for pod in view.list(Pod, names.NAMESPACE) if pod.metadata.labels.get(names.POD_LABEL) == which.label]


def proxy_writes(
    view: View, which: ProxySet, nodes: Iterable[Node], without_haproxy: Callable[[str], Pod] | None = None
) -> list[Write]:
    """Return the writes that put a proxy on each of ``nodes``, and on no other.

    ``without_haproxy`` makes the pod for a node that lacks the package; without it such a node gets none.
    """
    wanted: dict[str, Pod] = {}
    for node in nodes:
        if has_haproxy(node):
            wanted[node.metadata.name] = haproxy_pod(which, node.metadata.name)
        elif without_haproxy is not None:
            wanted[node.metadata.name] = without_haproxy(node.metadata.name)
    pods = proxies(view, which)
    writes: list[Write] = []
    by_node: dict[str, Pod] = {}
    for pod in pods:
        node_name = pod.spec.node_name or ""
        if node_name not in wanted or node_name in by_node or pod.has_finished:
            writes += _removed(pod)
        else:
            by_node[node_name] = pod
    occupied = {pod.spec.node_name for pod in pods}  # also by one that is on its way out: it has the ports
    writes += [Create(apply_defaults(pod)) for name, pod in wanted.items() if name not in occupied]
    stale = [pod for node, pod in sorted(by_node.items()) if _template_of(pod) != _template_of(wanted[node])]
    broken = [pod for pod in stale if not pod.is_ready]
    others_serve = not writes and all(pod.is_ready and not pod.metadata.deletion_timestamp for pod in by_node.values())
    for pod in broken or (stale[:1] if others_serve else []):
        writes += _removed(pod, _REPLACE_SECONDS)
    return writes


def haproxy_pod(which: ProxySet, node: str) -> Pod:
    command = ("/bin/bash", f"/config/{SUPERVISOR_KEY}", "/config", "/data", "/run/haproxy")
    container = Container(name=CONTAINER, image=HAPROXY_IMAGE, command=command)
    return proxy_pod(which, node, container, which.secret, [HAPROXY_IMAGE, which, SUPERVISOR])


def proxy_pod(which: ProxySet, node: str, program: Container, secret: str, made_from: object) -> Pod:
    """Return the pod that runs ``program``. ``made_from``: all for which a running one would have to be replaced."""
    container = msgspec.structs.replace(
        program,
        image_pull_policy="Never",
        ports=tuple(ContainerPort(name=name, container_port=number) for name, number in which.ports),
        readiness_probe=Probe(tcp_socket=TCPSocketAction(port=which.ready_port), period_seconds=2),
        security_context=SecurityContext(
            allow_privilege_escalation=False,
            read_only_root_filesystem=True,
            capabilities=Capabilities(drop=("ALL",), add=("NET_BIND_SERVICE",)),
        ),
        volume_mounts=(
            VolumeMount(name="config", mount_path="/config", read_only=True),
            VolumeMount(name="data", mount_path="/data"),
            VolumeMount(name="run", mount_path=f"/run/{program.name}"),
        ),
    )
    return Pod(
        metadata=ObjectMeta(
            name=f"{which.name}-{node}"[:253],
            namespace=names.NAMESPACE,
            labels={names.POD_LABEL: which.label},
            annotations={_TEMPLATE: hashlib.sha256(msgspec.json.encode(made_from)).hexdigest()[:12]},
        ),
        spec=PodSpec(
            node_name=node,
            host_network=which.host_network,
            priority_class_name=_CRITICAL,
            priority=next(each.value for each in SYSTEM_CLASSES if each.metadata.name == _CRITICAL),
            termination_grace_period_seconds=_STOP_SECONDS,
            tolerations=(Toleration(operator="Exists"),),
            containers=(container,),
            volumes=(
                Volume(name="config", secret=SecretVolumeSource(secret_name=secret)),
                Volume(name="data", empty_dir=EmptyDirVolumeSource()),
                Volume(name="run", empty_dir=EmptyDirVolumeSource(medium="Memory")),
            ),
        ),
    )


def _template_of(pod: Pod) -> str:
    return pod.metadata.annotations.get(_TEMPLATE, "")


def _removed(pod: Pod, grace_seconds: int | None = None) -> list[Write]:
    return [] if pod.metadata.deletion_timestamp is not None else [Remove(pod, grace_seconds)]
