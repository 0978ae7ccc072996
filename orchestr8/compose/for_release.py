"""Convert a project for a release. Pure, but its cost is unbounded, so masters run this module as a child process."""

from __future__ import annotations

import signal
import sys
from contextlib import suppress
from dataclasses import replace

import msgspec

from orchestr8.api.images.builds import ImageHealthCheck
from orchestr8.api.well_known import HOSTNAME_LABEL
from orchestr8.applications.health import recorded_check, unhealthy_after_seconds
from orchestr8.applications.hosts import HostChange, ingress_hosts, main_host
from orchestr8.applications.names import object_name
from orchestr8.applications.objects import main_container
from orchestr8.applications.origin import record_origin, recorded_origin
from orchestr8.applications.plan import WORKLOAD_KINDS, images_of
from orchestr8.applications.project_request import ProjectDatabase, UpOptions
from orchestr8.applications.release_request import ReleaseRequest
from orchestr8.applications.update import CLAIM
from orchestr8.compose import bundle
from orchestr8.compose import frontend as frontends
from orchestr8.compose.bind_sources import BindNodes, RecordedBinds
from orchestr8.compose.builds import built_services, running_builds, use_images
from orchestr8.compose.cluster_inputs import ClusterInputs, recreation_times
from orchestr8.compose.container import is_pulled_at_up, probes
from orchestr8.compose.convert import ConvertedProject, convert
from orchestr8.compose.coolify.dialect import Template
from orchestr8.compose.coolify.references import site_hosts, with_hosts
from orchestr8.compose.coolify.sites import TemplateSite
from orchestr8.compose.from_docker import traefik
from orchestr8.compose.from_docker.images import read_imports, with_images
from orchestr8.compose.from_docker.traefik_setup import read_setup
from orchestr8.compose.hidden_values import with_hidden_release_command
from orchestr8.compose.inputs_digest import DigestKey
from orchestr8.compose.live import recorded_state, service_of
from orchestr8.compose.objects import Notes, Object, ingress_name, label_value
from orchestr8.compose.pasted import load_pasted, pasted_sources
from orchestr8.compose.pods import pod_groups
from orchestr8.compose.project import Project
from orchestr8.compose.settings_objects import use_databases, use_release_command
from orchestr8.errors import BadRequest, ConfigError, Orchestr8Error
from orchestr8.manifests.manifest_text import ManifestError

# Coolify leaves an unhealthy service running, so the checks of its templates allow no time for a first migration.
_TEMPLATE_START_SECONDS = 180


class ConversionRequest(msgspec.Struct, frozen=True, kw_only=True):
    """A project, and what the cluster knows about it.

    - ``live``: the project's objects, except for its files.
    - ``imported``: the content of the ConfigMap in which a move from Docker has recorded its images.
    - ``last_builds``: the name and architecture of the namespace's last build under each name.
    - ``image_volumes``, ``outdated``: by service, the results of inspecting the images.
    """

    release: ReleaseRequest
    live: list[Object]
    route_secrets: list[Object]
    imported: dict[str, str]
    last_builds: dict[str, tuple[str, str]]
    key: DigestKey
    now: str
    is_copy: bool
    image_volumes: dict[str, list[str]] = {}
    outdated: frozenset[str] = frozenset()
    bind_nodes: BindNodes = BindNodes()


class ProjectConversion(msgspec.Struct, frozen=True, kw_only=True):
    """``known`` has the labels of all services in the files, and ``recorded`` the volumes of the inspected ones.

    ``site`` is what the frontend would get as new objects. ``routes`` is None unless Traefik's labels are translated.
    """

    objects: ConvertedProject
    where: str
    known: frozenset[str]
    recorded: dict[str, list[str]]
    pulled: list[str]
    outdated_imports: list[str]
    unhealthy_seconds: dict[str, int]
    main: str
    hosts: HostChange
    site: list[Object]
    databases: list[ProjectDatabase]
    routes: list[traefik.TraefikRoute] | None
    route_objects: list[Object]
    template: Template


class ConversionResult(msgspec.Struct, frozen=True):
    conversion: ProjectConversion | None = None
    error_code: str = ""
    error: str = ""


class _Converter:
    def __init__(self, request: ConversionRequest) -> None:
        assert request.release.project is not None
        self._request, self._source, self._options = request, request.release.project, request.release.application
        source = self._source
        self._up = source.up or UpOptions()
        if source.bundle:
            written, sources = bundle.unpack(source.bundle)
        else:
            written = load_pasted(source.name, source.text, source.variables)
            sources = pasted_sources(written)
        self._written = replace(written, name=source.name)
        self._sources = replace(
            sources, is_deploy=source.up is None, recorded=RecordedBinds.of(request.live), nodes=request.bind_nodes
        )
        self._workloads = [each for each in request.live if each["kind"] in WORKLOAD_KINDS]
        name = ingress_name(source.name)
        own = (each for each in request.live if each["metadata"]["name"] == name and not service_of(each))
        self._site = {each["kind"]: each for each in own}
        self._outdated_imports: list[str] = []

    def run(self) -> ProjectConversion:
        written, request = self._written, self._request
        template = written.template or Template()
        is_served = self._source.up is None or any(each.service in written.services for each in template.sites[:1])
        hosts, frontend = self._choose_frontend() if is_served else (HostChange(), None)
        sites = self._name_sites(template, frontend)
        is_deployed = self._source.up is None or self._was_deployed()
        served = frontend or (self._deployed_frontend() if is_deployed else None)
        project = self._with_images(frontends.without_proxy_ports(written, served) if served else written)
        state = recorded_state(project, self._workloads, [each for each in request.live if each["kind"] == CLAIM])
        main = frontend.service if frontend else self._main_service()
        if request.release.release_command is None:
            project = with_hidden_release_command(project, main)
        converted = self._convert(with_hosts(project, sites), state)
        checks = _declared_checks(written)
        origin = self._options.origin
        if self._source.up is not None:
            origin = next(filter(None, map(recorded_origin, self._workloads)), origin)
        if is_deployed:
            checks |= self._use_image_checks(served, converted)
            frontends.use_rolling_updates(written, served, converted)
        if self._source.up is not None and written.settings.hosts and not (self._site or frontend):
            converted.warnings.append("x-orchestr8.hosts: these names are not served: use `orchestr8 deploy DIR`")
        for *_, workload in converted.services.values():
            record_origin(workload, origin)
        if self._up.docker_host:
            _keep_on_node(converted, self._up.docker_host)
        use_release_command(project, converted, main, request.release.release_command)
        routes = None if self._up.docker_host or request.is_copy else self._find_routes(project, converted)
        owners = {name: owner for owner, group in converted.pods.items() for name in group.members}
        for site in template.sites[1:]:
            if site.host != "" and site.service in owners and (frontend or self._site):
                other = frontends.Frontend(sites[site], site.service, site.port)
                added = frontends.frontend_objects(written, converted, other, self._options.namespace, site.name)
                converted.services[owners[site.service]][:0] = added
        patience = _TEMPLATE_START_SECONDS if written.template else 0
        return ProjectConversion(
            objects=converted,
            where=written.where,
            known=frozenset(map(label_value, written.all_services)),
            recorded={name: list(paths) for name, paths in state.image_volumes.items()},
            pulled=[name for name, service in project.services.items() if is_pulled_at_up(service)],
            outdated_imports=self._outdated_imports,
            unhealthy_seconds={name: max(unhealthy_after_seconds(each), patience) for name, each in checks.items()},
            main=owners.get(main, ""),
            hosts=hosts,
            site=frontends.frontend_objects(written, converted, frontend, self._options.namespace) if frontend else [],
            databases=use_databases(written, converted, main),
            routes=routes,
            route_objects=traefik.route_objects(project.name, routes, owners) if routes else [],
            template=template,
        )

    def _choose_frontend(self) -> tuple[HostChange, frontends.Frontend | None]:
        settings, live, hosts = self._written.settings, self._site.get("Service"), HostChange.of(self._options)
        if not self._request.is_copy:  # the names in the file are production's
            hosts = frontends.with_file_hosts(hosts, settings, live)
        if host := main_host(hosts, self._site.get("Ingress")):
            service, port = self._source.service or settings.service, self._options.port or settings.port
            return hosts, frontends.choose_frontend(self._written, host, service, port, live)
        if not self._request.is_copy and (self._source.service or self._options.port):
            raise ConfigError("with a Compose file, --service and --port require --host")
        return hosts, None

    def _was_deployed(self) -> bool:
        """Return whether the workloads have additions of `deploy`, which `compose up` keeps.

        The dashboard records no origin, but a Compose file cannot produce a TCP probe.
        """
        return any(
            recorded_origin(each) or (self._site and "tcpSocket" in main_container(each).get("readinessProbe", ()))
            for each in self._workloads
        )

    def _deployed_frontend(self) -> frontends.Frontend | None:
        """Return the frontend whose site `compose up` leaves alone, unless it omits that service or its port."""
        if self._source.up is not None and "Ingress" in self._site and (live := self._site.get("Service")):
            with suppress(BadRequest):
                return frontends.choose_frontend(self._written, "", "", None, live)
        return None

    def _name_sites(self, template: Template, frontend: frontends.Frontend | None) -> dict[TemplateSite, str]:
        known = (
            [frontend.host] if frontend else [*ingress_hosts(self._site.get("Ingress")), *self._written.settings.hosts]
        )
        if template.sites and not known and not self._request.is_copy:
            name = template.sites[0].name
            raise ConfigError(
                f"the template needs a host name: deploy it with --host, or set SERVICE_FQDN_{name} in .env"
            )
        return site_hosts(self._written, next(iter(known), "localhost"), is_copy=self._request.is_copy)

    def _main_service(self) -> str:
        """Return the main service without choosing a frontend, or "" if there is no obvious one."""
        services = self._written.all_services
        named = (
            self._source.service or self._written.settings.service or frontends.backend_of(self._site.get("Service"))
        )
        candidates = [name for name, each in services.items() if "build" in each] or list(services)
        return named or (candidates[0] if len(candidates) == 1 else "")

    def _with_images(self, project: Project) -> Project:
        """Give each built service its new build, or else its running image, its image from Docker or its last build."""
        built = {name: (each.image, each.details.architecture) for name, each in self._source.builds.items()}
        project = use_images(project, running_builds(project, self._options.namespace, self._workloads) | built)
        pull = self._up.pull
        for name, image in read_imports(self._request.imported).items():
            if (service := project.services.get(name)) is not None:
                is_pulled = self._up.only_pull or pull == "always" or (pull == "policy" and is_pulled_at_up(service))
                if image.written == service.get("image", "") and (not is_pulled or "build" in service):
                    project = with_images(project, {name: image})
                else:
                    self._outdated_imports.append(name)
        last = {name: self._request.last_builds.get(object_name(name)) for name in built_services(project)}
        return use_images(project, {name: each for name, each in last.items() if each})

    def _convert(self, project: Project, state: ClusterInputs) -> ConvertedProject:
        request, up = self._request, self._up
        state = replace(
            state,
            image_volumes={**state.image_volumes, **request.image_volumes},
            may_always_pull=up.pull in ("policy", "always"),
            digest_key=request.key,
        )
        recreated = dict.fromkeys(request.outdated, request.now)
        stamps = recreation_times(pod_groups(project, Notes()).values(), state.recreated, recreated)
        return convert(project, self._sources, replace(state, recreated=stamps))

    def _use_image_checks(
        self, frontend: frontends.Frontend | None, converted: ConvertedProject
    ) -> dict[str, ImageHealthCheck]:
        """Probe each built service that serves requests with its image's HEALTHCHECK, unless the file has a check.

        A worker often shares the image of a server, whose check it would fail. Pods that run without the check get it
        with their next image, because adding it would restart them.
        """
        live, checks = {service_of(each): each for each in self._workloads}, {}
        for name in frontends.serving_ports(self._written, frontend):
            running = live.get(label_value(name))
            build = self._source.builds.get(name)
            check, service = (
                recorded_check(running["spec"]["template"]) if running else None,
                self._written.services[name],
            )
            if build and (check or not running or images_of(running)[0] != build.image):
                check = build.details.health_check
            if check and "build" in service and "healthcheck" not in service:
                checks[name] = check
        frontends.use_image_checks(checks, converted)
        return checks

    def _find_routes(self, project: Project, converted: ConvertedProject) -> list[traefik.TraefikRoute] | None:
        if (setup := read_setup(project.name, self._request.route_secrets)) is None:
            return None
        routes = traefik.find_routes(project, setup, notes := Notes())
        if notes.refusals:
            raise ManifestError(project.where, "\n  ".join(["", *dict.fromkeys(notes.refusals)]))
        obsolete = traefik.obsolete_warnings(project)
        converted.warnings[:] = [*notes.warnings, *(each for each in converted.warnings if each not in obsolete)]
        return list(routes)


def _declared_checks(project: Project) -> dict[str, ImageHealthCheck]:
    return {
        name: ImageHealthCheck(
            command=tuple(probe["exec"]["command"]),
            interval_seconds=probe["periodSeconds"],
            retries=probe["failureThreshold"],
            start_period_seconds=service["healthcheck"].get("start_period") or 0,
        )
        for name, service in project.services.items()
        if (probe := probes(service).get("readinessProbe"))
    }


def _keep_on_node(converted: ConvertedProject, hostname: str) -> None:
    """Clients of a host port know only the address of Docker's host."""
    for *_, workload in converted.services.values():
        pod = workload["spec"]["template"]["spec"]
        has_host_ports = pod.get("hostNetwork") or any(each.get("ports") for each in pod["containers"])
        if has_host_ports and workload["kind"] != "DaemonSet":
            pod["nodeSelector"] = pod.get("nodeSelector", {}) | {HOSTNAME_LABEL: hostname}


def answer(message: bytes) -> bytes:
    """Return the ConversionResult for a ConversionRequest. Both are JSON."""
    try:
        return msgspec.json.encode(
            ConversionResult(_Converter(msgspec.json.decode(message, type=ConversionRequest)).run())
        )
    except Orchestr8Error as error:
        return msgspec.json.encode(ConversionResult(None, error.code, error.message))


if __name__ == "__main__":
    signal.setitimer(signal.ITIMER_PROF, float(sys.argv[1]))  # SIGPROF ends the process after this much CPU time
    sys.stdout.buffer.write(answer(sys.stdin.buffer.read()))
