"""Builds the services of a Compose project that have a ``build`` section."""

from __future__ import annotations

import os
from collections.abc import Collection, Mapping

from orchestr8.cli.builds.distribution import find_image_paths, stored_names
from orchestr8.cli.builds.images import build_image, find_last_build
from orchestr8.cli.builds.request import BuildRequest, BuiltImage
from orchestr8.cli.builds.secrets import check_secrets, read_secret_file
from orchestr8.cli.display import output
from orchestr8.cli.objects.compose_project import WORKLOADS, ProjectObjects
from orchestr8.compose.builds import built_services, read_build, running_builds, use_images
from orchestr8.compose.container import default_image
from orchestr8.compose.files import VARIABLES
from orchestr8.compose.live import containers_of
from orchestr8.compose.objects import object_name
from orchestr8.compose.project import Project
from orchestr8.errors import BadRequest, Forbidden, NotFound


def build_project(
    objects: ProjectObjects,
    project: Project,
    *,
    dry_run: bool = False,
    local: bool = False,
    no_cache: bool = False,
    waits_for_all: bool = True,
    only: Collection[str] | None = None,
) -> tuple[Project, dict[str, BuiltImage]]:
    """Build the images. Return the project with its services changed to use them, and the images by service.

    Without ``waits_for_all``, most nodes may still be copying the images.
    """
    names = built_services(project) if only is None else only
    requests = {name: _build_request(project, name, local, no_cache) for name in names}
    if requests and not dry_run:
        objects.ensure_namespace(dry_run=False)
    images = {
        name: build_image(
            objects.cluster, request, None if waits_for_all else _nodes_running(objects, request), dry_run=dry_run
        )
        for name, request in requests.items()
    }
    return _use_images(project, images), images


def _nodes_running(objects: ProjectObjects, request: BuildRequest) -> set[str]:
    """Return the nodes whose pods of an earlier build are about to stop. Elsewhere, a new pod waits for the copy."""
    builds, containers = (
        f"localhost/{objects.cluster.namespace}/{request.name}:",
        containers_of(objects.of_kinds("Pod")),
    )
    return {each.node for each in containers if each.spec["image"].startswith(builds)}


def keep_built_images(objects: ProjectObjects, project: Project) -> Project:
    """Return the project with the built images that its workloads have, for an `up` without --build."""
    return use_images(project, running_builds(project, objects.cluster.namespace, objects.of_kinds(*WORKLOADS)))


def use_last_builds(objects: ProjectObjects, project: Project) -> tuple[Project, list[str]]:
    """Give the services that still need a build their last one, as after `down`. Also return those without an image."""
    if not (names := built_services(project)):
        return project, []
    cluster = objects.cluster
    try:
        loaded = cluster.api.get(find_image_paths(cluster).images)["items"]
    except (Forbidden, NotFound):  # this user cannot build either
        return project, []
    images = {name: found for name in names if (found := find_last_build(loaded, cluster.namespace, object_name(name)))}
    pods = (each["spec"]["template"]["spec"] for each in objects.of_kinds(*WORKLOADS))
    present = {each["image"] for pod in pods for each in pod["containers"]}.union(*map(stored_names, loaded))
    unnamed = (name for name in names if name not in images and not project.all_services[name].get("image"))
    return _use_images(project, images), [name for name in unnamed if default_image(project.name, name) not in present]


def _read_secret(project: Project, name: str) -> bytes:
    definition = project.all_secrets[name]
    if "file" in definition:
        return read_secret_file(name, definition["file"])
    if not (variable := definition.get("environment")):
        raise BadRequest(f"secrets.{name}: a build secret needs `file` or `environment`")
    if variable not in definition[VARIABLES]:
        raise BadRequest(f"secrets.{name}: the variable {variable} is not set")
    return os.fsencode(definition[VARIABLES][variable])


def _build_request(project: Project, name: str, local: bool, no_cache: bool) -> BuildRequest:
    build = read_build(project, name)
    output.print_warnings(build.warnings)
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
        target=build.target,
        architecture=build.architecture,
        local=local,
        no_cache=no_cache or build.no_cache,
    )


def _use_images(project: Project, images: Mapping[str, BuiltImage]) -> Project:
    return use_images(project, {name: (each.name, each.architecture) for name, each in images.items()})
