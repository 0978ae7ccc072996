"""Lists the containers of a Compose project, as `compose ps` shows them."""

from __future__ import annotations

from collections.abc import Iterator, Sequence

import click

from orchestr8.api.well_known import ALL_PORTS
from orchestr8.applications.plan import WORKLOAD_KINDS
from orchestr8.cli.objects.workloads.compose_project import ProjectObjects
from orchestr8.cli.output import printing
from orchestr8.compose.live import LiveContainer, annotation, containers_of, service_of, services_in
from orchestr8.compose.objects import Object, label_value
from orchestr8.errors import NotFound
from orchestr8.util.names import host_port


def require_services(wanted: Sequence[str], present: set[str]) -> set[str]:
    """Return the label values of the wanted services. Raises NotFound."""
    for name in wanted:
        if label_value(name) not in present:
            available = f"; available services: {', '.join(sorted(present))}" if present else ""
            raise NotFound(f"the project has no service {name!r}{available}")
    return set(map(label_value, wanted))


def service_containers(objects: ProjectObjects, services: Sequence[str]) -> list[LiveContainer]:
    found = sorted(containers_of(objects.of_kinds("Pod")), key=lambda each: each.service)
    if not services:
        return found
    # A finished service may have no pod left.
    pods = (services_in(each["spec"]["template"]) for each in objects.of_kinds(*WORKLOAD_KINDS))
    wanted = require_services(services, {each.service for each in found}.union(*pods))
    return [each for each in found if each.service in wanted]


def show_pods(objects: ProjectObjects, services: Sequence[str]) -> None:
    containers = service_containers(objects, services)
    published = [each for each in objects.of_kinds("Service") if not annotation(each, ALL_PORTS)]
    if not containers:
        click.echo(f"The project has no pods in namespace {objects.cluster.namespace}.", err=True)
        return
    printing.TextTable(("service", "pod", "status", "restarts", "node", "ports")).show(
        (
            each.service,
            each.pod["metadata"]["name"],
            _status(each),
            each.status.get("restartCount", 0),
            each.pod["spec"].get("nodeName"),
            ", ".join(_ports(each, published)),
        )
        for each in containers
    )


def _status(container: LiveContainer) -> str:
    if container.is_terminating:
        return "Terminating"
    status, state = container.status, container.state
    if "terminated" in state:
        return f"Exited ({state['terminated'].get('exitCode', 0)})"
    if "running" not in state:
        return str(state.get("waiting", {}).get("reason") or container.pod.get("status", {}).get("phase", "Pending"))
    if "readinessProbe" not in container.spec:
        return "Running"
    return f"Running ({'healthy' if status.get('ready') else 'unhealthy' if status.get('started') else 'starting'})"


def _ports(container: LiveContainer, services: list[Object]) -> Iterator[str]:
    """Yield the published ports of a container as ``ADDRESS:PORT->TARGET/tcp``."""
    host = container.pod.get("status", {}).get("hostIP") or "<pending>"
    for port in container.spec.get("ports") or ():
        yield _format_port(port.get("hostIP") or host, port.get("hostPort"), port["containerPort"], port["protocol"])
    for service in (each for each in services if service_of(each) == container.service):
        addresses = [each["ip"] for each in service.get("status", {}).get("loadBalancer", {}).get("ingress") or ()]
        address = host if host in addresses else next(iter(addresses), "<pending>")
        for port in service["spec"].get("ports") or ():
            place = (host, port["nodePort"]) if port.get("nodePort") else (address, port["port"])
            yield _format_port(*place, port["targetPort"], port["protocol"])


def _format_port(address: str, number: int, target: int, protocol: str) -> str:
    return f"{host_port(address, number)}->{target}/{protocol.lower()}"
