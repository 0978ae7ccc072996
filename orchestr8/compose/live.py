"""Read what a project's objects in the cluster say about its services. Pure."""

from __future__ import annotations

import posixpath
from collections.abc import Iterator, Mapping, Sequence
from dataclasses import dataclass

import msgspec

from orchestr8.api.well_known import DOCKER_OPTIONS, HOSTNAME_LABEL
from orchestr8.compose.cluster_inputs import IMAGE_VOLUMES, RECREATED, ClusterInputs
from orchestr8.compose.objects import SERVICE_LABEL, SHARED_BY, Object, claims_in, label_value
from orchestr8.compose.project import Project


def service_of(document: Object) -> str:
    return str((document["metadata"].get("labels") or {}).get(SERVICE_LABEL, ""))


def annotation(document: Object, name: str) -> str:
    return str((document["metadata"].get("annotations") or {}).get(name, ""))


def services_in(pod: Object) -> list[str]:
    """Return the label values of the services in a pod or pod template, in the order of its containers."""
    shared = annotation(pod, SHARED_BY)
    return [label_value(each) for each in shared.split(",")] if shared else [service_of(pod)]


@dataclass(frozen=True, slots=True)
class LiveContainer:
    """A service's container in one pod. ``service`` is a label value."""

    service: str
    pod: Object
    spec: Object

    @property
    def node(self) -> str:
        return str(self.pod["spec"].get("nodeName") or "")

    @property
    def status(self) -> Object:
        statuses = self.pod.get("status", {}).get("containerStatuses") or ()
        return next((each for each in statuses if each["name"] == self.spec["name"]), {})

    @property
    def state(self) -> Object:
        return self.status.get("state") or {}

    @property
    def is_terminating(self) -> bool:
        return bool(self.pod["metadata"].get("deletionTimestamp"))

    @property
    def is_from_earlier_release(self) -> bool:
        return not annotation(self.pod, DOCKER_OPTIONS)

    def runs_other_image(self, ids: Sequence[str]) -> bool:
        """Return whether the container was created from an image that has none of these IDs and digests."""
        own = self.status.get("imageID", "").rpartition("@")[2]
        return bool(own and ids) and own not in ids

    def unmounted(self, paths: Sequence[str]) -> list[str]:
        mounted = {posixpath.normpath(each["mountPath"]) for each in self.spec.get("volumeMounts") or ()}
        return [path for path in paths if path not in mounted]


def containers_of(pods: Sequence[Object]) -> Iterator[LiveContainer]:
    for pod in pods:
        for service, spec in zip(services_in(pod), pod["spec"]["containers"], strict=False):
            yield LiveContainer(service, pod, spec)


def recorded_state(project: Project, workloads: Sequence[Object], claims: Sequence[Object]) -> ClusterInputs:
    """Return the state that earlier runs of `up` recorded on the project's objects."""
    names = {label_value(name): name for name in project.services}
    return ClusterInputs(
        image_volumes={name: paths for each in workloads for name, paths in _recorded_volumes(each).items()},
        claims={each["metadata"]["name"]: service_of(each) for each in claims},
        recreated={
            names[service_of(each)]: annotation(each["spec"]["template"], RECREATED)
            for each in workloads
            if service_of(each) in names
        },
    )


def _recorded_volumes(workload: Object) -> dict[str, list[str]]:
    try:
        return msgspec.json.decode(annotation(workload, IMAGE_VOLUMES), type=dict[str, list[str]])
    except msgspec.MsgspecError:
        return {}


def claims_apart(
    workloads: Sequence[Object], nodes: Mapping[str, str], directories: Mapping[str, str] = {}
) -> list[tuple[str, str]]:
    """Return the claims that must move before the workloads can run, each with its destination.

    ``nodes`` has the node of each bound claim, or "" if every node can mount it. Workloads that share any other claim
    need the same node. ``directories`` has the node of each claim that is a directory there, which others follow.
    """
    groups: list[tuple[set[str], set[str]]] = []
    for workload in workloads:
        selected = workload["spec"]["template"]["spec"].get("nodeSelector", {}).get(HOSTNAME_LABEL)
        claims, required = claims_in(workload), {selected} if selected else set()
        for group in [each for each in groups if any(nodes.get(name, "new") for name in each[0] & claims)]:
            groups.remove(group)
            claims, required = claims | group[0], required | group[1]
        groups.append((claims, required))
    moves = []
    for claims, required in groups:
        placed = [(name, nodes[name]) for name in sorted(claims) if nodes.get(name)]
        preferred = [directories[name] for name in sorted(claims) if directories.get(name)]
        destination = min(required or preferred[:1], default=placed[0][1] if placed else "")
        moves += [(name, destination) for name, node in placed if node != destination]
    return moves
