"""Read the ``build`` sections of a project, and give its services their built images. Pure."""

from __future__ import annotations

import dataclasses
import re
from collections.abc import Mapping, Sequence
from dataclasses import dataclass
from pathlib import Path

from orchestr8.api.well_known import ARCHITECTURE_LABEL
from orchestr8.applications.names import object_name
from orchestr8.compose.files import VARIABLES
from orchestr8.compose.keys import BUILD_HINTS, UNSUPPORTED_BUILD_KEYS
from orchestr8.compose.live import service_of
from orchestr8.compose.objects import Object, label_value
from orchestr8.compose.project import Project
from orchestr8.errors import BadRequest

_ARCHITECTURES = {"x86_64": "amd64", "aarch64": "arm64"}


@dataclass(frozen=True, slots=True, kw_only=True)
class BuildSection:
    """``dockerfile`` is relative to ``context``. ``secrets`` maps each ID to a key of ``Project.all_secrets``."""

    context: Path
    dockerfile: Path | None
    args: Mapping[str, str]
    secrets: Mapping[str, str]
    target: str
    architecture: str
    no_cache: bool
    warnings: Sequence[str]


def read_build(project: Project, name: str) -> BuildSection:
    """Return a service's ``build`` section. The paths are not checked. Raises BadRequest."""
    service = project.all_services[name]
    build, where = service["build"], f"services.{name}.build"
    for key in filter(build.get, UNSUPPORTED_BUILD_KEYS):
        raise BadRequest(
            f"{where}.{key} is not supported: remove it, or use `orchestr8 image load FILE` with your own build"
        )
    secrets = {each.get("target") or each["source"]: each["source"] for each in build.get("secrets", ())}
    for source in secrets.values():
        if source not in project.all_secrets:
            raise BadRequest(f"{where}.secrets: {source!r} is not in the top-level secrets")
    args = {
        key: service[VARIABLES].get(key) if value is None else value for key, value in build.get("args", {}).items()
    }
    architecture = service.get("platform", "").lower().removeprefix("linux").strip("/").partition("/")[0]
    return BuildSection(
        context=project.directory / build.get("context", "."),
        dockerfile=Path(build["dockerfile"]) if build.get("dockerfile") else None,
        args={key: value for key, value in args.items() if value is not None},
        secrets=secrets,
        target=build.get("target", ""),
        architecture=_ARCHITECTURES.get(architecture, architecture),
        no_cache=bool(build.get("no_cache") or build.get("pull")),
        warnings=[f"{where}.{key} is ignored" for key in filter(build.get, BUILD_HINTS)],
    )


def built_services(project: Project) -> list[str]:
    """Return the services that build an image for the selected services, unless those have been given one."""
    wanted = {each["image"] for each in project.services.values() if "image" in each and "build" not in each}
    return [
        name
        for name, each in project.all_services.items()
        if "build" in each and ("build" in project.services.get(name, ()) or each.get("image") in wanted)
    ]


def use_images(project: Project, images: Mapping[str, tuple[str, str]]) -> Project:
    """Replace ``build`` sections with ``images``, which holds a name and an architecture for each service."""
    by_tag = {project.all_services[name].get("image", ""): image for name, image in images.items()}
    services = dict(project.services)
    for name, service in project.services.items():
        if image := images.get(name) if "build" in service else by_tag.get(service.get("image")):
            kept = {key: value for key, value in service.items() if key not in ("build", "pull_policy")}
            services[name] = kept | {"image": image[0], "platform": image[1]}
    return dataclasses.replace(project, services=services)


def running_builds(project: Project, namespace: str, workloads: Sequence[Object]) -> dict[str, tuple[str, str]]:
    """Return the name and architecture of the built images that the workloads have, by service."""
    images = {}
    for name in built_services(project):
        pattern = re.compile(rf"localhost/{namespace}/{object_name(name)}:[0-9a-f]{{16}}(-\w+)?")
        # Another service may use an older build of the same image, so the service's own workload comes last.
        for workload in sorted(workloads, key=lambda each: service_of(each) == label_value(name)):
            spec = workload["spec"]["template"]["spec"]
            for image in filter(pattern.fullmatch, (each["image"] for each in spec["containers"])):
                images[name] = (image, _pinned_architecture(spec))
    return images


def _pinned_architecture(pod_spec: Object) -> str:
    required = (
        pod_spec.get("affinity", {}).get("nodeAffinity", {}).get("requiredDuringSchedulingIgnoredDuringExecution", {})
    )
    rules = (each for term in required.get("nodeSelectorTerms", ()) for each in term.get("matchExpressions", ()))
    pinned = (each["values"][0] for each in rules if (each["key"], each["operator"]) == (ARCHITECTURE_LABEL, "In"))
    return str(next(pinned, pod_spec.get("nodeSelector", {}).get(ARCHITECTURE_LABEL, "")))
