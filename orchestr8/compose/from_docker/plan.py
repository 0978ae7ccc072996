"""Decide what moves from Docker to the cluster, and refuse a move that would lose data or take a site down."""

from __future__ import annotations

import dataclasses
import posixpath
from collections.abc import Iterator, Mapping, Sequence
from dataclasses import dataclass
from shlex import quote

from orchestr8.applications.image_volumes import volume_paths
from orchestr8.compose import workloads
from orchestr8.compose.bind_sources import BindSources
from orchestr8.compose.cluster_inputs import ClusterInputs
from orchestr8.compose.convert import ConvertedProject, convert
from orchestr8.compose.from_docker import traefik
from orchestr8.compose.from_docker.containers import (
    DockerConfig,
    DockerContainer,
    DockerImage,
    DockerInventory,
    DockerVolume,
    names_of,
)
from orchestr8.compose.from_docker.images import ImportedImage, imported_name, with_images
from orchestr8.compose.from_docker.traefik import TraefikRoute
from orchestr8.compose.from_docker.traefik_config import is_traefik
from orchestr8.compose.from_docker.traefik_setup import TraefikSetup, find_setup, is_routed
from orchestr8.compose.objects import Notes, Object
from orchestr8.compose.project import FROM_ENV_FILES, Project
from orchestr8.errors import Conflict, NotFound

_RECREATE = "run `docker compose up -d` first, or choose the file that Docker used"


@dataclass(frozen=True, slots=True, kw_only=True)
class TakeoverTarget:
    """Where the project goes. ``proxy_ports`` are the ports that Ingress has, or would have, on this node."""

    namespace: str
    sources: BindSources
    proxy_ports: frozenset[int]
    has_ingress: bool
    has_acme: bool
    claims: Mapping[str, str]  # as in ClusterInputs


@dataclass(frozen=True, slots=True, kw_only=True)
class TakeoverPlan:
    """``project`` has the imported images, and lacks the ``replaced`` services, which are Traefik.

    ``waves`` are the containers to stop, in their start order. ``volumes`` has the source of each claim.
    """

    project: Project
    conversion: ConvertedProject
    replaced: list[str]
    waves: list[list[DockerContainer]]
    images: dict[str, ImportedImage]  # by service
    sources: dict[str, DockerImage]  # by imported name
    volumes: dict[str, DockerVolume]
    host_paths: list[str]
    routes: list[TraefikRoute]
    setup: TraefikSetup
    warnings: list[str]

    @property
    def containers(self) -> list[DockerContainer]:
        return [each for wave in self.waves for each in wave]

    @property
    def image_volumes(self) -> dict[str, list[str]]:
        return {name: _volume_paths(image) for name, image in self.sources.items()}

    @property
    def owners(self) -> dict[str, str]:
        return {name: owner for owner, group in self.conversion.pods.items() for name in group.members}


def plan_takeover(written: Project, docker: DockerInventory, target: TakeoverTarget) -> TakeoverPlan:
    """Raises NotFound, ManifestError, or a Conflict that lists every obstacle."""
    own = [each for each in docker.containers if each.belongs_to(written.name)]
    if not own:
        known = ", ".join(sorted({each.compose_label("project") for each in docker.containers} - {""}))
        hint = f"choose one of {known} with -p, or " if known else ""
        raise NotFound(f"Docker has no containers of the project {written.name}: {hint}run `docker compose create`")
    notes, proxies = Notes(), list(filter(is_traefik, docker.containers))
    replaced = sorted({each.service for each in own if each in proxies} & written.services.keys())
    project = _without_services(written, replaced)
    _check_containers(project, own, replaced, notes)
    _raise_refusals(written, notes)
    newest = {each.service: each for each in sorted(own, key=lambda each: (each.state.running, each.state.started_at))}
    found = {name: docker.images[newest[name].image] for name in project.services if name in newest}
    images = {
        name: ImportedImage(
            project.services[name].get("image", ""),
            imported_name(target.namespace, newest[name].config.image, image.id),
            image.architecture,
        )
        for name, image in found.items()
    }
    project = with_images(project, images)
    state = ClusterInputs({name: _volume_paths(image) for name, image in found.items()}, target.claims)
    conversion = convert(project, target.sources, state)
    volumes, host_paths = _match_mounts(conversion, own, docker, notes)
    setup = find_setup(project, docker.containers, notes)
    routes = traefik.find_routes(project, setup, notes)
    stopped = [*own, *(each for each in _proxies_to_stop(proxies, own, routes, target, notes) if each not in own)]
    _check_neighbours([each for each in docker.containers if each.state.running], stopped, volumes, notes)
    _check_ports(project, routes, target, notes)
    _raise_refusals(written, notes)
    translated = traefik.obsolete_warnings(project) if routes else set()
    return TakeoverPlan(
        project=project,
        conversion=conversion,
        replaced=replaced,
        waves=_in_start_order(project, stopped),
        images=images,
        sources={images[name].name: image for name, image in found.items()},
        volumes=volumes,
        host_paths=host_paths,
        routes=routes,
        setup=setup,
        warnings=[each for each in dict.fromkeys([*conversion.warnings, *notes.warnings]) if each not in translated],
    )


def _raise_refusals(project: Project, notes: Notes) -> None:
    if refusals := list(dict.fromkeys(notes.refusals)):
        raise Conflict("\n  ".join([f"cannot move {project.name} from Docker, and nothing was changed:", *refusals]))


def _volume_paths(image: DockerImage) -> list[str]:
    return volume_paths(list((image.config or DockerConfig()).volumes or ()))


def _without_services(project: Project, removed: Sequence[str]) -> Project:
    services = {
        name: service | {"depends_on": {key: each for key, each in service["depends_on"].items() if key not in removed}}
        for name, service in project.services.items()
        if name not in removed
    }
    used = {mount.get("source") for service in services.values() for mount in service.get("volumes", ())}
    volumes = {name: each for name, each in project.volumes.items() if name in used}
    return dataclasses.replace(project, services=services, volumes=volumes)


def _check_containers(project: Project, own: Sequence[DockerContainer], replaced: Sequence[str], notes: Notes) -> None:
    """Compare the containers with the files, which may have changed since Docker read them."""
    if not project.services:
        notes.refusals.append("its only service is Traefik, which Ingress replaces: move the projects that it serves")
    for name, service in project.services.items():
        if workloads.replicas_of(service) and not any(each.service == name for each in own):
            notes.refusals.append(f"{name} has no container in Docker: {_RECREATE}")
    for each in (each for each in own if each.service not in replaced):
        if each.service in project.services:
            service = project.services[each.service]
            wanted = service[FROM_ENV_FILES] | service["environment"]
            if changed := sorted(key for key, value in wanted.items() if each.environment.get(key) != value):
                notes.warn(each.service, f"these variables differ from those in Docker: {', '.join(changed)}")
            if not each.state.running and workloads.kind_of(project, each.service) == "Job":
                notes.warn(each.service, "this one-off service runs again, as it would with `docker compose up`")
            elif not each.state.running and any(other.state.running for other in own):
                notes.warn(each.service, "it is not running in Docker, but will be started here")
        elif each.state.running and each.service in project.all_services:
            notes.refusals.append(f"{each.service} is running, but its profile is not active: add --profile")
        elif each.state.running:
            notes.warn(each.service, "it is not in the files, so it is stopped and not moved")
    for each in own:
        if each.host_config.auto_remove:
            notes.refusals.append(f"Docker would delete {each.name} when it stops: {_RECREATE}")
        if each.state.paused:
            notes.refusals.append(f"{each.name} is paused: run `docker unpause {quote(each.name)}`")
        used = {posixpath.basename(path) for path in each.compose_label("project.config_files").split(",")} - {""}
        if missing := sorted(used - {posixpath.basename(path) for path in project.where.split(", ")}):
            notes.warnings.append(f"Docker also read {', '.join(missing)}: to use the same files, add -f for each")


def _match_mounts(
    conversion: ConvertedProject, own: Sequence[DockerContainer], docker: DockerInventory, notes: Notes
) -> tuple[dict[str, DockerVolume], list[str]]:
    """Return the volume that fills each claim, and the host paths. Mounts correspond by service and target."""
    volumes: dict[str, DockerVolume] = {}
    host_paths: set[str] = set()
    for service, sources in _mount_sources(conversion):
        for mount in (mount for each in own if each.service == service for mount in each.mounts or ()):
            source, where = sources.get(posixpath.normpath(mount.destination), {}), f"{service}:{mount.destination}"
            volume = docker.volumes.get(mount.name) if mount.type == "volume" else None
            if claim := source.get("persistentVolumeClaim", {}).get("claimName"):
                if volume is None or not volume.is_directory:
                    notes.refusals.append(f"{where} is not a plain volume in Docker, so it cannot be copied")
                elif volumes.setdefault(claim, volume) != volume:
                    notes.refusals.append(f"{where} has several volumes in Docker, but would get one claim")
            elif volume is not None and volume.is_directory:
                if "emptyDir" in source:
                    notes.warn(where, "the volume is not copied, because each pod gets an empty directory")
                else:
                    notes.refusals.append(f"{where} has the volume {volume.name}, which the files lack: {_RECREATE}")
            elif path := source.get("hostPath", {}).get("path"):
                host_paths.add(path)
                if mount.type == "bind" and posixpath.normpath(mount.source) != posixpath.normpath(path):
                    notes.refusals.append(f"{where} is {mount.source} in Docker, but {path} in the files: {_RECREATE}")
            elif mount.type == "bind" and not source:
                notes.warn(where, f"Docker mounts {mount.source} there, but the files do not")
        for target, source in sources.items():
            if "persistentVolumeClaim" in source and source["persistentVolumeClaim"]["claimName"] not in volumes:
                notes.warn(f"{service}:{target}", "Docker has no volume there, so nothing is copied")
    names = [each.name for each in volumes.values()]
    for name in sorted({name for name in names if names.count(name) > 1}):
        notes.refusals.append(f"the volume {name} would be split into several claims: {_RECREATE}")
    return volumes, sorted(host_paths)


def _mount_sources(conversion: ConvertedProject) -> Iterator[tuple[str, dict[str, Object]]]:
    """Yield each service with the pod volume at each of its mount paths."""
    for owner, group in conversion.pods.items():
        spec = conversion.services[owner][-1]["spec"]["template"]["spec"]
        volumes = {each["name"]: each for each in spec.get("volumes", ())}
        for name, container in zip(group.members, spec["containers"], strict=True):
            mounts = container.get("volumeMounts", ())
            yield name, {posixpath.normpath(each["mountPath"]): volumes[each["name"]] for each in mounts}


def _proxies_to_stop(
    proxies: Sequence[DockerContainer],
    own: Sequence[DockerContainer],
    routes: Sequence[TraefikRoute],
    target: TakeoverTarget,
    notes: Notes,
) -> Iterator[DockerContainer]:
    """Yield the proxies that have the ports of Ingress. A stopped one must not come back and take them either."""
    for proxy in proxies if routes else ():
        if proxy.files:
            notes.warn(proxy.name, "the routers and certificates in its configuration files are not moved")
        ports = target.proxy_ports if proxy.host_config.network_mode == "host" else proxy.published_tcp_ports
        if not ports & target.proxy_ports:
            if proxy.state.running:
                notes.warn(proxy.name, "Ingress uses other ports or nodes: send the project's requests there yourself")
            continue
        if proxy.state.running and target.has_ingress:
            notes.refusals.append(
                f"Ingress is enabled, but {proxy.name} has its ports: disable it until the move enables it, with "
                """`orchestr8 patch clustersettings cluster --type merge -p '{"spec":{"ingress":{"enabled":false}}}'`"""
            )
        yield proxy
    if not target.has_acme and (hosts := sorted({each.host for each in routes if each.has_acme})):
        notes.refusals.append(
            f"browsers would not trust {', '.join(hosts)}, because the cluster has no ACME account: run `orchestr8 "
            """patch clustersettings cluster --type merge -p '{"spec":{"ingress":{"acme":{"directory":"""
            """"https://acme-v02.api.letsencrypt.org/directory","email":"ADDRESS"}}}}'`"""
        )
    for host in sorted({each.host for each in routes if each.has_https and not each.has_acme}):
        secret = traefik.tls_secret_name(host)
        notes.warn(host, f"Traefik's certificate is not copied; to keep it, first create the TLS Secret {secret}")


def _check_neighbours(
    running: Sequence[DockerContainer],
    stopped: Sequence[DockerContainer],
    volumes: Mapping[str, DockerVolume],
    notes: Notes,
) -> None:
    """Check the containers that keep running."""
    others = [each for each in running if each not in stopped]
    for volume in volumes.values():
        if users := names_of(each for each in others if volume.name in each.volume_names):
            notes.refusals.append(f"the volume {volume.name} is also used by {users}: stop them first")
    proxies = [each for each in stopped if each in running and is_traefik(each)]
    if proxies and (served := names_of(each for each in others if is_routed(each.labels))):
        notes.refusals.append(
            f"{names_of(proxies)} must stop, but it also serves {served}: run `docker compose stop` in those "
            "projects, and move them right after this one"
        )
    networks = {name for each in stopped if not is_traefik(each) for name in each.networks}
    if peers := names_of(each for each in others if each.networks & networks):
        notes.warn(peers, "they share a network with the project, and will no longer reach its services by name")


def _check_ports(project: Project, routes: Sequence[TraefikRoute], target: TakeoverTarget, notes: Notes) -> None:
    for name, service in project.services.items():
        for port in service.get("ports", ()):
            address, number = port.get("host_ip") or "", str(port.get("published") or "")
            if address.startswith("127.") or address == "::1":
                notes.refusals.append(
                    f"{name} is published on {address}:{number}, where pods cannot listen: remove that port from "
                    "the file, or publish it on another address"
                )
            elif not number:
                notes.warn(name, f"port {port['target']} gets another port of the host: see `orchestr8 compose ps`")
            elif (
                (routes or target.has_ingress) and port["protocol"] == "tcp" and number in map(str, target.proxy_ports)
            ):
                notes.refusals.append(f"{name} is published on port {number}, which Ingress needs: choose another")


def _in_start_order(project: Project, containers: Sequence[DockerContainer]) -> list[list[DockerContainer]]:
    """Group the containers by the length of their chain of dependencies. Those without a service here are last."""
    depths: dict[str, int] = {}
    for name, service in project.services.items():
        depths[name] = max((depths[other] + 1 for other in service["depends_on"] if other in depths), default=0)
    waves: dict[int, list[DockerContainer]] = {}
    for each in containers:
        is_moved = each.belongs_to(project.name) and each.service in depths
        waves.setdefault(depths[each.service] if is_moved else len(depths), []).append(each)
    return [waves[depth] for depth in sorted(waves)]
