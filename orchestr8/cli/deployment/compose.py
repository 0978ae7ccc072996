"""Deploy a directory's Compose file: `compose up --build`, with rolling updates and a host name."""

from __future__ import annotations

import os
import re
from collections.abc import Callable, Mapping
from dataclasses import dataclass
from functools import partial
from pathlib import Path

import click

from orchestr8.api.images.builds import ImageHealthCheck
from orchestr8.applications.hosts import HostChange, host_warnings, ingress_hosts, main_host
from orchestr8.applications.objects import ApplicationOrigin
from orchestr8.applications.origin import check_same_origin, record_origin, recorded_origin
from orchestr8.applications.update import check_not_deleted
from orchestr8.cli.builds.compose import build_project
from orchestr8.cli.cluster import Cluster
from orchestr8.cli.deployment.deleted_data import choose_data, create_with_data, warn_if_not_restored
from orchestr8.cli.deployment.hosts import checked_sites
from orchestr8.cli.deployment.origin import directory_origin
from orchestr8.cli.deployment.reporting import keeping_stdout_for_objects, showing_crash_logs
from orchestr8.cli.deployment.services import ServiceMonitor, image_checks
from orchestr8.cli.deployment.site import wait_for_sites
from orchestr8.cli.deployment.writing import ensure_namespace, read_objects, write_objects
from orchestr8.cli.display.output import print_warnings
from orchestr8.cli.display.wrapping import echo
from orchestr8.cli.objects.changes import ChangeSender
from orchestr8.cli.objects.compose_imported import ImportedImages
from orchestr8.cli.objects.compose_project import CLAIM, WORKLOADS, ProjectObjects, key_of
from orchestr8.cli.objects.compose_up import ComposeUp, UpOptions
from orchestr8.compose import frontend as frontends
from orchestr8.compose.container import probes
from orchestr8.compose.convert import ConvertedProject, convert
from orchestr8.compose.files import Options, ProjectFiles
from orchestr8.compose.objects import object_name
from orchestr8.compose.project import Project, load_files, read_local
from orchestr8.compose.storage import BindSources


@dataclass(frozen=True, slots=True, kw_only=True)
class ProjectOptions:
    """The flags of `deploy` that apply to a Compose file."""

    name: str | None
    host: HostChange
    service: str | None
    port: int | None
    local: bool
    no_cache: bool
    deleted_data: str | None
    file: tuple[str, ...]
    profile: tuple[str, ...]
    env_file: tuple[str, ...]


def deploy_project(
    cluster: Cluster, sender: ChangeSender, directory: Path | None, options: ProjectOptions, wait_seconds: float
) -> None:
    written = _load_project(directory, options)
    cluster.namespace = cluster.explicit_namespace or object_name(written.name)
    objects, names = ProjectObjects(cluster, written.name), frontends.object_names(written)
    for claim in objects.of_kinds(CLAIM):
        check_not_deleted(claim)
    origin = directory_origin(written.directory)
    _check_origin(objects, written, options, origin)
    frontend, project = _choose_frontend(cluster, written, options), written
    ingress = read_objects(cluster, {"Ingress": names["Ingress"]}).get("Ingress")
    sites = checked_sites(cluster, names["Ingress"], ingress, options.host, frontend.host) if frontend else []
    if frontend:
        project = frontends.without_proxy_ports(written, frontend)
    if sender.has_format:  # otherwise the next steps report the namespace
        ensure_namespace(cluster, sender)
    with keeping_stdout_for_objects(sender):
        project, images = build_project(
            objects, project, dry_run=sender.is_dry, local=options.local, no_cache=options.no_cache, waits_for_all=False
        )
    imported = ImportedImages(objects, written.name)
    project = imported.use_in(project)
    sources = BindSources(objects.bind_node(None), read_local)
    checks = image_checks(objects, written, frontend, images)
    monitor = ServiceMonitor(objects, written, checks)
    conversion, adjust = convert(project, sources), partial(_adjust, written, frontend, origin, checks)
    plan = frontend and partial(
        frontends.frontend_objects, written, conversion, frontend, cluster.namespace, options.host
    )
    if plan:
        planned = plan(read_objects(cluster, names))  # refuses names that are in use before any service changes
        print_warnings(host_warnings(options.host, ingress, planned))
    if sender.has_format:
        adjust(conversion)
        for each in conversion.objects:
            placed = each | {"metadata": each["metadata"] | {"namespace": cluster.namespace}}
            sender.show(objects.ref(*key_of(each)), placed, "")
    for claim in objects.of_kinds(CLAIM) if options.deleted_data else ():
        warn_if_not_restored(cluster, claim["metadata"]["name"], options.deleted_data)
    up_options = UpOptions(
        chosen=(),
        wait_seconds=wait_seconds,
        pull="policy",
        force_recreate=False,
        allow_data_loss=False,
        remove_orphans=False,
        dry_run=sender.is_dry,
        built_volumes={each.name: each.volumes for each in images.values()},
        check=monitor.check_health,
        adjust=adjust,
        prepare_claims=partial(_restore_claims, cluster, options.deleted_data, dry_run=sender.is_dry),
    )
    with keeping_stdout_for_objects(sender), showing_crash_logs(cluster, partial(objects.of_kinds, *WORKLOADS)):
        up = ComposeUp(objects, project, sources, up_options)
        with monitor.blaming_crashes():
            up.run()
        if not sender.is_dry:
            imported.forget_outdated()
            with up.explaining_interruption():
                monitor.wait_until_stable(up.deadline)
    if plan and frontend:
        write_objects(cluster, sender, names, plan)
        if not sender.is_dry:
            sites[0].enable_ingress()
            with keeping_stdout_for_objects(sender), up.explaining_interruption():
                has_check = frontend.service in checks or bool(probes(written.services[frontend.service]))
                wait_for_sites(sites, names["Ingress"], up.deadline, allows_errors=has_check)


def _load_project(directory: Path | None, options: ProjectOptions) -> Project:
    # As with --dockerfile, a relative path starts at the directory, unless only the working directory has the file.
    base = directory or Path()
    named = [str(base / each) if (base / each).exists() else each for each in options.file]
    where = str(directory) if directory else None
    files = ProjectFiles(Options(named, options.name, where, options.env_file, options.profile, os.environ))
    main, *overrides = files.where.split(", ")
    if overrides and not named:
        echo(f"Merging {', '.join(overrides)} into {main}. To deploy only that file, add -f {main}", err=True)
    return load_files(files, options.profile)


def _check_origin(
    objects: ProjectObjects, project: Project, options: ProjectOptions, origin: ApplicationOrigin
) -> None:
    """Raise Conflict if the project is named after its directory, and another one may have that name."""
    if options.name or project.name != re.sub(r"[^a-z0-9_-]", "", project.directory.name.lower()).lstrip("_-"):
        return
    earlier = next(filter(None, map(recorded_origin, objects.of_kinds(*WORKLOADS))), None)
    ingress = read_objects(objects.cluster, {"Ingress": frontends.object_names(project)["Ingress"]}).get("Ingress")
    check_same_origin(project.name, origin, options.host.main, earlier, ingress_hosts(ingress))


def _adjust(
    project: Project,
    frontend: frontends.Frontend | None,
    origin: ApplicationOrigin,
    checks: Mapping[str, ImageHealthCheck],
    conversion: ConvertedProject,
) -> None:
    frontends.use_image_checks(checks, conversion)
    frontends.use_rolling_updates(project, frontend, conversion)
    for owner in conversion.pods:
        record_origin(conversion.services[owner][-1], origin)


def _restore_claims(
    cluster: Cluster, choice: str | None, creators: Mapping[str, Callable[[], None]], *, dry_run: bool
) -> None:
    chosen = {claim: choose_data(cluster, claim, choice, dry_run=dry_run) for claim in creators}
    for claim, place in chosen.items():
        if place is not None:
            create_with_data(cluster, claim, place, creators[claim])


def _choose_frontend(cluster: Cluster, project: Project, options: ProjectOptions) -> frontends.Frontend | None:
    live = read_objects(cluster, frontends.object_names(project))
    own = {kind: each for kind, each in live.items() if frontends.belongs_to(project, each)}
    builds = any("build" in each for each in project.services.values())
    if options.host.main and not (own or builds or options.service) and (project.directory / "Dockerfile").is_file():
        # Such a Compose file often holds only a database for development, which must not get the host name.
        raise click.UsageError(
            "the Compose file does not build the Dockerfile: add --dockerfile Dockerfile or --service"
        )
    if host := main_host(options.host, own.get("Ingress")):
        return frontends.choose_frontend(project, host, options.service or "", options.port, own.get("Service"))
    if options.service or options.port:
        raise click.UsageError("with a Compose file, --service and --port require --host")
    return None
