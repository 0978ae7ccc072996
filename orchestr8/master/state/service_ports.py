"""Find the ports of a Service that lead to no port that its pods declare. Pure.

A container may listen on a port that it does not declare, so a number proves nothing while the site answers.
"""

from __future__ import annotations

from collections.abc import Iterable, Iterator
from shlex import quote
from typing import NamedTuple

from orchestr8.api.network.ingress import Ingress
from orchestr8.api.network.service import Service, ServicePort
from orchestr8.api.pods.pod import Pod
from orchestr8.master.state.object_state import is_active
from orchestr8.store.view import View


class PortMismatch(NamedTuple):
    cause: str
    remedy: str


def port_mismatch(service: Service, port: ServicePort, pods: Iterable[Pod]) -> PortMismatch | None:
    containers = (each for pod in pods for each in (*pod.spec.containers, *pod.spec.sidecars))
    declared = [e for each in containers for e in each.ports if (e.protocol or "TCP") == (port.protocol or "TCP")]
    target, meta = port.target_port or port.port, service.metadata
    if not declared or any(target in (each.name, each.container_port) for each in declared):
        return None
    numbers = ", ".join(map(str, sorted({each.container_port for each in declared})))
    return PortMismatch(
        f"service/{meta.name} has the targetPort {target}, but its pods declare only port {numbers}",
        f"orchestr8 edit service/{quote(meta.name)} -n {meta.namespace}  # correct its targetPort",
    )


def backend_mismatches(view: View, ingress: Ingress) -> Iterator[PortMismatch]:
    namespace = ingress.metadata.namespace
    paths = (path for rule in ingress.spec.rules if rule.http for path in rule.http.paths)
    for backend in (path.backend.service for path in paths):
        service = view.get(Service, namespace, backend.name) if backend else None
        if not (backend and backend.port and service and (selector := service.spec.selector.items())):
            continue
        pods = [pod for pod in view.list(Pod, namespace) if is_active(pod) and selector <= pod.metadata.labels.items()]
        for port in service.spec.ports:
            is_used = port.name == backend.port.name if backend.port.name else port.port == backend.port.number
            if is_used and (mismatch := port_mismatch(service, port, pods)):
                yield mismatch
