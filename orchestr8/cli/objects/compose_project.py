"""Reconciliation and removal of a Compose project's objects in a cluster.

An object belongs to the project if it has the project's label. Other objects are never changed or deleted.
"""

from __future__ import annotations

import contextlib
import socket
import time
from collections.abc import Iterable
from pathlib import Path

import click

from orchestr8.api.machinery.conditions import document_is_ready
from orchestr8.api.well_known import HOSTNAME_LABEL
from orchestr8.cli.cluster import Cluster, ResourceRef
from orchestr8.cli.display import output
from orchestr8.cli.failures import FAILED, NOT_FOUND, TIMED_OUT, Failure
from orchestr8.cli.objects import files
from orchestr8.cli.objects.rollouts import PodProblemFinder, rollout_progress
from orchestr8.cli.verbs.apply import apply_manifest
from orchestr8.cli.verbs.delete import wait_for_deletion
from orchestr8.cli.verbs.rollout import wait_rolled_out
from orchestr8.client.manifests import Manifest
from orchestr8.client.resources import Resource
from orchestr8.compose.convert import BIND_NODE, NO_NODE, ConvertedProject, ExternalObject
from orchestr8.compose.objects import API_VERSIONS, PROJECT_LABEL, SERVICE_LABEL, Object, label_value
from orchestr8.compose.project import Project
from orchestr8.compose.workloads import SPEC_DIGEST
from orchestr8.errors import AlreadyExists, Forbidden, NotFound, Orchestr8Error

WORKLOADS = ("Deployment", "DaemonSet", "Job")
CLAIM = "PersistentVolumeClaim"
# In deletion order, so that a pod keeps its network policy and files until it has terminated.
KINDS = (*WORKLOADS, "Service", "NetworkPolicy", "ConfigMap", "Secret", CLAIM)
# these identify a node
_IDS = {"bootID": Path("/proc/sys/kernel/random/boot_id"), "machineID": Path("/etc/machine-id")}
_CONFLICT = 4
_POLL_SECONDS = 0.3
_COMPLETED, _HEALTHY, _STARTED = "service_completed_successfully", "service_healthy", "service_started"


def service_of(document: Object) -> str:
    return str((document["metadata"].get("labels") or {}).get(SERVICE_LABEL, ""))


def _key(document: Object) -> tuple[str, str]:
    return document["kind"], document["metadata"]["name"]


def _annotation(document: Object, name: str) -> str:
    return str((document["metadata"].get("annotations") or {}).get(name, ""))


class ProjectObjects:
    """The objects of one project in the cluster's current namespace."""

    def __init__(self, cluster: Cluster, project: str) -> None:
        self.cluster = cluster
        self.selector = f"{PROJECT_LABEL}={label_value(project)}"

    def resource(self, kind: str) -> Resource:
        resource = self.cluster.by_kind(API_VERSIONS.get(kind, "v1"), kind)
        if resource is None:
            raise NotFound(f"the cluster does not serve {kind}")
        return resource

    def ref(self, kind: str, name: str) -> ResourceRef:
        return ResourceRef(self.resource(kind), name, self.cluster.namespace)

    def get(self, kind: str, name: str) -> Object | None:
        """Return the object with this name, whether or not it belongs to the project."""
        try:
            return self.cluster.get(self.ref(kind, name))
        except NotFound:
            return None

    def of_kinds(self, *kinds: str) -> list[Object]:
        """Return the project's objects of these kinds. Except for pods, skip objects that have an owner."""
        return [
            each
            for kind in kinds
            for each in self.cluster.list(self.resource(kind), self.cluster.namespace, labelSelector=self.selector)
            if kind == "Pod" or not each["metadata"].get("ownerReferences")
        ]

    def delete(self, documents: Iterable[Object], deadline: float, *, dry_run: bool = False) -> None:
        """Delete objects and wait for the deletion: first the workloads and their pods, then the rest."""
        documents = list(documents)
        for are_workloads in (True, False):
            deleted = []
            for each in (each for each in documents if (each["kind"] in WORKLOADS) == are_workloads):
                item, uid = self.ref(*_key(each)), each["metadata"]["uid"]
                if not dry_run:
                    policy = "Foreground" if are_workloads else "Background"
                    options = {"propagationPolicy": policy, "preconditions": {"uid": uid}}
                    with contextlib.suppress(NotFound):
                        self.cluster.api.request("DELETE", self.cluster.path(item), options)
                    deleted.append((item, uid))
                click.echo(f"{item.text} deleted" + (" (dry run)" if dry_run else ""))
            wait_for_deletion(self.cluster, deleted, deadline)

    def bind_node(self, requested: str | None) -> str:
        """Return the node that has the bind mount sources, or "" if there is none.

        The default is the node of the previous run, so that pods are never separated from their data.
        """
        earlier = (_annotation(each, BIND_NODE) for each in self.of_kinds(*WORKLOADS))
        node = requested or next(filter(None, earlier), "") or self._this_node()
        if requested and requested != NO_NODE:
            with contextlib.suppress(Forbidden):
                self.cluster.get(self.ref("Node", requested))
        return "" if node == NO_NODE else node

    def _this_node(self) -> str:
        """Return the name of this machine's node, or "" if it is not a node or the user may not list nodes."""
        try:
            here = [path.read_text().strip() if path.exists() else "" for path in _IDS.values()]
            nodes = list(self.cluster.list(self.resource("Node"), None))
        except (OSError, Forbidden):
            return ""
        names = [
            node["metadata"]["labels"][HOSTNAME_LABEL]
            for node in nodes
            if [node.get("status", {}).get("nodeInfo", {}).get(key, "") for key in _IDS] == here and any(here)
        ]
        if len(names) > 1:  # several nodes run in containers on this machine
            names = [name for name in names if name == socket.gethostname()]
        return names[0] if names else ""


class ComposeUp:
    """One run of `compose up`, which applies each service once its dependencies are met."""

    def __init__(
        self, objects: ProjectObjects, project: Project, conversion: ConvertedProject, wait_seconds: float
    ) -> None:
        self._objects, self._cluster = objects, objects.cluster
        self._project, self._conversion = project, conversion
        self._deadline = time.monotonic() + wait_seconds
        self._live = {_key(each): each for each in objects.of_kinds(*KINDS)}
        self._reached: set[tuple[str, str]] = set()

    def run(self, *, remove_orphans: bool, dry_run: bool) -> None:
        """Validate everything, apply the changes, and wait until every service is running."""
        for external in self._conversion.externals:
            self._require_external(external)
        for each in self._conversion.objects:
            self._require_owned(each)
        has_namespace = self._ensure_namespace(dry_run)
        # Leave existing claims unchanged, because a user may have expanded them.
        claims = [each for each in self._conversion.claims if _key(each) not in self._live]
        services = self._conversion.services
        for each in (*claims, *(each for objects in services.values() for each in objects)):
            is_checked = has_namespace and not self._is_outdated_job(each)
            verb = self._apply(each, dry_run=True) if is_checked else "created"
            if dry_run:
                click.echo(f"{self._objects.ref(*_key(each)).text} {verb} (dry run)")
        leftovers = self._leftovers(remove_orphans)
        if dry_run:
            self._objects.delete(leftovers, self._deadline, dry_run=True)
            return
        self._objects.delete(
            [each for each in leftovers if not self._belongs_to_selected_service(each)], self._deadline
        )
        self._apply_all(claims)
        # Create Services first, because a container may resolve a name that it does not declare as a dependency.
        self._apply_all(each for objects in services.values() for each in objects if each["kind"] == "Service")
        for name, objects in services.items():
            self._wait_for_dependencies(name)
            self._start(objects, [each for each in leftovers if service_of(each) == label_value(name)])
        for name in services:
            self._wait(name, _HEALTHY)

    def _require_external(self, external: ExternalObject) -> None:
        found = self._objects.get(external.kind, external.name)
        if found and (not external.item or external.item in {**found.get("data", {}), **found.get("binaryData", {})}):
            return
        namespace = self._cluster.namespace
        verb = {"Secret": "secret generic", "ConfigMap": "configmap"}.get(external.kind)
        hint = f"orchestr8 create {verb} {external.name} -n {namespace} --from-file={external.item}=FILE"
        hint = hint if verb else f"create that claim in namespace {namespace}, or remove `external`"
        with contextlib.suppress(Forbidden):
            if self._objects.get("Namespace", namespace) is None:
                hint = f"orchestr8 create namespace {namespace}; {hint}"
        reason = f"has no key {external.item}" if found else "does not exist"
        raise Failure(f"{external.key} is external, but the {external.kind} {external.name} {reason}", hint, NOT_FOUND)

    def _require_owned(self, document: Object) -> None:
        kind, name = _key(document)
        if (kind, name) not in self._live and self._objects.get(kind, name):
            raise Failure(
                f"{kind} {name} in namespace {self._cluster.namespace} does not belong to project {self._project.name}",
                "choose another namespace with -n" + (", or set `external: true`" if kind == CLAIM else ""),
                _CONFLICT,
            )

    def _ensure_namespace(self, dry_run: bool) -> bool:
        """Create the namespace if it is missing, and return whether it exists."""
        name = self._cluster.namespace
        try:
            if self._objects.get("Namespace", name):
                return True
        except Forbidden:
            return True  # a user who may not read it may not create it either
        if not dry_run:
            with contextlib.suppress(AlreadyExists):
                body = {"apiVersion": "v1", "kind": "Namespace", "metadata": {"name": name}}
                self._cluster.api.request("POST", self._objects.resource("Namespace").path(None), body)
        click.echo(f"namespace/{name} created" + (" (dry run)" if dry_run else ""))
        return not dry_run

    def _is_outdated_job(self, document: Object) -> bool:
        """Return whether a Job must be recreated because it has changed or failed."""
        live = self._live.get(_key(document))
        if live is None or live["kind"] != "Job":
            return False
        conditions = live.get("status", {}).get("conditions") or ()
        has_failed = any((each["type"], each["status"]) == ("Failed", "True") for each in conditions)
        return has_failed or _annotation(live, SPEC_DIGEST) != _annotation(document, SPEC_DIGEST)

    def _belongs_to_selected_service(self, document: Object) -> bool:
        return service_of(document) in map(label_value, self._project.services)

    def _leftovers(self, remove_orphans: bool) -> list[Object]:
        """Return the objects that the services no longer need and, with ``remove_orphans``, those of removed
        services.
        """
        wanted = {_key(each) for each in self._conversion.objects}
        unwanted = [each for key, each in self._live.items() if key not in wanted and each["kind"] != CLAIM]
        known = {"", *map(label_value, self._project.all_services)}
        orphans = [each for each in unwanted if service_of(each) not in known]
        if orphans and not remove_orphans:
            names = ", ".join(sorted({service_of(each) for each in orphans}))
            output.print_warnings([f"{names}: no longer in the files but still running; use --remove-orphans"])
        return [each for each in unwanted if self._belongs_to_selected_service(each)] + (
            orphans if remove_orphans else []
        )

    def _start(self, objects: list[Object], leftovers: list[Object]) -> None:
        replaced = [each for each in leftovers if each["kind"] in WORKLOADS]
        if self._is_outdated_job(objects[-1]):
            replaced.append(self._live[_key(objects[-1])])
        self._objects.delete(replaced, self._deadline)
        self._apply_all(each for each in objects if each["kind"] != "Service")
        self._objects.delete([each for each in leftovers if each["kind"] not in WORKLOADS], self._deadline)

    def _apply_all(self, documents: Iterable[Object]) -> None:
        for each in documents:
            click.echo(f"{self._objects.ref(*_key(each)).text} {self._apply(each, dry_run=False)}")

    def _apply(self, document: Object, *, dry_run: bool) -> str:
        manifest = Manifest(f"{self._project.where}: {' '.join(_key(document))}", document)
        try:
            result = apply_manifest(self._cluster.api, files.place(self._cluster, manifest), dry_run=dry_run)
        except Orchestr8Error as error:
            raise files.manifest_failure(manifest, error) from error
        if dry_run:  # every object gets a dry run first, so each warning is shown once
            output.print_warnings(result.warnings)
        return result.verb

    def _wait_for_dependencies(self, name: str) -> None:
        for other, dependency in self._project.services[name]["depends_on"].items():
            try:
                if other in self._project.services:
                    self._wait(other, dependency["condition"])
            except Failure as failure:
                if dependency["required"]:
                    message = f"{name} was not started or updated because it depends on {other}: {failure.message}"
                    raise Failure(message, failure.hint, failure.exit_code) from failure
                output.print_warnings([f"starting {name} without {other}: {failure.message}"])

    def _wait(self, name: str, condition: str) -> None:
        if (name, condition) in self._reached:
            return
        item = self._objects.ref(*_key(self._conversion.services[name][-1]))
        if condition != _COMPLETED:
            self._wait_for_a_pod(name, item, must_be_ready=condition == _HEALTHY)
        # A Job may be a server with restarts disabled, so wait for completion only if a dependency requires it.
        if condition == _COMPLETED or (condition == _HEALTHY and item.resource.kind != "Job"):
            wait_rolled_out(self._cluster, item, item.namespace, self._deadline - time.monotonic())
        self._reached.add((name, condition))

    def _wait_for_a_pod(self, name: str, item: ResourceRef, *, must_be_ready: bool) -> None:
        finder = PodProblemFinder(self._cluster)
        with output.ProgressLine() as progress:
            while not rollout_progress(workload := self._cluster.get(item))[0]:
                pods = self._pods(name)
                if any(map(document_is_ready if must_be_ready else _has_started, pods)):
                    return
                timed_out = time.monotonic() >= self._deadline
                finder.check(workload, force=timed_out)
                if finder.problem and any(map(_is_restarted_after_success, pods)):
                    hint = 'set `restart: "no"` for a service that is meant to exit'
                    raise Failure(f"{name} keeps exiting and being restarted", hint)
                waiting = f"no pod is {'ready' if must_be_ready else 'running'} yet"
                problem = finder.problem or {"cause": waiting, "remedy": "orchestr8 compose ps"}
                text = f"{item.text}: {problem['cause']}"
                if timed_out or finder.is_persistent:
                    raise Failure(text, problem["remedy"], TIMED_OUT if timed_out else FAILED)
                progress.update(text)
                time.sleep(_POLL_SECONDS)

    def _pods(self, name: str) -> list[Object]:
        pods = (pod for pod in self._objects.of_kinds("Pod") if service_of(pod) == label_value(name))
        return [pod for pod in pods if not pod["metadata"].get("deletionTimestamp")]


def _has_started(pod: Object) -> bool:
    return pod.get("status", {}).get("phase") in ("Running", "Succeeded")


def _is_restarted_after_success(pod: Object) -> bool:
    return any(
        "waiting" in each.get("state", {}) and each.get("lastState", {}).get("terminated", {}).get("exitCode") == 0
        for each in pod.get("status", {}).get("containerStatuses") or ()
    )
