"""Put one service of a Compose project behind a host name, and update stateless services without downtime. Pure."""

from __future__ import annotations

import copy
import dataclasses
from collections.abc import Iterable, Iterator, Mapping

from orchestr8.api.images.builds import ImageHealthCheck
from orchestr8.applications.health import use_health_check
from orchestr8.applications.hosts import HostChange, updated_ingress
from orchestr8.applications.objects import (
    PORT_NAME,
    ROLLING_UPDATE,
    https_ingress,
    readiness_probes,
    set_annotation,
    split_hosts,
)
from orchestr8.applications.plan import object_key
from orchestr8.applications.project_request import ProjectSettings
from orchestr8.applications.update import writable_volumes
from orchestr8.compose import values
from orchestr8.compose.convert import ConvertedProject
from orchestr8.compose.live import annotation, service_of
from orchestr8.compose.objects import Object, filled, ingress_name, labels, new_object
from orchestr8.compose.project import Project, Service
from orchestr8.compose.restrictions import restricting_labels
from orchestr8.errors import BadRequest, Conflict

_BACKEND = "compose.orchestr8.io/backend"  # on the Ingress's Service: the Compose service that it selects
_DECLARED = "compose.orchestr8.io/backend-ports"  # its ports in the file; the chosen port is kept until they change
_FILE_HOSTS = "compose.orchestr8.io/file-hosts"  # the names in the file's x-orchestr8 key
PROXY_PORTS = (80, 443)


@dataclasses.dataclass(frozen=True, slots=True)
class Frontend:
    """The service and container port that receive the requests for a host."""

    host: str
    service: str
    port: int


def backend_of(live: Object | None) -> str:
    return annotation(live, _BACKEND) if live else ""


def with_file_hosts(change: HostChange, settings: ProjectSettings, live: Object | None) -> HostChange:
    """Add the host names of the file, and remove those that have left it. The command's options take precedence."""

    def unless_named(hosts: Iterable[str], *others: str) -> Iterator[str]:
        return (each for each in hosts if each not in (*change.served, *change.removed, *others))

    earlier = split_hosts(annotation(live, _FILE_HOSTS)) if live else ()
    return change._replace(
        added=(*change.added, *unless_named(settings.hosts)),
        redirected=(*change.redirected, *unless_named(settings.redirects)),
        removed=(*change.removed, *unless_named(earlier, *settings.hosts, *settings.redirects)),
    )


def choose_frontend(project: Project, host: str, service: str, port: int | None, live: Object | None) -> Frontend:
    """Complete the user's choice from the ``live`` Service of an earlier run, or from the file. Raises BadRequest."""
    earlier = backend_of(live)
    sites = project.template.sites if project.template else []
    if not (service := service or earlier or (sites[0].service if sites else "")):
        listening = [name for name, each in project.services.items() if _tcp_ports(each)] or list(project.services)
        on_http = [name for name in listening if any(map(uses_proxy_port, project.services[name].get("ports", ())))]
        candidates = on_http or [name for name in listening if "build" in project.services[name]] or listening
        service = candidates[0] if len(candidates) == 1 else ""
    if service not in project.services:
        raise BadRequest(f"specify the service for {host} with --service: one of {', '.join(project.services)}")
    if host and (label := next(restricting_labels(project, service), None)):
        raise BadRequest(
            f"services.{service}.labels.{label} may restrict access, but {host} would be open to everyone: omit the "
            "host name and write an Ingress with that restriction (docs/guide/migrate-ingress.md), or remove the label"
        )
    declared = _declared_ports(project, service)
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
    project: Project, conversion: ConvertedProject, frontend: Frontend, namespace: str, site: str = ""
) -> list[Object]:
    """Return the frontend's Service, NetworkPolicy and Ingress.

    They have no service label, so `compose up` leaves them alone and `compose down` deletes them. Those of a
    template's additional ``site`` belong to their service.
    """
    name = ingress_name(f"{project.name}-{site}" if site else project.name)
    own = labels(project.name, frontend.service if site else "")
    selector = labels(project.name, _pod_owner(conversion, frontend.service))
    ports = [{"name": PORT_NAME, "port": PROXY_PORTS[0], "protocol": "TCP", "targetPort": frontend.port}]
    declared = str(_declared_ports(project, frontend.service))
    # The proxies use their nodes' addresses, which no pod selector matches.
    allowed = [{"ports": [{"port": frontend.port, "protocol": "TCP"}]}]
    service = new_object("Service", name, own, spec={"selector": selector, "ports": ports})
    hosts = ",".join((*project.settings.hosts, *project.settings.redirects))
    service["metadata"]["annotations"] = filled(**{_BACKEND: frontend.service, _DECLARED: declared, _FILE_HOSTS: hosts})
    policy = new_object("NetworkPolicy", name, own, spec={"podSelector": {"matchLabels": selector}, "ingress": allowed})
    service["metadata"]["namespace"] = policy["metadata"]["namespace"] = namespace
    return [service, policy, https_ingress(name, namespace, frontend.host, PORT_NAME, own)]


def updated_object(new: Object, live: Object | None, hosts: HostChange) -> Object:
    """Return one of ``frontend_objects`` with the user's edits of the live one. Raises Conflict if it is not ours."""
    if live and (
        service_of(live) or not new["metadata"]["labels"].items() <= live["metadata"].get("labels", {}).items()
    ):
        raise Conflict(
            f"{' '.join(object_key(new))} already exists and was not created by deploy: choose another --name"
        )
    if new["kind"] == "Ingress":
        return updated_ingress(new, live, hosts)
    result = copy.deepcopy(live | {"spec": live["spec"] | new["spec"]} if live else new)
    for name in (_BACKEND, _DECLARED, _FILE_HOSTS):
        set_annotation(result, name, annotation(new, name))
    return result


def _pod_owner(conversion: ConvertedProject, service: str) -> str:
    return next(owner for owner, group in conversion.pods.items() if service in group.members)


def _declared_ports(project: Project, service: str) -> list[int]:
    sites = project.template.sites if project.template else []
    return [each.port for each in sites if each.service == service][:1] or _tcp_ports(project.services[service])


def _tcp_ports(service: Service) -> list[int]:
    published = [each["target"] for each in service.get("ports", ()) if each["protocol"].lower() == "tcp"]
    exposed = [str(each).removesuffix("/tcp") for each in service.get("expose", ())]
    return sorted({*published, *(int(each) for each in exposed if each.isdecimal())})


def uses_proxy_port(port: Object) -> bool:
    return port["protocol"].lower() == "tcp" and values.port_range(port.get("published") or 0)[0] in PROXY_PORTS
