"""Name the images that are copied from Docker, and put them into a project.

They do not keep their names, because a tag such as postgres:17 would change the image of every other namespace too.
"""

from __future__ import annotations

import contextlib
import dataclasses
from collections.abc import Mapping

import msgspec

from orchestr8.applications.names import object_name
from orchestr8.compose.objects import repository_of
from orchestr8.compose.project import Project

DOCKER_STOPPED = "compose.orchestr8.io/docker-stopped"  # on the ConfigMap, while a move may start the services
_ID_CHARS = 12


class ImportedImage(msgspec.Struct, frozen=True):
    """``written`` is the service's ``image`` at the time of the move, or "" if it had only ``build``."""

    written: str
    name: str
    architecture: str


def imports_name(project: str) -> str:
    """Return the name of the ConfigMap with each service's ImportedImage. It outlives `compose down`."""
    return object_name(project, "docker-images")


def read_imports(data: Mapping[str, str]) -> dict[str, ImportedImage]:
    """Return the valid entries of that ConfigMap, which users can edit."""
    images = {}
    for name, text in data.items():
        with contextlib.suppress(msgspec.MsgspecError):
            images[name] = msgspec.json.decode(text, type=ImportedImage)
    return images


def imported_name(namespace: str, docker_name: str, image_id: str) -> str:
    repository = repository_of(docker_name)
    return f"localhost/{namespace}/from-docker/{object_name(repository)}:{image_id.partition(':')[2][:_ID_CHARS]}"


def with_images(project: Project, images: Mapping[str, ImportedImage]) -> Project:
    """Return the project with these services changed to use their imported images."""
    services = dict(project.services)
    for name, image in images.items():
        kept = {key: value for key, value in services[name].items() if key not in ("build", "pull_policy")}
        services[name] = kept | {"image": image.name, "platform": image.architecture}
    return dataclasses.replace(project, services=services)
