"""What later commands must know about a project that `compose up --from-docker` has moved, or has begun to move."""

from __future__ import annotations

from collections.abc import Iterable, Mapping

import msgspec

from orchestr8.cli.failures import Failure
from orchestr8.cli.objects.compose_project import CLAIM, ProjectObjects
from orchestr8.cli.transport.http import MERGE
from orchestr8.compose.container import is_pulled_at_up
from orchestr8.compose.from_docker.images import ImportedImage, with_images
from orchestr8.compose.live import annotation
from orchestr8.compose.objects import Object, new_object, object_name
from orchestr8.compose.project import Project
from orchestr8.compose.storage import claim_name

COPY_STATE = "compose.orchestr8.io/docker-copy"  # on a claim, for as long as Docker's volume has the current data
COPYING, USED = "copying", "used"  # USED: services have run on it, so it may have changes that Docker lacks
_CONFLICT = 4


def require_own_data(objects: ProjectObjects, project: Project, live: Iterable[Object]) -> None:
    """Raise Failure if services would start on a partial or outdated copy of a Docker volume."""
    external = (
        objects.get(CLAIM, claim_name(project, name)) for name, each in project.volumes.items() if each.get("external")
    )
    states = {each["metadata"]["name"]: annotation(each, COPY_STATE) for each in (*live, *filter(None, external))}
    if names := [name for name, state in states.items() if state]:
        namespace = objects.cluster.namespace
        hint = "run `orchestr8 compose up --from-docker` again, or discard the copy: "
        hint += f"orchestr8 delete pvc {' '.join(names)} -n {namespace}"
        if used := [name for name in names if states[name] == USED]:
            save = f"orchestr8 volume backup {used[0]} -n {namespace} -o {used[0]}.tar"
            hint = f"{', '.join(used)} may have writes that Docker lacks, so first save each with `{save}`. Then {hint}"
        raise Failure(
            f"the move from Docker is not finished, so the data in {', '.join(names)} is incomplete or outdated",
            hint,
            _CONFLICT,
        )


class ImportedImages:
    """Keeps services on their images from Docker until the user changes, pulls or builds them.

    Like Docker's images, the record outlives `compose down`.
    """

    def __init__(self, objects: ProjectObjects, project: str) -> None:
        self._objects, self._name = objects, object_name(project, "docker-images")
        self._stored = objects.get("ConfigMap", self._name)
        self._outdated: list[str] = []

    def use_in(self, project: Project, pull: str = "policy") -> Project:
        """Return the project with the imported images that still apply. ``pull`` is the value of --pull."""
        kept = {}
        for name, text in (self._stored or {}).get("data", {}).items():
            if (service := project.services.get(name)) is None:
                continue
            try:
                image = msgspec.json.decode(text, type=ImportedImage)
            except msgspec.MsgspecError:
                continue
            is_pulled = pull == "always" or (pull == "policy" and is_pulled_at_up(service))
            if image.written == service.get("image", "") and (not is_pulled or "build" in service):
                kept[name] = image
            else:
                self._outdated.append(name)
        return with_images(project, kept)

    def forget_outdated(self) -> None:
        """Call this once the other images are in place, so that no later run goes back to the imported ones."""
        if self._outdated:
            self._patch(dict.fromkeys(self._outdated))

    def record(self, images: Mapping[str, ImportedImage]) -> None:
        data = {name: msgspec.json.encode(image).decode() for name, image in images.items()}
        if self._stored is not None:
            self._patch(dict.fromkeys(self._stored.get("data", ())) | data)
        else:
            path = self._objects.resource("ConfigMap").path(self._objects.cluster.namespace)
            self._objects.cluster.api.request("POST", path, new_object("ConfigMap", self._name, {}, data=data))

    def _patch(self, data: Mapping[str, str | None]) -> None:
        path = self._objects.cluster.path(self._objects.ref("ConfigMap", self._name))
        self._objects.cluster.api.request("PATCH", path, {"data": data}, content_type=MERGE)
