"""The objects through which clients reach a project: published ports and Ingresses.

They are created only once every service is up. A failed start has therefore acknowledged no client's write.
"""

from __future__ import annotations

import contextlib
import http.client
import socket
import time
from collections.abc import Callable, Iterator, Mapping, Sequence
from functools import partial
from http import HTTPStatus

import msgspec

from orchestr8.api.well_known import PROXY_LABEL
from orchestr8.applications import site_check
from orchestr8.applications.plan import WORKLOAD_KINDS, object_key
from orchestr8.cli.applications.compose.from_docker.journal import SwitchJournal
from orchestr8.cli.applications.compose.from_docker.routes import list_route_objects
from orchestr8.cli.objects.change.delete import wait_for_deletion
from orchestr8.cli.objects.inspect.why import print_log
from orchestr8.cli.objects.site import HttpsSite
from orchestr8.cli.objects.workloads.compose_project import ProjectObjects
from orchestr8.cli.objects.workloads.rollouts import PodProblemFinder, with_problem
from orchestr8.cli.output import printing
from orchestr8.cli.output.failures import TIMED_OUT, Failure
from orchestr8.cli.output.wrapping import echo
from orchestr8.cli.transport.cluster import Cluster, ResourceRef
from orchestr8.cli.transport.http import MERGE
from orchestr8.compose.from_docker.traefik import TraefikRoute
from orchestr8.compose.live import service_of
from orchestr8.compose.objects import SERVICE_LABEL, Object
from orchestr8.problems import CrashLog

_POLL_SECONDS = 0.1
_CONNECT_SECONDS = 1.0
_UNKNOWN_HOST = "unknown.invalid"

ListeningPorts = Mapping[str, set[int]]  # by the service label of a pod: the TCP ports that were open in Docker


def is_entrance(document: Object) -> bool:
    return document["kind"] == "Ingress" or document.get("spec", {}).get("type") in ("LoadBalancer", "NodePort")


def ingress_settings(cluster: Cluster) -> Object:
    return dict(cluster.get(_settings(cluster)).get("spec", {}).get("ingress") or {})


def set_ingress_enabled(cluster: Cluster, enabled: bool) -> None:
    patch = {"spec": {"ingress": {"enabled": enabled}}}
    cluster.api.request("PATCH", cluster.path(_settings(cluster)), patch, content_type=MERGE)


def other_ingresses(cluster: Cluster, journal: SwitchJournal) -> list[str]:
    found = (each["metadata"] for each in cluster.list(cluster.find("ingresses"), None))
    return [f"{each['namespace']}/{each['name']}" for each in found if each["namespace"] != journal.namespace]


def remove_all(objects: ProjectObjects, journal: SwitchJournal, deadline: float) -> None:
    """Close the entrances, and give ports 80 and 443 back if the switch has taken them."""
    cluster, routes = objects.cluster, list_route_objects(objects, journal.project)
    objects.delete([*routes, *filter(is_entrance, objects.of_kinds("Service"))], deadline)
    has_proxy = any(each.is_proxy and each.was_running for each in journal.containers)
    if journal.enables_ingress and (has_proxy or not other_ingresses(cluster, journal)):
        set_ingress_enabled(cluster, False)
        pods = objects.resource("Pod")
        query = {"labelSelector": f"{PROXY_LABEL}=proxy", "fieldSelector": f"spec.nodeName={journal.node}"}
        proxies = (each["metadata"] for each in cluster.list(pods, "kube-system", **query))
        wait_for_deletion(cluster, [(ResourceRef(pods, each["name"], "kube-system"), "") for each in proxies], deadline)


def wait_for_listeners(
    objects: ProjectObjects, services: Sequence[Object], listening: ListeningPorts, deadline: float
) -> None:
    """Wait until the pods behind these Services accept connections on the ports on which they did in Docker."""
    finders = [(each, PodProblemFinder(objects.cluster)) for each in objects.of_kinds(*WORKLOAD_KINDS)]

    def find_obstacles() -> Iterator[str]:
        for workload, finder in finders:  # a service that starts slowly may crash after its release
            finder.check(workload)
            if finder.problem and finder.is_persistent:
                if log := finder.problem.get("log"):
                    print_log(objects.cluster, msgspec.convert(log, CrashLog))
                raise with_problem(Failure(f"{service_of(workload)} has failed"), finder.problem)
        pods = objects.of_kinds("Pod")
        for service in services:
            name = service["spec"]["selector"][SERVICE_LABEL]
            addresses = [each["status"].get("podIP") for each in pods if service_of(each) == name]
            for _, target in _open_ports(service, listening):
                if not any(_accepts(address, target) for address in addresses if address):
                    yield f"{name} does not accept connections on port {target}, as it did in Docker"

    _wait(find_obstacles, deadline)


def wait_until_published(
    objects: ProjectObjects, entrances: Sequence[Object], listening: ListeningPorts, deadline: float
) -> None:
    def find_obstacles() -> Iterator[str]:
        for service in (each for each in entrances if each["spec"].get("type") == "LoadBalancer"):
            status = objects.cluster.get(objects.ref(*object_key(service))).get("status", {})
            if not (addresses := [each["ip"] for each in status.get("loadBalancer", {}).get("ingress") or ()]):
                yield f"the Service {object_key(service)[1]} has no address: another Service may have its ports"
            for port, _ in _open_ports(service, listening):
                if not any(_accepts(address, port) for address in addresses):
                    yield f"the published port {port} does not accept connections"

    _wait(find_obstacles, deadline)


def wait_until_served(cluster: Cluster, route: TraefikRoute, site: HttpsSite, deadline: float) -> None:
    if route.has_https:
        site.wait_until_served(route.ingress_name, deadline)
        return
    port = ingress_settings(cluster).get("httpPort") or http.client.HTTP_PORT

    def find_obstacles() -> Iterator[str]:
        report = site.report()
        if site_check.acceptance_obstacle(report, route.ingress_name) or not report["addresses"]:
            yield f"{route.url} is not served: no proxy is ready for it"
        responses = {each: _request(each, port, route.host, route.path) for each in report["addresses"]}
        if not any(responses.values()):
            yield f"{route.url} is not served: no proxy responds"
        for address, response in responses.items():
            if response is None:
                continue
            if response[0] == HTTPStatus.NOT_FOUND and response == _request(address, port, _UNKNOWN_HOST, route.path):
                yield f"{route.url} is not served: the proxy on {address} has not loaded the Ingress"
            if problem := site_check.proxy_problem(address, response[0]):
                yield f"{route.url} is not served: {problem}"

    _wait(find_obstacles, deadline)
    echo(route.url)


def _settings(cluster: Cluster) -> ResourceRef:
    return ResourceRef(cluster.find("clustersettings"), "cluster")


def _open_ports(service: Object, listening: ListeningPorts) -> list[tuple[int, int]]:
    """Return the port and the target of each of a Service's ports that was open in Docker."""
    known = listening.get(service["spec"]["selector"][SERVICE_LABEL], set())
    tcp = (each for each in service["spec"]["ports"] if each["protocol"] == "TCP")
    pairs = ((each["port"], each.get("targetPort", each["port"])) for each in tcp)
    return [(port, target) for port, target in pairs if target in known]


def _accepts(address: str, port: int) -> bool:
    try:
        socket.create_connection((address, port), _CONNECT_SECONDS).close()
    except OSError:
        return False
    return True


def _request(address: str, port: int, host: str, path: str) -> tuple[int, bytes] | None:
    """Return the status, and the start of the body if that is 404."""
    connect = partial(http.client.HTTPConnection, timeout=site_check.RESPONSE_SECONDS)
    with contextlib.closing(connect(address, port)) as connection:
        try:
            connection.request("GET", path, headers={"Host": host, "User-Agent": "orchestr8"})
            response = connection.getresponse()
            return response.status, response.read(1024) if response.status == HTTPStatus.NOT_FOUND else b""
        except (OSError, http.client.HTTPException):
            return None


def _wait(find_obstacles: Callable[[], Iterator[str]], deadline: float) -> None:
    with printing.ProgressLine() as progress:
        while obstacle := next(find_obstacles(), ""):
            if time.monotonic() >= deadline:
                raise Failure(obstacle, "", TIMED_OUT)
            progress.update(obstacle)
            time.sleep(_POLL_SECONDS)
