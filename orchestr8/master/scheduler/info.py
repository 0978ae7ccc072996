"""Reduce Pod and Node objects to what the scheduler needs of them: small frozen structs, read once.

Pods that ask for the same thing on behalf of the same owner are one ``PodFamily``. What a family asks of a node apart
from capacity (labels, tolerations, images) is its ``NodeRequirements``. Both are shared by identity, so that a score
cached for one pod of a template serves all of them. ``NodeAllocation`` is the sum of what the pods of one node take, as
a value: adding a pod makes a new one.
"""

from __future__ import annotations

from collections import Counter
from collections.abc import Mapping
from typing import Protocol

import msgspec

from orchestr8.api.cluster.node import Node, Taint
from orchestr8.api.devices.node_devices import runs_claims
from orchestr8.api.images.names import normalize
from orchestr8.api.pods.host_ports import HostPort
from orchestr8.api.pods.pod import (
    NodeSelectorTerm,
    PreferredSchedulingTerm,
    Toleration,
)
from orchestr8.api.selectors import Selector
from orchestr8.api.status import condition_status
from orchestr8.api.storage.volume import VOLUMES_PATH, TopologySelectorTerm
from orchestr8.api.well_known import HOSTNAME_LABEL, ZONE_LABEL
from orchestr8.master.batches import TransactionStep
from orchestr8.master.scheduler.affinity.constraints import NO_CONSTRAINTS, PodConstraints
from orchestr8.master.scheduler.pod_requests import PodRequests, resource_amount

_PLAIN_RESOURCES = frozenset({"cpu", "memory", "ephemeral-storage", "pods"})
SCHEDULER_NAMES = (None, "", "default-scheduler")
# A pod that asks for nothing still takes something: scores (never filters) count at least this much for it.
SCORED_CPU_MILLIS = 100
SCORED_MEMORY_BYTES = 200 * 1024 * 1024
CsiVolume = tuple[str, str]  # the driver, and what tells the volume from its others
SchedulingOrder = tuple[int, bool, int, str, str]


class UnboundClaim(msgspec.Struct, frozen=True):
    """Describes how a claim without a volume can get one.

    ``existing_volumes``: for each free volume that would do, the terms of the nodes that reach it (None: every node).
    ``new_volume_bytes``: the size of a new one on the pod's node (0: none can be made), where ``topologies`` allow it.
    ``is_provisioned_externally``: another program makes one there, which takes nothing of the node's disk for volumes.
    ``nodes_with_room``: where that program has room for it, if it tells.
    """

    existing_volumes: tuple[tuple[NodeSelectorTerm, ...] | None, ...] = ()
    new_volume_bytes: int = 0
    is_provisioned_externally: bool = False
    topologies: tuple[TopologySelectorTerm, ...] = ()
    nodes_with_room: tuple[Selector, ...] | None = None


class VolumeRequirements(msgspec.Struct, frozen=True):
    """Holds what a pod's claims require of a node.

    ``blockers``: why no node will do now. ``volume_node_terms``: for each volume, the terms of which one must match.
    ``required_drivers``: those of ``csi_volumes`` that the node must have.
    """

    blockers: tuple[str, ...] = ()
    volume_node_terms: tuple[tuple[NodeSelectorTerm, ...], ...] = ()
    unbound_claims: tuple[UnboundClaim, ...] = ()
    csi_volumes: tuple[CsiVolume, ...] = ()
    required_drivers: tuple[str, ...] = ()


NO_VOLUME_REQUIREMENTS = VolumeRequirements()


class NodeRequirements:
    """Holds what a family requires of a node whatever runs there.

    Compared by identity: families.py shares equal ones.
    """

    __slots__ = (
        "__weakref__",
        "images",
        "node_selector",
        "preferred_terms",
        "required_terms",
        "tolerations",
        "volumes",
    )

    def __init__(
        self,
        node_selector: tuple[tuple[str, str], ...],
        required: tuple[NodeSelectorTerm, ...] | None,
        preferred: tuple[PreferredSchedulingTerm, ...],
        tolerations: tuple[Toleration, ...],
        images: tuple[str, ...],
        volumes: VolumeRequirements = NO_VOLUME_REQUIREMENTS,
    ) -> None:
        self.node_selector = node_selector
        self.required_terms = required
        self.preferred_terms = preferred
        self.tolerations = tolerations
        self.images = images
        self.volumes = volumes


class DeviceRefusal(msgspec.Struct, frozen=True):
    """Says why a pod's ResourceClaims do not allow a node, in the words of a ``FilterResult``."""

    detail: str
    summary: str
    remedy: str = ""


class DeviceClaims(Protocol):
    """Answers for the ResourceClaims of one waiting pod (devices/)."""

    def refusal(self, family: PodFamily, node: NodeInfo, usage: NodeAllocation) -> DeviceRefusal | None: ...
    def step(self, family: PodFamily, node: NodeInfo, usage: NodeAllocation) -> TransactionStep: ...


class PodFamily:
    """Groups pods that the scheduler cannot tell apart: the same owner, requirements and requests.

    Compared by identity, as ``NodeRequirements``. A waiting pod with ``devices`` is a family of its own.
    """

    __slots__ = ("__weakref__", "devices", "owner", "requests", "requirements")

    def __init__(
        self, owner: str, requirements: NodeRequirements, requests: PodRequests, devices: DeviceClaims | None = None
    ) -> None:
        self.devices = devices
        self.owner = owner
        self.requirements = requirements
        self.requests = requests


class PodInfo(msgspec.Struct, frozen=True):
    """Holds what the scheduler needs of one pod.

    ``created_seconds``: since the epoch. ``is_pending``: it waits for this scheduler. ``occupies_node``: it is bound
    and not finished. ``is_terminating``: it is being deleted. ``may_preempt``: its preemptionPolicy allows that.
    ``nominated_node``: the node that makes room for it. ``constraints``: what it asks of other pods, which know it by
    its ``labels``.
    """

    namespace: str
    name: str
    uid: str
    family: PodFamily
    priority: int
    created_seconds: int
    node_name: str
    gates: tuple[str, ...]
    is_pending: bool
    occupies_node: bool
    is_terminating: bool = False
    may_preempt: bool = True
    nominated_node: str = ""
    labels: dict[str, str] = {}
    constraints: PodConstraints = NO_CONSTRAINTS

    @property
    def key(self) -> tuple[str, str]:
        return (self.namespace, self.name)

    @property
    def order(self) -> SchedulingOrder:
        """Return the sort key: by priority, then those with a nominated node, then by age; the name only settles
        ties."""
        return (-self.priority, not self.nominated_node, self.created_seconds, self.namespace, self.name)


class NodeInfo(msgspec.Struct, frozen=True, eq=False):
    """Holds one Node object as filters and scores read it.

    A changed node has a new ``NodeInfo``: its identity stands for its generation. ``is_unrestricted``: ready, not
    cordoned and without taints, as nearly all nodes are nearly always. ``disk_bytes``: what the disk has for volumes,
    of which ``free_volume_bytes`` are not promised to any yet. ``volume_limits``: by CSI driver of the node.
    """

    name: str
    ready: bool
    unschedulable: bool
    labels: dict[str, str]
    taints: tuple[Taint, ...]
    cpu_millis: int
    memory_bytes: int
    storage_bytes: int
    pods: int
    extended: dict[str, int]
    images: dict[str, int]
    zone: str
    is_unrestricted: bool
    hostname: str = ""
    disk_bytes: int = 0
    free_volume_bytes: int = 0
    runs_claims: bool = False
    volume_limits: dict[str, int | None] = {}


class NodeAllocation(msgspec.Struct, frozen=True):
    """Sums what the pods on one node take.

    The ``scored`` sums count a minimum for pods that request nothing.
    """

    cpu_millis: int = 0
    memory_bytes: int = 0
    storage_bytes: int = 0
    pods: int = 0
    scored_cpu_millis: int = 0
    scored_memory_bytes: int = 0
    extended: dict[str, int] = {}
    ports: tuple[HostPort, ...] = ()
    owners: dict[str, int] = {}
    volume_bytes: int = 0
    csi_volumes: tuple[CsiVolume, ...] = ()  # once for each pod that has it

    def plus(self, family: PodFamily) -> NodeAllocation:
        requests = family.requests
        return self._changed(family, 1, self.ports + requests.ports if requests.ports else self.ports)

    def minus(self, family: PodFamily) -> NodeAllocation:
        left = list(self.ports)
        for port in family.requests.ports:
            left.remove(port)
        return self._changed(family, -1, tuple(left))

    def _changed(self, family: PodFamily, sign: int, ports: tuple[HostPort, ...]) -> NodeAllocation:
        requests = family.requests
        extended = self.extended
        for name, amount in requests.extended:
            extended = {**extended, name: extended.get(name, 0) + sign * amount}
        owners = self.owners
        if family.owner:
            owners = {**owners, family.owner: owners.get(family.owner, 0) + sign}
            if not owners[family.owner]:
                del owners[family.owner]
        csi_volumes = self.csi_volumes
        if own := family.requirements.volumes.csi_volumes:
            csi_volumes = csi_volumes + own if sign > 0 else tuple((Counter(csi_volumes) - Counter(own)).elements())
        return NodeAllocation(
            self.cpu_millis + sign * requests.cpu_millis,
            self.memory_bytes + sign * requests.memory_bytes,
            self.storage_bytes + sign * requests.storage_bytes,
            self.pods + sign,
            self.scored_cpu_millis + sign * (requests.cpu_millis or SCORED_CPU_MILLIS),
            self.scored_memory_bytes + sign * (requests.memory_bytes or SCORED_MEMORY_BYTES),
            extended,
            ports,
            owners,
            self.volume_bytes + sign * requests.volume_bytes,
            csi_volumes,
        )


NOTHING_ALLOCATED = NodeAllocation()


def node_info(node: Node, promised_bytes: int = 0, claimed: Mapping[str, int] | None = None) -> NodeInfo:
    """Return the node's ``NodeInfo``; what the node does not report, it does not have.

    ``promised_bytes``: what of its disk is promised to volumes. ``claimed``: how many units of its extended
    resources belong to ResourceClaims.
    """
    allocatable, claimed = node.status.allocatable or node.status.capacity, claimed or {}
    ready = condition_status(node, "Ready")
    unschedulable = bool(node.spec.unschedulable) or node.metadata.deletion_timestamp is not None
    labels, storage_bytes = (
        node.metadata.labels,
        resource_amount("ephemeral-storage", allocatable.get("ephemeral-storage", "0")),
    )
    disk_bytes = storage_bytes if VOLUMES_PATH in node.metadata.annotations else 0
    images = {normalize(name): image.size_bytes or 0 for image in node.status.images for name in image.names}
    return NodeInfo(
        name=node.metadata.name or "",
        ready=ready == "True",
        unschedulable=unschedulable,
        labels=labels,
        taints=node.spec.taints,
        cpu_millis=resource_amount("cpu", allocatable.get("cpu", "0")),
        memory_bytes=resource_amount("memory", allocatable.get("memory", "0")),
        storage_bytes=storage_bytes,
        pods=resource_amount("pods", allocatable.get("pods", "0")),
        extended={
            name: resource_amount(name, text) - claimed.get(name, 0)
            for name, text in allocatable.items()
            if name not in _PLAIN_RESOURCES
        },
        images=images,
        zone=labels.get(ZONE_LABEL, ""),
        is_unrestricted=ready == "True" and not unschedulable and not node.spec.taints,
        hostname=labels.get(HOSTNAME_LABEL, node.metadata.name or ""),
        disk_bytes=disk_bytes,
        free_volume_bytes=disk_bytes - promised_bytes,
        runs_claims=runs_claims(node),
    )
