"""Prepares the builds of the services of a Compose project that have a ``build`` section."""

from __future__ import annotations

import os
from collections.abc import Mapping, Sequence
from pathlib import Path

from orchestr8.api.images.builds import ImageDetails
from orchestr8.applications.names import object_name
from orchestr8.applications.plan import WORKLOAD_KINDS
from orchestr8.applications.project_request import ServiceBuild
from orchestr8.cli.applications.builds.images import ImageBuild, has_earlier_build
from orchestr8.cli.applications.builds.request import BuildRequest
from orchestr8.cli.applications.builds.secrets import check_secrets, local_paths, read_secret_file
from orchestr8.cli.applications.deploy.env_files import without_former_secrets
from orchestr8.cli.applications.deploy.origin import commit_id
from orchestr8.cli.data.image_distribution import find_image_paths, stored_names
from orchestr8.cli.objects.workloads.applications import find_application
from orchestr8.cli.objects.workloads.compose_project import ProjectObjects
from orchestr8.cli.output import printing
from orchestr8.compose.builds import built_services, read_build, running_builds
from orchestr8.compose.container import default_image
from orchestr8.compose.files import VARIABLES
from orchestr8.compose.from_docker.images import imports_name, read_imports
from orchestr8.compose.project import Project
from orchestr8.errors import BadRequest, Forbidden


def service_builds(builds: Mapping[str, ImageBuild], *, dry_run: bool) -> dict[str, ServiceBuild]:
    """Upload the contexts of the images that the cluster lacks. A dry run only computes the names."""
    prepared = {}
    for name, build in builds.items():
        image, pending = (build.preview(), None) if dry_run else build.prepare()
        details = ImageDetails(
            architecture=image.architecture, ports=image.ports, volumes=image.volumes, health_check=image.health_check
        )
        prepared[name] = ServiceBuild(image=image.name, details=details, pending=pending)
    return prepared


def services_without_image(objects: ProjectObjects, project: Project) -> list[str]:
    """Return the services that `up` must build even without --build."""
    if not (names := [name for name in built_services(project) if not project.all_services[name].get("image")]):
        return []
    cluster, workloads = objects.cluster, objects.of_kinds(*WORKLOAD_KINDS)
    try:
        loaded = cluster.api.get(find_image_paths(cluster).images)["items"]
    except Forbidden:  # this user cannot build either
        return []
    imported = read_imports((objects.get("ConfigMap", imports_name(project.name)) or {}).get("data", {}))
    kept = {
        *running_builds(project, cluster.namespace, workloads),
        *(name for name, each in imported.items() if not each.written),
    }
    pods = (each["spec"]["template"]["spec"] for each in workloads)
    present = {each["image"] for pod in pods for each in pod["containers"]}.union(*map(stored_names, loaded))
    return [
        name
        for name in names
        if name not in kept
        and default_image(project.name, name) not in present
        and not has_earlier_build(loaded, cluster.namespace, object_name(name))
    ]


def _read_secret(project: Project, name: str) -> bytes:
    definition = project.all_secrets[name]
    if "file" in definition:
        return read_secret_file(name, definition["file"])
    if not (variable := definition.get("environment")):
        raise BadRequest(f"secrets.{name}: a build secret needs `file` or `environment`")
    if variable not in definition[VARIABLES]:
        raise BadRequest(f"secrets.{name}: the variable {variable} is not set")
    return os.fsencode(definition[VARIABLES][variable])


def secret_files(project: Project, env_files: Sequence[str]) -> tuple[Path, ...]:
    of_services = (each["path"] for service in project.all_services.values() for each in service.get("env_file", ()))
    of_secrets = (each["file"] for each in project.all_secrets.values() if "file" in each)
    return tuple(local_paths((*env_files, *of_services, *of_secrets)))


def build_requests(
    objects: ProjectObjects,
    project: Project,
    names: Sequence[str],
    env_files: Sequence[str],
    *,
    local: bool,
    no_cache: bool,
) -> dict[str, BuildRequest]:
    """Return the build of each named service."""
    stored = find_application(objects.cluster, objects.cluster.namespace, objects.application) if names else None
    builds = {name: _build_request(project, name, env_files, local=local, no_cache=no_cache) for name in names}
    return {name: without_former_secrets(each, stored, project.directory) for name, each in builds.items()}


def _build_request(
    project: Project, name: str, env_files: Sequence[str], *, local: bool, no_cache: bool
) -> BuildRequest:
    build = read_build(project, name)
    printing.print_warnings(build.warnings)
    if not build.context.is_dir():
        raise BadRequest(
            f"services.{name}.build.context must be a directory on this machine, but {build.context} is not"
        )
    return BuildRequest(
        name=object_name(name),
        directory=build.context,
        dockerfile=build.dockerfile,
        args=build.args,
        secrets=check_secrets({key: _read_secret(project, source) for key, source in build.secrets.items()}),
        secret_files=secret_files(project, env_files),
        target=build.target,
        architecture=build.architecture,
        local=local,
        no_cache=no_cache or build.no_cache,
        commit=commit_id(build.context),
    )
