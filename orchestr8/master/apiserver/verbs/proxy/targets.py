"""Resolve the target of a proxy request to a pod and port. Pure.

The path specifies ``NAME``, ``NAME:PORT`` or ``SCHEME:NAME:PORT``. The scheme is http or https, and the port may be
empty.
"""

from __future__ import annotations

from collections.abc import Iterator
from dataclasses import dataclass

from orchestr8.api.network.service import Service, ServicePort
from orchestr8.api.pods.pod import Pod
from orchestr8.errors import BadRequest
from orchestr8.master.apiserver.messages import HttpError
from orchestr8.master.apiserver.pod_connections import ready_endpoints
from orchestr8.master.apiserver.verbs.streams.pods import is_port
from orchestr8.store.view import View


@dataclass(frozen=True, slots=True)
class ProxyTarget:
    """The target named in the path. ``port`` is a number, a Service port name, or "" for the default port."""

    name: str
    port: str = ""
    tls: bool = False


@dataclass(frozen=True, slots=True)
class PodPort:
    """A port on a pod. ``address`` is one of the pod's own IP addresses."""

    pod: Pod
    address: str
    port: int

    @property
    def host(self) -> str:
        """Return the address and port in URL form."""
        return f"[{self.address}]:{self.port}" if ":" in self.address else f"{self.address}:{self.port}"

    def __str__(self) -> str:
        return f"port {self.port} of pod {self.pod.metadata.namespace}/{self.pod.metadata.name}"


def unavailable(reason: str) -> HttpError:
    """Return a 503 that clients do not retry automatically, because the pod may have processed the request."""
    return HttpError(503, "ServiceUnavailable", reason)


def parse_proxy_target(text: str) -> ProxyTarget:
    """Parse the name in the path. Raises BadRequest."""
    parts = text.split(":")
    scheme = parts.pop(0) if len(parts) == 3 else ""
    if len(parts) > 2 or not parts[0] or scheme not in ("", "http", "https"):
        raise BadRequest(
            f"{text[:80]!r} is not a valid proxy target: use NAME, NAME:PORT, https:NAME: or https:NAME:PORT"
        )
    return ProxyTarget(parts[0], parts[1] if len(parts) == 2 else "", tls=scheme == "https")


def pod_port(pod: Pod, requested: ProxyTarget) -> PodPort:
    """Return the requested port of the pod, or by default the first port that a container declares.

    Raises BadRequest or HttpError 503.
    """
    declared = [str(port.container_port) for container in pod.spec.containers for port in container.ports]
    port = requested.port or next(iter(declared), "443" if requested.tls else "80")
    if not is_port(port):
        raise BadRequest(f"{port[:40]!r} is not a valid pod port: must be a number from 1 to 65535")
    if not pod.spec.node_name or not pod.status.pod_ip or pod.has_finished:
        raise unavailable(f"pod {pod.metadata.name} is not running. Current status={pod.status.phase}")
    return PodPort(pod, pod.status.pod_ip, int(port))


def service_pod_ports(view: View, service: Service, requested: ProxyTarget) -> list[PodPort]:
    """Return the port on each ready pod of the Service. Raises HttpError 503 if there is none.

    Endpoints that are not pods in the same namespace are skipped, no matter who wrote them, so that a Service cannot
    give its users access to anything else.
    """
    backends = list(_pod_ports(view, service, _find_service_port(service, requested.port).name or ""))
    if not backends:
        raise unavailable(f"no endpoints available for service {service.metadata.name}: none of its pods is ready")
    return backends


def _find_service_port(service: Service, requested: str) -> ServicePort:
    ports = [port for port in service.spec.ports if (port.protocol or "TCP") == "TCP"]
    for port in ports:
        if requested == str(port.port) or requested == (port.name or "") or (not requested and len(ports) == 1):
            return port
    available = ", ".join(f"{port.name}:{port.port}" if port.name else str(port.port) for port in ports)
    missing = f"port {requested[:80]}" if requested else "unnamed port"
    raise unavailable(f"service {service.metadata.name} has no {missing}, only {available or 'none'}")


def _pod_ports(view: View, service: Service, port_name: str) -> Iterator[PodPort]:
    namespace = service.metadata.namespace
    for endpoint, port in ready_endpoints(view, service, (port_name,)):
        target, address = endpoint.target_ref, endpoint.addresses[0]
        if target is None or target.kind != "Pod" or target.namespace != namespace:
            continue
        pod = view.get(Pod, namespace, target.name or "")
        if pod is None or not pod.spec.node_name:
            continue
        if address in (pod.status.pod_ip, *(each.ip for each in pod.status.pod_ips)):
            yield PodPort(pod, address, port)
