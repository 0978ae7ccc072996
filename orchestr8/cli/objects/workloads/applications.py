"""Resolve app/NAME to the application's workloads, for every command that accepts it."""

from __future__ import annotations

import contextlib
from collections.abc import Iterable
from shlex import quote
from typing import Any, NamedTuple

from orchestr8.api.application import KIND, PLURAL, ApplicationSpec, ApplicationStatus
from orchestr8.api.operation import FINAL_PHASES, GROUP, convert_or_default
from orchestr8.applications.names import PROJECT_LABEL, object_name
from orchestr8.cli.objects.workloads.rollouts import KINDS
from orchestr8.cli.output.failures import NOT_FOUND, Failure, failure
from orchestr8.cli.transport.cluster import Cluster, ResourceRef
from orchestr8.client.resources import Resource
from orchestr8.compose.objects import label_value
from orchestr8.errors import BadRequest, Forbidden, NotFound

APPLICATIONS = Resource(GROUP, "v1", PLURAL, KIND, namespaced=True)
_OPERATIONS = Resource(GROUP, "v1", "operations", "Operation", namespaced=True)
_NAMESPACES_SHOWN = 5
_STATUS_SECONDS, _POLL_SECONDS = 5.0, 0.05


class LiveApplication(NamedTuple):
    name: str
    namespace: str
    spec: ApplicationSpec
    status: ApplicationStatus

    @classmethod
    def parse(cls, document: dict[str, Any]) -> LiveApplication:
        metadata, spec = document["metadata"], convert_or_default(document.get("spec"), ApplicationSpec)
        status = convert_or_default(document.get("status"), ApplicationStatus)
        return cls(metadata["name"], metadata["namespace"], spec, status)

    @property
    def argument(self) -> str:
        return f"app/{quote(self.name)} -n {self.namespace}"

    @property
    def given_name(self) -> str:
        """Return the value for --name. The name of a project may have characters that an object's name cannot."""
        project = self.spec.source.compose.project if self.spec.source.compose else ""
        return project if project and object_name(project) == self.name else self.name

    @property
    def project_selector(self) -> str:
        """Return the selector for the pods of all services, or "" unless this is a Compose project."""
        return f"{PROJECT_LABEL}={label_value(self.given_name)}" if self.spec.source.compose else ""

    def workloads(self, cluster: Cluster) -> list[ResourceRef]:
        """Return the workloads that have rollouts, the main one first. Raises Failure if there is none."""
        named = (each.partition("/") for each in self.status.workloads)
        items = [ResourceRef(cluster.find(kind), name, self.namespace) for kind, _, name in named]
        if rolling := [each for each in items if each.resource.kind in KINDS]:
            return rolling
        raise Failure(f"app/{self.name} has no Deployment", f"orchestr8 why {self.argument}", NOT_FOUND)

    def main_workload(self, cluster: Cluster) -> ResourceRef:
        """Raises Failure for a project with several services, unless one of them serves its host names."""
        items, compose = self.workloads(cluster), self.spec.source.compose
        if len(items) > 1 and compose and not (compose.service or self.status.urls):
            choices = ", ".join(f"{each.resource.singular}/{each.name}" for each in items)
            raise Failure(f"app/{self.name} has no main service", f"specify one of {choices}", exit_code=2)
        return items[0]


def read_application(cluster: Cluster, item: ResourceRef) -> LiveApplication:
    """`deploy` may return before the status lists the workloads of its release, so wait briefly for the controller."""
    if not item.name:
        raise BadRequest("specify the application as app/NAME")
    deadline = cluster.clock.monotonic_seconds() + _STATUS_SECONDS
    while True:
        try:
            app = LiveApplication.parse(cluster.get(item))
        except NotFound as error:
            raise not_found(cluster, item, error) from error
        if not _has_stale_status(cluster, app) or cluster.clock.monotonic_seconds() >= deadline:
            return app
        cluster.clock.sleep(_POLL_SECONDS)


def _has_stale_status(cluster: Cluster, app: LiveApplication) -> bool:
    if (release := app.status.current_release) and release.operation and release.phase not in FINAL_PHASES:
        with contextlib.suppress(NotFound, Forbidden):
            live = cluster.get(ResourceRef(_OPERATIONS, release.operation, app.namespace))
            return live.get("status", {}).get("phase") in FINAL_PHASES
    return False


def find_application(cluster: Cluster, namespace: str, name: str) -> dict[str, Any] | None:
    with contextlib.suppress(NotFound, Forbidden):
        return cluster.get(ResourceRef(APPLICATIONS, name, namespace))
    return None


def main_workload(cluster: Cluster, item: ResourceRef) -> ResourceRef:
    """Return the main workload of an application, and any other object as it is."""
    return read_application(cluster, item).main_workload(cluster) if item.resource.is_application else item


def not_found(cluster: Cluster, item: ResourceRef, error: NotFound) -> Failure:
    hint = hint_at_namespaces(cluster, item.name) if item.resource.is_application else ""
    return Failure(error.message, hint, NOT_FOUND) if hint else failure(error)


def list_applications(cluster: Cluster, namespace: str | None) -> list[LiveApplication]:
    """Return nothing if the user may not list them, or if the first leader has not yet defined the kind."""
    with contextlib.suppress(Forbidden, NotFound):
        return [LiveApplication.parse(each) for each in cluster.list(APPLICATIONS, namespace)]
    return []


def all_workloads(cluster: Cluster, items: Iterable[ResourceRef]) -> list[ResourceRef]:
    """Replace each application with its workloads."""
    return [
        each
        for item in items
        for each in (read_application(cluster, item).workloads(cluster) if item.resource.is_application else [item])
    ]


def hint_at_namespaces(cluster: Cluster, name: str = "") -> str:
    """Name the other namespaces that have this application, or any. A Compose project has a namespace of its own."""
    found = {each.namespace for each in list_applications(cluster, None) if name in ("", each.name)}
    options = " or ".join(f"`-n {quote(each)}`" for each in sorted(found - {cluster.namespace})[:_NAMESPACES_SHOWN])
    subject = f"app/{name} is in another namespace" if name else "Other namespaces have applications"
    return options and f"{subject}: add {options}, or list all with `orchestr8 get apps -A`"
