"""Small frozen summaries of Pod and Node objects, with only the fields that the scheduler needs.

Pods with the same owner and the same requests form a ``PodFamily``. A family's constraints other than capacity (labels,
tolerations, images) are its ``NodeRequirements``. Both are shared by identity, so a score cached for one pod of a
template serves all of them. ``NodeAllocation`` is the immutable sum of the requests of a node's pods.
"""

from __future__ import annotations

from collections import Counter
from collections.abc import Mapping
from typing import Protocol

import msgspec

from orchestr8.api.cluster.node import Node, Taint
from orchestr8.api.images.names import normalize
from orchestr8.api.machinery.conditions import condition_status
from orchestr8.api.machinery.selectors import Selector
from orchestr8.api.pods.host_ports import HostPort
from orchestr8.api.pods.pod import NodeSelectorTerm, PreferredSchedulingTerm, Toleration
from orchestr8.api.storage.volume import VOLUMES_PATH, TopologySelectorTerm
from orchestr8.api.well_known import HOSTNAME_LABEL, ZONE_LABEL
from orchestr8.master.scheduler.affinity.constraints import NO_CONSTRAINTS, PodConstraints
from orchestr8.master.scheduler.pod_requests import PodRequests, resource_amount
from orchestr8.master.state.batches import TransactionStep

_PLAIN_RESOURCES = frozenset({"cpu", "memory", "ephemeral-storage", "pods"})
SCHEDULER_NAMES = (None, "", "default-scheduler")
# A pod without requests still uses resources, so scores (but never filters) assume these amounts.
SCORED_CPU_MILLIS = 100
SCORED_MEMORY_BYTES = 200 * 1024 * 1024
CsiVolume = tuple[str, str]  # the driver, and the volume's identifier within it
SchedulingOrder = tuple[int, bool, int, str, str]


class UnboundClaim(msgspec.Struct, frozen=True):
    """The ways in which an unbound claim can get a volume.

    ``existing_volumes`` holds the node selector terms of each matching free volume, or None for any node.
    ``new_volume_bytes`` is the size of a new local volume, subject to ``topologies``, or 0 if none can be provisioned.
    ``thin_volume_bytes`` is what that volume reserves on a node with thin volumes.
    ``is_provisioned_externally`` means that an external provisioner creates the volume, which does not use the node's
    disk. ``nodes_with_capacity`` holds the nodes for which that provisioner has capacity, if it publishes this.
    ``features`` holds the features that a node must declare to create the new local volume.
    """

    existing_volumes: tuple[tuple[NodeSelectorTerm, ...] | None, ...] = ()
    new_volume_bytes: int = 0
    thin_volume_bytes: int = 0
    is_provisioned_externally: bool = False
    topologies: tuple[TopologySelectorTerm, ...] = ()
    nodes_with_capacity: tuple[Selector, ...] | None = None
    features: frozenset[str] = frozenset()


class VolumeRequirements(msgspec.Struct, frozen=True):
    """The requirements that a pod's claims place on a node.

    ``blockers`` lists reasons why no node is currently feasible. ``volume_node_terms`` holds each volume's node
    selector terms, one of which must match. ``required_drivers`` holds the drivers of ``csi_volumes`` that must be
    installed on the node.
    """

    blockers: tuple[str, ...] = ()
    volume_node_terms: tuple[tuple[NodeSelectorTerm, ...], ...] = ()
    unbound_claims: tuple[UnboundClaim, ...] = ()
    csi_volumes: tuple[CsiVolume, ...] = ()
    required_drivers: tuple[str, ...] = ()


NO_VOLUME_REQUIREMENTS = VolumeRequirements()


class NodeRequirements:
    """A family's requirements on a node that do not depend on the node's pods.

    Compared by identity, because families.py interns equal values.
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
    """The reason why a node cannot satisfy a pod's ResourceClaims, with the fields of a ``FilterResult``."""

    detail: str
    summary: str
    remedy: str = ""


class DeviceClaims(Protocol):
    """Device allocation for the ResourceClaims of one pending pod, implemented in devices/."""

    def refusal(self, family: PodFamily, node: NodeInfo, usage: NodeAllocation) -> DeviceRefusal | None: ...
    def step(self, family: PodFamily, node: NodeInfo, usage: NodeAllocation) -> TransactionStep: ...


class PodFamily:
    """A group of pods that are equivalent for scheduling: they have the same owner, requirements and requests.

    Compared by identity, like ``NodeRequirements``. A pending pod with ``devices`` has its own family.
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
    """The scheduler's summary of one pod.

    ``created_seconds`` is a Unix time. The pod ``is_pending`` while it waits for this scheduler, and ``occupies_node``
    while it is bound and has not finished. ``may_preempt`` reflects its preemptionPolicy. ``nominated_node`` is the
    node on which pods are preempted for it. ``constraints`` holds its inter-pod constraints. ``labels`` are matched by
    other pods' constraints.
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
        """Return the sort key: priority, then nominated pods first, then age, then name."""
        return (-self.priority, not self.nominated_node, self.created_seconds, self.namespace, self.name)


class NodeInfo(msgspec.Struct, frozen=True, eq=False):
    """The scheduler's summary of one node.

    A changed node gets a new ``NodeInfo``, so identity serves as its version. A node ``is_unrestricted`` if it is
    ready, uncordoned and untainted, which is the common case. ``disk_bytes`` is the disk capacity for volumes, of which
    ``free_volume_bytes`` are unallocated. ``volume_limits`` holds the limit of each CSI driver on the node.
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
    features: frozenset[str] = frozenset()
    volume_limits: dict[str, int | None] = {}


class NodeAllocation(msgspec.Struct, frozen=True):
    """The total requests of the pods on one node.

    The ``scored`` totals use default amounts for pods without requests.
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
    csi_volumes: tuple[CsiVolume, ...] = ()  # one entry per pod that uses the volume
    thin_volume_bytes: int = 0

    def plus(self, family: PodFamily) -> NodeAllocation:
        requests = family.requests
        return self._changed(family, 1, self.ports + requests.ports if requests.ports else self.ports)

    def minus(self, family: PodFamily) -> NodeAllocation:
        remaining = list(self.ports)
        for port in family.requests.ports:
            remaining.remove(port)
        return self._changed(family, -1, tuple(remaining))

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
            self.thin_volume_bytes + sign * requests.thin_volume_bytes,
        )


NOTHING_ALLOCATED = NodeAllocation()


def node_info(node: Node, promised_bytes: int = 0, claimed: Mapping[str, int] | None = None) -> NodeInfo:
    """Return the node's ``NodeInfo``. Resources that the node does not report count as zero.

    ``promised_bytes`` is the disk space allocated to volumes. ``claimed`` counts the units of each extended resource
    that are allocated to ResourceClaims.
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
        features=frozenset(node.status.declared_features),
    )
