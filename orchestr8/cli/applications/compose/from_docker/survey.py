"""Reads Docker and the cluster, checks that the project can move, and shows the plan. Nothing is changed."""

from __future__ import annotations

import contextlib
import errno
import socket
from collections.abc import Iterator
from pathlib import Path
from shlex import quote

from orchestr8.api.cluster.ingress_settings import HTTP_PORT, HTTPS_PORT
from orchestr8.api.machinery import quantity
from orchestr8.api.machinery.conditions import document_is_ready
from orchestr8.api.storage.layout import BTRFS, THIN_FEATURE, VolumeLayout
from orchestr8.api.well_known import COPY_STATE, HOSTNAME_LABEL, SPARE_DISK, USED
from orchestr8.applications.plan import WORKLOAD_KINDS, object_key
from orchestr8.cli.applications.compose.from_docker import claims, entrances
from orchestr8.cli.applications.compose.from_docker.engine import EngineClient
from orchestr8.cli.hosts.firewall.ports import firewall_without_ingress
from orchestr8.cli.hosts.firewall.services import INGRESS_PORTS
from orchestr8.cli.objects.site import HttpsSite
from orchestr8.cli.objects.workloads.compose_project import CLAIM, ProjectObjects
from orchestr8.cli.output import printing
from orchestr8.cli.output.failures import Failure
from orchestr8.cli.output.wrapping import echo
from orchestr8.compose.bind_sources import BindSources, RecordedBinds
from orchestr8.compose.from_docker.containers import names_of
from orchestr8.compose.from_docker.plan import TakeoverTarget, plan_takeover
from orchestr8.compose.from_docker.traefik_config import is_traefik
from orchestr8.compose.live import annotation, service_of
from orchestr8.compose.objects import Object
from orchestr8.compose.project import Project, read_local
from orchestr8.util.sizes import format_size
from orchestr8.util.trees import disk_bytes

_CONFLICT = 4
_NAME_CHARS = 32  # an anonymous volume's name has 64
_COPIES_OF_AN_IMAGE = 3  # the archive, the node's blobs and Podman's layers


class TakeoverSurvey:
    """A checked plan. ``sizes`` has the bytes for each claim, and ``outdated`` the claims that must be replaced."""

    def __init__(self, objects: ProjectObjects, docker: EngineClient, project: Project) -> None:
        self._objects, cluster = objects, objects.cluster
        inventory = docker.inventory(project.name)
        self.hostname, node = _find_this_node(objects)
        self.node = object_key(node)[1]
        if found := objects.of_kinds(*WORKLOAD_KINDS):
            raise Failure(
                f"{project.name} already has services in namespace {cluster.namespace}: "
                f"{', '.join(sorted(map(service_of, found)))}",
                f"run `orchestr8 compose down -p {quote(project.name)} -n {cluster.namespace}`, or choose another "
                "namespace",
                _CONFLICT,
            )
        ingress = entrances.ingress_settings(cluster)
        is_selected = (ingress.get("nodeSelector") or {}).items() <= node["metadata"]["labels"].items()
        ports = (ingress.get("httpPort") or HTTP_PORT, ingress.get("httpsPort") or HTTPS_PORT)
        # The release would mount these claims instead of Docker's directories, which the plan must refuse.
        apart = [each for each in RecordedBinds.of(objects.of_kinds(CLAIM)).claims if not each.is_in_place]
        self.target = TakeoverTarget(
            namespace=cluster.namespace,
            sources=BindSources(self.hostname, read_local, recorded=RecordedBinds(apart)),
            proxy_ports=frozenset(ports if is_selected else ()),
            has_ingress=bool(ingress.get("enabled")),
            has_acme=bool((ingress.get("acme") or {}).get("directory")),
            claims={object_key(each)[1]: service_of(each) for each in objects.of_kinds(CLAIM)},
        )
        self.plan = plan_takeover(project, inventory, self.target)
        self.enables_ingress = bool(self.plan.routes) and not self.target.has_ingress
        self.sizes = {claim: _measure(each.name, each.mountpoint) for claim, each in self.plan.volumes.items()}
        self.existing = claims.find_existing(objects, self.sizes)
        self.outdated = [
            name for name, claim in self.existing.items() if not claims.can_reuse(claim, self.node, self.sizes[name])
        ]
        self.sites = {route: HttpsSite(cluster, route.host, route.path) for route in self.plan.routes}
        for route, site in self.sites.items():
            site.check(route.ingress_name)
        self._firewall = firewall_without_ingress() if self.plan.routes and is_selected else ""
        # Docker's published ports bypass the firewall, but those of the built-in proxy do not.
        was_open = any(is_traefik(each) and each.published_tcp_ports & set(ports) for each in self.plan.containers)
        self.firewall_to_open = self._firewall if was_open and ports == INGRESS_PORTS else ""
        self._check_space(node)
        self._check_proxy_ports()

    def show(self) -> None:
        plan = self.plan
        echo(f"Plan to move {plan.project.name} from Docker to namespace {self.target.namespace} on {self.node}:\n")
        printing.TextTable(("what", "in Docker", "here")).show(self._rows())
        echo()
        if running := names_of(each for each in plan.containers if each.state.running):
            echo(f"Images and volumes are copied first. Then these containers stop: {running}.")
            echo("The project is down while the last changes are copied and verified, and until it has started here.")
        if self.enables_ingress:
            echo("Ingress will be enabled, so the nodes will accept HTTP and HTTPS requests.")
        if self.firewall_to_open:
            echo(f"Ports 80 and 443 will be opened in {self.firewall_to_open}, which Docker has bypassed.")
        echo("Docker keeps its containers, images and volumes, but no longer restarts the containers by itself.")
        printing.print_warnings([*plan.warnings, *self._warnings()])

    def _rows(self) -> Iterator[tuple[str, str, str]]:
        plan = self.plan
        names = {each.name: each.written or f"build of {service}" for service, each in plan.images.items()}
        for name, image in plan.sources.items():
            yield "image", f"{names[name]}, {format_size(image.size)}", name
        for claim, volume in plan.volumes.items():
            yield "volume", f"{volume.name[:_NAME_CHARS]}, {format_size(self.sizes[claim])}", f"claim {claim}"
        for path in plan.host_paths:
            yield "bind mount", path, "used in place"
        for name, service in plan.project.services.items():
            for port in (each for each in service.get("ports", ()) if each.get("published")):
                yield "port", f"{port['published']}/{port['protocol']}", f"{name}:{port['target']}"
        for route in plan.routes:
            yield "route", route.url, f"Ingress to {route.service}:{route.port}"
        for name in plan.replaced:
            yield "service", name, "replaced by Ingress"

    def _warnings(self) -> Iterator[str]:
        for name in self.outdated:
            if annotation(self.existing[name], COPY_STATE) == USED:
                yield (
                    f"services have run on the claim {name}, so it may have changes that Docker lacks. It moves to "
                    "the trash, and a new claim gets Docker's data: see `orchestr8 volume list --deleted`"
                )
        if self._firewall and not self.firewall_to_open:
            yield f"{self._firewall} is active: check that it allows the ports of Ingress"
        if self.sizes and (chosen := claims.fallback_class(self._objects)):
            yield f"the claims get the class {chosen}; to change it afterwards, see `orchestr8 volume move --help`"

    def _check_space(self, node: Object) -> None:
        """A full disk would also stop the project in Docker."""
        sizes = [size for name, size in self.sizes.items() if name not in self.existing or name in self.outdated]
        if THIN_FEATURE not in node.get("status", {}).get("declaredFeatures", ()):
            sizes = [VolumeLayout(fs_type=BTRFS, size_bytes=claims.claim_size(each)).reserved_bytes for each in sizes]
        needed = sum(sizes)
        needed += _COPIES_OF_AN_IMAGE * sum(each.size for each in self.plan.sources.values())
        if quantity.is_valid(text := annotation(node, SPARE_DISK)) and needed > (spare := quantity.memory_bytes(text)):
            raise Failure(
                f"the copy needs {format_size(needed)}, but node {self.node} can spare only {format_size(spare)}",
                "free some disk space, for example with `docker builder prune`",
            )

    def _check_proxy_ports(self) -> None:
        running = [each for each in self.plan.containers if each.state.running]
        if not self.enables_ingress or any(each.host_config.network_mode == "host" for each in running):
            return
        for port in sorted(self.target.proxy_ports.difference(*(each.published_tcp_ports for each in running))):
            if _is_in_use(port):
                raise Failure(
                    f"Ingress needs port {port} for Traefik's labels, but another program on this host listens there",
                    f"find it with `ss -ltnp sport = {port}`, or remove the labels",
                    _CONFLICT,
                )


def _find_this_node(objects: ProjectObjects) -> tuple[str, Object]:
    hostname = objects.this_node()
    query = {"labelSelector": f"{HOSTNAME_LABEL}={hostname}"}
    if not hostname or not (node := next(objects.cluster.list(objects.resource("Node"), None, **query), None)):
        raise Failure(
            "this host is not a node of the cluster, or you are not an administrator",
            "join Docker's host to the cluster with "
            "`orchestr8 join ADDRESS TOKEN`, and use an administrator's kubeconfig there",
        )
    if not document_is_ready(node) or node.get("spec", {}).get("unschedulable"):
        raise Failure(f"node {object_key(node)[1]} is not ready, or is cordoned", "orchestr8 status")
    return hostname, node


def _measure(volume: str, directory: str) -> int:
    if not Path(directory).is_absolute() or not Path(directory).is_dir():
        raise Failure(f"Docker keeps the volume {volume} in {directory}, which does not exist on this host")
    return disk_bytes(directory, files_max=None)


def _is_in_use(port: int) -> bool:
    with contextlib.closing(socket.socket()) as probe:
        probe.setsockopt(socket.SOL_SOCKET, socket.SO_REUSEADDR, 1)
        try:
            probe.bind(("", port))
        except OSError as error:
            return error.errno == errno.EADDRINUSE
    return False
