"""Put one service of a Compose project behind a host name, and update stateless services without downtime. Pure."""

from __future__ import annotations

import dataclasses
from collections.abc import Mapping

from orchestr8.api.images.builds import ImageHealthCheck
from orchestr8.applications.health import use_health_check
from orchestr8.applications.hosts import HostChange, updated_ingress
from orchestr8.applications.objects import PORT_NAME, ROLLING_UPDATE, https_ingress, readiness_probes
from orchestr8.applications.update import writable_volumes
from orchestr8.compose import values
from orchestr8.compose.convert import ConvertedProject
from orchestr8.compose.live import annotation, service_of
from orchestr8.compose.objects import PROJECT_LABEL, Object, filled, labels, new_object, object_name
from orchestr8.compose.project import Project, Service
from orchestr8.errors import BadRequest, Conflict

_BACKEND = "compose.orchestr8.io/backend"  # on the Ingress's Service: the Compose service that it selects
_DECLARED = "compose.orchestr8.io/backend-ports"  # its ports in the file; the chosen port is kept until they change
_PROXY_PORTS = (80, 443)


@dataclasses.dataclass(frozen=True, slots=True)
class Frontend:
    """The service and container port that receive the requests for a host."""

    host: str
    service: str
    port: int


def object_names(project: Project) -> dict[str, str]:
    return dict.fromkeys(("Service", "NetworkPolicy", "Ingress"), object_name(project.name, "ingress"))


def belongs_to(project: Project, document: Object) -> bool:
    """Return whether ``frontend_objects`` created the object."""
    found = document["metadata"].get("labels") or {}
    return found.get(PROJECT_LABEL) == labels(project.name)[PROJECT_LABEL] and not service_of(document)


def choose_frontend(project: Project, host: str, service: str, port: int | None, live: Object | None) -> Frontend:
    """Complete the user's choice from the ``live`` Service of an earlier run, or from the file. Raises BadRequest."""
    earlier = annotation(live, _BACKEND) if live else ""
    if not (service := service or earlier):
        listening = [name for name, each in project.services.items() if _tcp_ports(each)] or list(project.services)
        on_http = [name for name in listening if any(map(uses_proxy_port, project.services[name].get("ports", ())))]
        candidates = on_http or [name for name in listening if "build" in project.services[name]] or listening
        service = candidates[0] if len(candidates) == 1 else ""
    if service not in project.services:
        raise BadRequest(f"specify the service for {host} with --service: one of {', '.join(project.services)}")
    declared = _tcp_ports(project.services[service])
    if port is None and live and service == earlier and annotation(live, _DECLARED) == str(declared):
        port = live["spec"]["ports"][0]["targetPort"]
    if port is None and len(declared) != 1:
        raise BadRequest(f"specify the HTTP port of service {service} with --port")
    return Frontend(host, service, port or declared[0])


def without_proxy_ports(project: Project, frontend: Frontend) -> Project:
    """Stop publishing the frontend on ports 80 and 443, which would divert the requests for all Ingresses."""
    for name, service in project.services.items():
        if name != frontend.service and any(map(uses_proxy_port, service.get("ports", ()))):
            raise Conflict(f"services.{name}.ports: Ingress needs ports 80 and 443, so publish another port")
    service = project.services[frontend.service]
    kept = [each for each in service.get("ports", ()) if not uses_proxy_port(each)]
    return dataclasses.replace(project, services={**project.services, frontend.service: {**service, "ports": kept}})


def serving_ports(project: Project, frontend: Frontend | None) -> dict[str, int]:
    """Return the port of the frontend, and of each built service that has exactly one."""
    built = {name: _tcp_ports(each) for name, each in project.services.items() if "build" in each}
    ports = {name: found[0] for name, found in built.items() if len(found) == 1}
    return ports | ({frontend.service: frontend.port} if frontend else {})


def use_image_checks(checks: Mapping[str, ImageHealthCheck], conversion: ConvertedProject) -> None:
    """Probe these services with their images' HEALTHCHECK, unless they run in the pod of another service."""
    for name in checks.keys() & conversion.services.keys():
        if (workload := conversion.services[name][-1])["kind"] == "Deployment":
            use_health_check(workload, checks[name])


def use_rolling_updates(project: Project, frontend: Frontend | None, conversion: ConvertedProject) -> None:
    """Start the new pods of the frontend, and of built services with one port, before the old pods stop.

    Docker stops the old container first. That order stays if the file asks for it, or if the pods would share data or
    a port of their node.
    """
    for name, port in serving_ports(project, frontend).items():
        owner = _pod_owner(conversion, name)
        if (workload := conversion.services[owner][-1])["kind"] != "Deployment":
            continue
        pod = workload["spec"]["template"]["spec"]
        container = pod["containers"][conversion.pods[owner].members.index(name)]
        if "readinessProbe" not in container:
            container.update(readiness_probes(port))
        on_host = pod.get("hostNetwork") or any(
            "hostPort" in at for each in pod["containers"] for at in each.get("ports", ())
        )
        if not (on_host or writable_volumes(pod) or "update_config" in project.services[owner].get("deploy", {})):
            workload["spec"]["strategy"] = ROLLING_UPDATE


def frontend_objects(
    project: Project,
    conversion: ConvertedProject,
    frontend: Frontend,
    namespace: str,
    hosts: HostChange,
    live: Mapping[str, Object],
) -> list[Object]:
    """Return the frontend's Service, NetworkPolicy and Ingress. Raises Conflict if a name is in use.

    They have no service label, so `compose up` leaves them alone and `compose down` deletes them.
    """
    name, own = object_names(project)["Service"], labels(project.name)
    for kind, document in live.items():
        if not belongs_to(project, document):
            raise Conflict(f"{kind} {name} already exists and was not created by deploy: choose another --name")
    selector = labels(project.name, _pod_owner(conversion, frontend.service))
    ports = [{"name": PORT_NAME, "port": _PROXY_PORTS[0], "protocol": "TCP", "targetPort": frontend.port}]
    declared = str(_tcp_ports(project.services[frontend.service]))
    # The proxies use their nodes' addresses, which no pod selector matches.
    allowed = [{"ports": [{"port": frontend.port, "protocol": "TCP"}]}]
    objects = []
    for kind, spec, recorded in (
        ("Service", {"selector": selector, "ports": ports}, {_BACKEND: frontend.service, _DECLARED: declared}),
        ("NetworkPolicy", {"podSelector": {"matchLabels": selector}, "ingress": allowed}, {}),
    ):
        base = live.get(kind) or new_object(kind, name, own, spec={})
        added = filled(namespace=namespace, annotations=base["metadata"].get("annotations", {}) | recorded)
        objects.append(base | {"metadata": base["metadata"] | added, "spec": base["spec"] | spec})
    ingress = https_ingress(name, namespace, frontend.host, PORT_NAME, own)
    return [*objects, updated_ingress(ingress, live.get("Ingress"), hosts)]


def _pod_owner(conversion: ConvertedProject, service: str) -> str:
    return next(owner for owner, group in conversion.pods.items() if service in group.members)


def _tcp_ports(service: Service) -> list[int]:
    published = [each["target"] for each in service.get("ports", ()) if each["protocol"].lower() == "tcp"]
    exposed = [str(each).removesuffix("/tcp") for each in service.get("expose", ())]
    return sorted({*published, *(int(each) for each in exposed if each.isdecimal())})


def uses_proxy_port(port: Object) -> bool:
    return port["protocol"].lower() == "tcp" and values.port_range(port.get("published") or 0)[0] in _PROXY_PORTS
