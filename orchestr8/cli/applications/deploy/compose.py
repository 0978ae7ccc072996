"""Deploy a directory's Compose file: `compose up --build`, with rolling updates, a host name and an undo."""

from __future__ import annotations

import os
import re
from dataclasses import dataclass
from pathlib import Path

import click
from msgspec.structs import replace

from orchestr8.api.application import ApplicationSource, UpdateOptions
from orchestr8.applications.hosts import HostChange, main_host
from orchestr8.cli.applications.app_releases import describe_commit
from orchestr8.cli.applications.builds.compose import build_request
from orchestr8.cli.applications.compose.release import prepare_release, project_release, show_preview
from orchestr8.cli.applications.deploy.branch import warn_if_following
from orchestr8.cli.applications.deploy.deleted_data import release_asking_about_data
from orchestr8.cli.applications.deploy.origin import directory_origin
from orchestr8.cli.applications.deploy.reporting import keeping_stdout_for_objects
from orchestr8.cli.objects.changes import ChangeSender
from orchestr8.cli.objects.workloads.compose_project import ProjectObjects
from orchestr8.cli.objects.writing import read_objects
from orchestr8.cli.output.wrapping import echo
from orchestr8.cli.transport.cluster import Cluster
from orchestr8.compose import frontend as frontends
from orchestr8.compose.bind_sources import BindSources
from orchestr8.compose.builds import built_services
from orchestr8.compose.files import Options, ProjectFiles
from orchestr8.compose.objects import ingress_name, object_name
from orchestr8.compose.project import Project, load_files, read_local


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
    rehearse: bool | None
    rehearse_paths: tuple[str, ...] | None
    ignore_rehearsal: bool
    again: bool
    updates: UpdateOptions


def deploy_project(
    cluster: Cluster,
    sender: ChangeSender,
    directory: Path | None,
    options: ProjectOptions,
    wait_seconds: float,
    *,
    source: ApplicationSource,
) -> None:
    project = _load_project(directory, options)
    cluster.namespace = cluster.explicit_namespace or object_name(project.name)
    objects = ProjectObjects(cluster, project.name)
    _check_frontend(cluster, project, options)
    sources = BindSources(objects.bind_node(None), read_local)
    request = project_release(cluster, project, sources, wait_seconds, service=options.service or "")
    directory_name = re.sub(r"[^a-z0-9_-]", "", project.directory.name.lower()).lstrip("_-")
    app = replace(
        request.application,
        port=options.port,
        host=options.host.main,
        other_hosts=options.host.added,
        redirected_hosts=options.host.redirected,
        removed_hosts=options.host.removed,
        rehearse=options.rehearse,
        rehearse_paths=options.rehearse_paths,
        origin=directory_origin(project.directory),
        is_name_implied=not options.name and project.name == directory_name,
    )
    request = replace(request, application=app, source=source, change_cause=describe_commit(project.directory))
    request = replace(request, ignore_rehearsal=options.ignore_rehearsal, again=options.again, updates=options.updates)
    names = built_services(project)
    builds = {
        name: build_request(project, name, options.env_file, local=options.local, no_cache=options.no_cache)
        for name in names
    }
    warn_if_following(cluster, app.name)
    with keeping_stdout_for_objects(sender):
        request = prepare_release(objects, request, builds, dry_run=sender.is_dry)
    if sender.is_dry or sender.has_format:
        show_preview(
            objects, sender, replace(request, deleted_data="ignore" if options.deleted_data == "ignore" else "warn")
        )
    if not sender.is_dry:
        with keeping_stdout_for_objects(sender):
            release_asking_about_data(cluster, request, options.deleted_data)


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


def _check_frontend(cluster: Cluster, project: Project, options: ProjectOptions) -> None:
    """Fail before a long upload. The leader chooses the frontend again."""
    service, port = options.service or project.settings.service, options.port or project.settings.port
    own = read_objects(cluster, dict.fromkeys(("Service", "Ingress"), ingress_name(project.name)))
    builds = any("build" in each for each in project.services.values())
    if options.host.main and not (own or builds or service) and (project.directory / "Dockerfile").is_file():
        # Such a Compose file often holds only a database for development, which must not get the host name.
        raise click.UsageError(
            "the Compose file does not build the Dockerfile: add --dockerfile Dockerfile or --service"
        )
    hosts = frontends.with_file_hosts(options.host, project.settings, None)
    if host := main_host(hosts, own.get("Ingress")):
        frontends.without_proxy_ports(
            project, frontends.choose_frontend(project, host, service, port, own.get("Service"))
        )
    elif options.service or options.port:
        raise click.UsageError("with a Compose file, --service and --port require --host")
