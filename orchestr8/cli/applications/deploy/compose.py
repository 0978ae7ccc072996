"""Deploy a directory's Compose file: `compose up --build`, with rolling updates, a host name and an undo."""

from __future__ import annotations

import os
import re
from pathlib import Path

import click
from msgspec.structs import replace

from orchestr8.api.application import ApplicationSource
from orchestr8.applications.hosts import HostChange, main_host
from orchestr8.applications.release_request import ReleaseRequest
from orchestr8.cli.applications.app_releases import describe_commit
from orchestr8.cli.applications.builds.compose import build_requests, secret_files
from orchestr8.cli.applications.compose.release import prepare_release, project_release, show_preview
from orchestr8.cli.applications.deploy.branch import warn_if_following
from orchestr8.cli.applications.deploy.deleted_data import IGNORE, release_asking_about_data
from orchestr8.cli.applications.deploy.origin import directory_origin
from orchestr8.cli.applications.deploy.reporting import keeping_stdout_for_objects
from orchestr8.cli.applications.deploy.request import DeployRequest
from orchestr8.cli.applications.deploy.source_options import recorded_path
from orchestr8.cli.applications.project_namespace import project_namespace
from orchestr8.cli.objects.changes import ChangeSender
from orchestr8.cli.objects.workloads.compose_project import ProjectObjects
from orchestr8.cli.objects.writing import read_objects
from orchestr8.cli.output.wrapping import echo
from orchestr8.cli.transport.cluster import Cluster
from orchestr8.compose import frontend as frontends
from orchestr8.compose.bind_sources import BindSources
from orchestr8.compose.builds import built_services
from orchestr8.compose.files import Options, ProjectFiles
from orchestr8.compose.objects import ingress_name
from orchestr8.compose.project import Project, load_files, read_local


def deploy_project(cluster: Cluster, sender: ChangeSender, request: DeployRequest, source: ApplicationSource) -> None:
    project = _load_project(request)
    cluster.namespace = project_namespace(cluster, project.name)
    objects = ProjectObjects(cluster, project.name)
    _check_frontend(cluster, project, request)
    release = _project_release(objects, project, request, source)
    env_files, flags = request.env_files or (), request.build
    builds = build_requests(
        objects, project, built_services(project), env_files, local=bool(flags.local), no_cache=flags.no_cache
    )
    warn_if_following(cluster, release.application.name)
    with keeping_stdout_for_objects(sender):
        release = prepare_release(objects, release, builds, dry_run=sender.is_dry)
    if sender.is_dry or sender.has_format:
        deleted_data = "ignore" if request.deleted_data == IGNORE else "warn"
        show_preview(objects, sender, replace(release, deleted_data=deleted_data))
    if not sender.is_dry:
        with keeping_stdout_for_objects(sender):
            release_asking_about_data(cluster, release, request.deleted_data)


def _project_release(
    objects: ProjectObjects, project: Project, request: DeployRequest, source: ApplicationSource
) -> ReleaseRequest:
    binds = BindSources(objects.bind_node(None), read_local)
    seconds, service = request.release.timeout_seconds, request.compose.service or ""
    packed = project_release(objects.cluster, project, binds, seconds, service=service)
    directory_name = re.sub(r"[^a-z0-9_-]", "", project.directory.name.lower()).lstrip("_-")
    app = replace(
        request.application,
        name=packed.application.name,
        is_name_implied=not request.application.name and project.name == directory_name,
        namespace=packed.application.namespace,
        origin=directory_origin(project.directory),
        env_file_paths=tuple(
            recorded_path(project.directory, each) for each in secret_files(project, request.env_files or ())
        ),
    )
    return replace(
        request.release,
        application=app,
        project=packed.project,
        source=source,
        release_command=None,  # the Compose file sets it
        change_cause=describe_commit(project.directory),
    )


def _load_project(request: DeployRequest) -> Project:
    directory, profiles = request.directory, request.compose.profiles or ()
    # As with --dockerfile, a relative path starts at the directory, unless only the working directory has the file.
    base = directory or Path()
    named = [str(base / each) if (base / each).exists() else each for each in request.compose.files or ()]
    where = str(directory) if directory else None
    name = request.application.name or None
    files = ProjectFiles(Options(named, name, where, request.env_files or (), profiles, os.environ))
    main, *overrides = files.where.split(", ")
    if overrides and not named:
        echo(f"Merging {', '.join(overrides)} into {main}. To deploy only that file, add -f {main}", err=True)
    return load_files(files, profiles)


def _check_frontend(cluster: Cluster, project: Project, request: DeployRequest) -> None:
    """Fail before a long upload. The leader chooses the frontend again."""
    app = request.application
    service = request.compose.service or project.settings.service
    port = app.port or project.settings.port
    own = read_objects(cluster, dict.fromkeys(("Service", "Ingress"), ingress_name(project.name)))
    builds = any("build" in each for each in project.services.values())
    if app.host and not (own or builds or service) and (project.directory / "Dockerfile").is_file():
        # Such a Compose file often holds only a database for development, which must not get the host name.
        raise click.UsageError(
            "the Compose file does not build the Dockerfile: add --dockerfile Dockerfile or --service"
        )
    hosts = frontends.with_file_hosts(HostChange.of(app), project.settings, None)
    if host := main_host(hosts, own.get("Ingress")):
        frontends.without_proxy_ports(
            project, frontends.choose_frontend(project, host, service, port, own.get("Service"))
        )
    elif request.compose.service or app.port:
        raise click.UsageError("with a Compose file, --service and --port require --host")
