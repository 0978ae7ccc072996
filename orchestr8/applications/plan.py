"""The objects that a release writes and deletes, in order. Pure.

An image, a Compose project and a database each have such a plan. The steps of master/applications/steps/ execute it.
"""

from __future__ import annotations

from typing import Literal

import msgspec

from orchestr8.applications.hosts import HostChange, ingress_hosts
from orchestr8.applications.objects import Document

ObjectKey = tuple[str, str]  # a kind and a name
STARTED, HEALTHY, COMPLETED = "service_started", "service_healthy", "service_completed_successfully"
WORKLOAD_KINDS = ("Deployment", "DaemonSet", "Job")
_VERBS = {"create": "created", "recreate": "created", "update": "configured", "keep": "unchanged", "delete": "deleted"}


class Removal(msgspec.Struct, frozen=True):
    """An object to delete. The UID keeps a repeated step from deleting its replacement."""

    kind: str
    name: str
    uid: str

    @classmethod
    def of(cls, live: Document) -> Removal:
        return cls(*object_key(live), live["metadata"]["uid"])


class Dependency(msgspec.Struct, frozen=True):
    """The condition that a container of an earlier workload must reach. Messages call it ``title``."""

    title: str
    workload: ObjectKey
    container: str = ""
    condition: str = HEALTHY
    is_required: bool = True


class PlannedWorkload(msgspec.Struct, frozen=True, kw_only=True):
    """A workload, which is the last of ``objects``. It starts after ``depends_on``, and once ``replaces`` are gone.

    ``unhealthy_seconds`` is how long each container may fail its health check.
    """

    title: str
    objects: list[Document]
    depends_on: list[Dependency] = []
    replaces: list[Removal] = []
    unhealthy_seconds: dict[str, int] = {}

    @property
    def key(self) -> ObjectKey:
        return object_key(self.objects[-1])


class ReleasePlan(msgspec.Struct, frozen=True, kw_only=True):
    """The first six fields are in the order in which a release executes them.

    - ``files``: Secrets and ConfigMaps that are named after their content, so that creating them changes no pod.
    - ``stopped``: what must be gone before any workload starts.
    - ``shared``: what the workloads and the release command need, such as claims.
    - ``site``: the objects that route the host names, which change as ``hosts`` says.
    - ``leftovers``: what is deleted once the release can no longer fail.
    - ``main``: the Deployment that serves the site, and whose pod the release command copies.
    - ``applied``: the objects that are merged as by `apply`. The others replace those in ``live``.
    """

    files: list[Document] = []
    stopped: list[Removal] = []
    shared: list[Document] = []
    workloads: list[PlannedWorkload] = []
    site: list[Document] = []
    leftovers: list[Removal] = []
    main: str = ""
    hosts: HostChange = HostChange()
    applied: frozenset[ObjectKey] = frozenset()
    live: dict[ObjectKey, Document] = {}

    @property
    def objects(self) -> list[Document]:
        return [*self.files, *self.shared, *(each for own in self.workloads for each in own.objects), *self.site]

    @property
    def replaced(self) -> list[Removal]:
        return [*self.stopped, *(each for workload in self.workloads for each in workload.replaces)]

    @property
    def other_sites(self) -> list[tuple[str, str]]:
        """Return the name and host of each Ingress that belongs to one workload."""
        ingresses = (each for own in self.workloads for each in own.objects if each["kind"] == "Ingress")
        return [(each["metadata"]["name"], ingress_hosts(each)[0]) for each in ingresses]

    @property
    def main_key(self) -> ObjectKey:
        return "Deployment", self.main

    def workload(self, key: ObjectKey) -> PlannedWorkload:
        return next(each for each in self.workloads if each.key == key)

    def main_deployment(self) -> Document:
        return self.workload(self.main_key).objects[-1]

    def prerequisite_keys(self) -> set[ObjectKey]:
        """Return the workloads that the main one depends on, directly or not. They start before the release command."""
        needed = {self.main_key}
        for each in reversed(self.workloads):
            if each.key in needed:
                needed.update(dependency.workload for dependency in each.depends_on)
        return needed - {self.main_key}

    def prerequisites(self) -> list[PlannedWorkload]:
        keys = self.prerequisite_keys()
        return [each for each in self.workloads if each.key in keys]


class PreviewStep(msgspec.Struct):
    """The change to one object. ``before`` and ``after`` are YAML."""

    action: Literal["create", "update", "recreate", "delete", "keep"]
    object: Document
    before: str = ""
    after: str = ""

    @property
    def verb(self) -> str:
        return _VERBS[self.action]


class ReleasePreview(msgspec.Struct):
    steps: list[PreviewStep]
    host: str = ""
    warnings: list[str] = []


def object_key(document: Document) -> ObjectKey:
    return document["kind"], document["metadata"]["name"]


def images_of(workload: Document | None) -> list[str]:
    return [each["image"] for each in workload["spec"]["template"]["spec"]["containers"]] if workload else []
