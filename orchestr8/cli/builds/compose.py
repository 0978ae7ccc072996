"""Builds the services of a Compose project that have a ``build`` section."""

from __future__ import annotations

import dataclasses
import os
import re
from collections.abc import Collection, Mapping
from pathlib import Path

from orchestr8.api.well_known import ARCHITECTURE_LABEL
from orchestr8.cli.builds.distribution import find_image_paths, stored_names
from orchestr8.cli.builds.images import build_image, find_last_build
from orchestr8.cli.builds.request import BuildRequest, BuiltImage
from orchestr8.cli.builds.secrets import check_secrets, read_secret_file
from orchestr8.cli.display import output
from orchestr8.cli.objects.compose_project import WORKLOADS, ProjectObjects
from orchestr8.compose.container import default_image
from orchestr8.compose.files import VARIABLES
from orchestr8.compose.keys import BUILD_HINTS, UNSUPPORTED_BUILD_KEYS
from orchestr8.compose.live import containers_of, service_of
from orchestr8.compose.objects import Object, label_value, object_name
from orchestr8.compose.project import Project
from orchestr8.errors import BadRequest, Forbidden, NotFound

_ARCHITECTURES = {"x86_64": "amd64", "aarch64": "arm64"}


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
    names = _built_services(project) if only is None else only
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
    names, images = _built_services(project), {}
    workloads = objects.of_kinds(*WORKLOADS) if names else []
    for name in names:
        pattern = re.compile(rf"localhost/{objects.cluster.namespace}/{object_name(name)}:[0-9a-f]{{16}}(-\w+)?")
        # Another service may use an older build of the same image, so the service's own workload comes last.
        for workload in sorted(workloads, key=lambda each: service_of(each) == label_value(name)):
            spec = workload["spec"]["template"]["spec"]
            for image in filter(pattern.fullmatch, (each["image"] for each in spec["containers"])):
                images[name] = BuiltImage(image, (), (), _pinned_architecture(spec))
    return _use_images(project, images)


def use_last_builds(objects: ProjectObjects, project: Project) -> tuple[Project, list[str]]:
    """Give the services that still need a build their last one, as after `down`. Also return those without an image."""
    if not (names := _built_services(project)):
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


def _built_services(project: Project) -> list[str]:
    """Return the services that build an image for the selected services, unless those have been given one."""
    wanted = {each["image"] for each in project.services.values() if "image" in each and "build" not in each}
    return [
        name
        for name, each in project.all_services.items()
        if "build" in each and ("build" in project.services.get(name, ()) or each.get("image") in wanted)
    ]


def _use_images(project: Project, images: Mapping[str, BuiltImage]) -> Project:
    by_tag = {project.all_services[name].get("image", ""): image for name, image in images.items()}
    services = dict(project.services)
    for name, service in project.services.items():
        if image := images.get(name) if "build" in service else by_tag.get(service.get("image")):
            kept = {key: value for key, value in service.items() if key not in ("build", "pull_policy")}
            services[name] = kept | {"image": image.name, "platform": image.architecture}
    return dataclasses.replace(project, services=services)


def _pinned_architecture(pod_spec: Object) -> str:
    required = (
        pod_spec.get("affinity", {}).get("nodeAffinity", {}).get("requiredDuringSchedulingIgnoredDuringExecution", {})
    )
    rules = (each for term in required.get("nodeSelectorTerms", ()) for each in term.get("matchExpressions", ()))
    pinned = (each["values"][0] for each in rules if (each["key"], each["operator"]) == (ARCHITECTURE_LABEL, "In"))
    return str(next(pinned, pod_spec.get("nodeSelector", {}).get(ARCHITECTURE_LABEL, "")))


def _read_secret(project: Project, name: str, where: str) -> bytes:
    if (definition := project.all_secrets.get(name)) is None:
        raise BadRequest(f"{where}: {name!r} is not in the top-level secrets")
    if "file" in definition:
        return read_secret_file(name, definition["file"])
    if not (variable := definition.get("environment")):
        raise BadRequest(f"secrets.{name}: a build secret needs `file` or `environment`")
    if variable not in definition[VARIABLES]:
        raise BadRequest(f"secrets.{name}: the variable {variable} is not set")
    return os.fsencode(definition[VARIABLES][variable])


def _build_request(project: Project, name: str, local: bool, no_cache: bool) -> BuildRequest:
    service = project.all_services[name]
    build, where = service["build"], f"services.{name}.build"
    for key in filter(build.get, UNSUPPORTED_BUILD_KEYS):
        raise BadRequest(
            f"{where}.{key} is not supported: remove it, or use `orchestr8 image load` with your own build"
        )
    output.print_warnings([f"{where}.{key} is ignored" for key in filter(build.get, BUILD_HINTS)])
    directory = project.directory / build.get("context", ".")
    if not directory.is_dir():
        raise BadRequest(f"{where}.context must be a directory on this machine, but {directory} is not")
    args = {
        key: service[VARIABLES].get(key) if value is None else value for key, value in build.get("args", {}).items()
    }
    architecture = service.get("platform", "").lower().removeprefix("linux").strip("/").partition("/")[0]
    return BuildRequest(
        name=object_name(name),
        directory=directory,
        dockerfile=Path(build["dockerfile"]) if build.get("dockerfile") else None,
        args={key: value for key, value in args.items() if value is not None},
        secrets=check_secrets(
            {
                each.get("target") or each["source"]: _read_secret(project, each["source"], f"{where}.secrets")
                for each in build.get("secrets", ())
            }
        ),
        target=build.get("target", ""),
        architecture=_ARCHITECTURES.get(architecture, architecture),
        local=local,
        no_cache=no_cache or bool(build.get("no_cache") or build.get("pull")),
    )
