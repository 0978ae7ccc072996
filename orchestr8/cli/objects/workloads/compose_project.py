"""Finds and removes a Compose project's objects in a cluster.

An object belongs to the project if it has the project's label. Other objects are never changed or deleted.
"""

from __future__ import annotations

import contextlib
import socket
from collections.abc import Iterable
from pathlib import Path

import click

from orchestr8.api.well_known import HOSTNAME_LABEL
from orchestr8.applications.names import PROJECT_LABEL, object_name
from orchestr8.applications.plan import WORKLOAD_KINDS, object_key
from orchestr8.cli.objects.change.delete import wait_for_deletion
from orchestr8.cli.transport.cluster import Cluster, ResourceRef
from orchestr8.client.resources import Resource
from orchestr8.compose.convert import NO_NODE
from orchestr8.compose.live import annotation
from orchestr8.compose.objects import API_VERSIONS, BIND_NODE, Object, label_value
from orchestr8.errors import AlreadyExists, Forbidden, NotFound

CLAIM = "PersistentVolumeClaim"
# In deletion order, so that a pod keeps its network policy and files until it has terminated.
KINDS = (*WORKLOAD_KINDS, "Ingress", "Service", "NetworkPolicy", "ConfigMap", "Secret", CLAIM)
# these identify a node
_IDS = {"bootID": Path("/proc/sys/kernel/random/boot_id"), "machineID": Path("/etc/machine-id")}
_INSPECTION_LABEL = "compose.orchestr8.io/inspection"  # on an inspection pod, which belongs to no service


class ProjectObjects:
    """The objects of one project in the cluster's current namespace."""

    def __init__(self, cluster: Cluster, project: str) -> None:
        self.cluster, self.application = cluster, object_name(project)
        self.selector = f"{PROJECT_LABEL}={label_value(project)}"
        self.inspection_labels = {_INSPECTION_LABEL: label_value(project)}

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

    def of_kinds(self, *wanted: str) -> list[Object]:
        """Return the project's objects of these kinds. Except for pods, skip objects that have an owner."""
        return [
            each
            for kind in wanted
            for each in self._list(kind)
            if kind == "Pod" or not each["metadata"].get("ownerReferences")
        ]

    def _list(self, kind: str) -> list[Object]:
        try:
            return list(self.cluster.list(self.resource(kind), self.cluster.namespace, labelSelector=self.selector))
        except Forbidden:
            if kind == "Ingress":  # only `deploy --host` creates one, so a role for `compose` need not include it
                return []
            raise

    def has_namespace(self) -> bool:
        try:
            return self.get("Namespace", self.cluster.namespace) is not None
        except Forbidden:
            return True  # a user who may not read it may not create it either

    def create_namespace(self) -> None:
        with contextlib.suppress(AlreadyExists):
            body = {"apiVersion": "v1", "kind": "Namespace", "metadata": {"name": self.cluster.namespace}}
            self.cluster.api.request("POST", self.resource("Namespace").path(None), body)
            click.echo(f"namespace/{self.cluster.namespace} created")

    def inspection_pods(self) -> list[Object]:
        """Return the temporary pods that a killed command has left."""
        selector = f"{_INSPECTION_LABEL}={self.inspection_labels[_INSPECTION_LABEL]}"
        return list(self.cluster.list(self.resource("Pod"), self.cluster.namespace, labelSelector=selector))

    def delete(self, documents: Iterable[Object], deadline: float, *, dry_run: bool = False) -> None:
        """Delete objects and wait for the deletion: first the workloads and their pods, then the rest."""
        documents = list(documents)
        for are_workloads in (True, False):
            deleted = []
            for each in (each for each in documents if (each["kind"] in WORKLOAD_KINDS) == are_workloads):
                item, uid = self.ref(*object_key(each)), each["metadata"]["uid"]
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
        earlier = (annotation(each, BIND_NODE) for each in self.of_kinds(*WORKLOAD_KINDS))
        node = requested or next(filter(None, earlier), "") or self.this_node()
        if requested and requested != NO_NODE:
            with contextlib.suppress(Forbidden):
                self.cluster.get(self.ref("Node", requested))
        return "" if node == NO_NODE else node

    def this_node(self) -> str:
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
