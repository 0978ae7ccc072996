"""The scheduler's cache of the cluster, updated incrementally.

It holds every node's ``NodeInfo`` and allocation, and every pod. It also caches the results of static filters and
scores per (requirements, node). A cached result is valid while the node's ``NodeInfo`` is the same object.

Changes must be applied in revision order, starting after the view that the cache was built from.
"""

from __future__ import annotations

from collections.abc import Iterable

import msgspec

from orchestr8.api.cluster.node import Node
from orchestr8.api.core.namespace import Namespace
from orchestr8.api.meta import Object
from orchestr8.api.pods.pod import Pod
from orchestr8.api.well_known import HOSTNAME_LABEL
from orchestr8.master.scheduler.affinity.constraints import NO_CONSTRAINTS
from orchestr8.master.scheduler.affinity.evaluator import AffinityEvaluator
from orchestr8.master.scheduler.affinity.index import AffinityIndex, EffectiveConstraints
from orchestr8.master.scheduler.csi import volume_limits
from orchestr8.master.scheduler.devices.index import DEVICE_KINDS, DeviceIndex
from orchestr8.master.scheduler.devices.pod_devices import PodDevices
from orchestr8.master.scheduler.families import PodFamilies
from orchestr8.master.scheduler.filters import STATIC_FILTERS
from orchestr8.master.scheduler.framework import ClusterEvent
from orchestr8.master.scheduler.info import (
    NOTHING_ALLOCATED,
    NodeAllocation,
    NodeInfo,
    NodeRequirements,
    PodInfo,
    node_info,
)
from orchestr8.master.scheduler.pod_requests import allocated_beyond_spec
from orchestr8.master.scheduler.scores import STATIC_SCORES
from orchestr8.master.scheduler.volumes import STORAGE_KINDS, VolumeIndex
from orchestr8.store.command import Key
from orchestr8.store.stored import StoredObject
from orchestr8.store.view import Change, View

# Beyond either limit, the least recently used requirements are evicted. Each release and each volume brings new ones,
# which take kilobytes even in a cluster of one node.
STATIC_SCORES_CACHED, REQUIREMENTS_CACHED = 200_000, 1_000
UNFIT = -1


class StaticScores:
    """Cache of every node's static score for one ``NodeRequirements``, or UNFIT if a filter rejects the node.

    Caching starts with the second search, because the requirements of most one-off pods are never seen again.
    """

    def __init__(self, requirements: NodeRequirements) -> None:
        self.searches = 0
        self._cached: dict[str, tuple[NodeInfo, int]] = {}
        self._requirements = requirements
        filters = [each for each in STATIC_FILTERS if each.relevant(requirements)]
        self._filters = tuple(each.passes for each in filters)
        self._plain_filters = tuple(each.passes for each in filters if not each.passes_unrestricted)
        scores = [each for each in STATIC_SCORES if each.relevant(requirements)]
        self._scores = tuple((each.weight, each.rate) for each in scores)
        self._plain_scores = tuple((each.weight, each.rate) for each in scores if each.unrestricted_rating is None)
        self._plain_score = sum(
            each.weight * each.unrestricted_rating for each in scores if each.unrestricted_rating is not None
        )

    def score_of(self, node: NodeInfo) -> int:
        """Return the node's static score, or UNFIT."""
        cached = self._cached.get(node.name)
        if cached is not None and cached[0] is node:
            return cached[1]
        score = self._compute_score(node)
        if self.searches > 1:
            self._cached[node.name] = (node, score)
        return score

    def discard(self, name: str) -> None:
        self._cached.pop(name, None)

    def _compute_score(self, node: NodeInfo) -> int:
        requirements, plain = self._requirements, node.is_unrestricted
        for passes in self._plain_filters if plain else self._filters:
            if not passes(requirements, node):
                return UNFIT
        score = self._plain_score if plain else 0
        for weight, rate in self._plain_scores if plain else self._scores:
            score += weight * rate(requirements, node)
        return score


class SchedulerCache:
    """Nodes, pods and their allocations, kept up to date from the store's changes."""

    def __init__(self, revision: int = 0) -> None:
        self.revision = revision
        self.pods: dict[tuple[str, str], PodInfo] = {}
        self.nominated_pods: dict[tuple[str, str], PodInfo] = {}  # pending pods with a nominated node
        self.unreadable: set[Key] = set()  # objects that caused an unexpected error; loop.py adds them again
        self.affinity = AffinityIndex(self.pods)
        self._families = PodFamilies()
        self._nodes: dict[str, NodeInfo] = {}
        self._usage: dict[str, NodeAllocation] = {}
        self._sorted_nodes: list[NodeInfo] | None = None
        self._static_scores: dict[NodeRequirements, StaticScores] = {}
        self._volumes = VolumeIndex()
        self._volume_limits: dict[str, dict[str, int | None]] = {}  # only nodes with CSI drivers
        self._devices = DeviceIndex()
        self._device_nodes: dict[str, Node] = {}  # nodes with their own devices
        self._device_pods: dict[tuple[str, str], Pod] = {}  # unscheduled pods with ResourceClaims
        self._changed_pods: dict[tuple[str, str], None] = {}

    @classmethod
    def from_view(cls, view: View) -> SchedulerCache:
        cluster = cls(view.revision)
        for stored in in_dependency_order(view):
            cluster.put(stored.obj)
        return cluster

    def nodes(self) -> list[NodeInfo]:
        """Return all nodes, sorted by name. The list is shared and must not be modified."""
        if self._sorted_nodes is None:
            self._sorted_nodes = [self._nodes[name] for name in sorted(self._nodes)]
        return self._sorted_nodes

    def node(self, name: str) -> NodeInfo | None:
        return self._nodes.get(name)

    def allocation(self, node_name: str) -> NodeAllocation:
        return self._usage.get(node_name, NOTHING_ALLOCATED)

    def pending_pods(self) -> Iterable[PodInfo]:
        return (pod for pod in self.pods.values() if pod.is_pending)

    def apply(self, change: Change) -> ClusterEvent:
        """Apply one change from the store, and return the events that may make pods schedulable."""
        self.revision = change.revision
        key = change.key
        if key.kind == "Event":  # they are the most frequent writes, and only the newest are still decoded
            return ClusterEvent.NONE
        after = change.after.obj if change.after is not None else None
        if isinstance(after, Pod):
            before = change.before.obj if change.before is not None else None
            return self.put_pod(after, same_family=isinstance(before, Pod) and _has_same_requirements(before, after))
        if isinstance(after, Node):
            return self.put_node(after)
        if key.kind in STORAGE_KINDS:
            return self._put_storage(key, after)
        if key.kind in DEVICE_KINDS:
            return self._put_devices(key, after)
        if key.kind == "CSINode":
            return self._put_csi_node(key.name, after)
        if key.kind == "Namespace":
            return self._put_namespace(key.name, after)
        if key.kind == "Pod":
            return self.remove_pod(key.namespace, key.name)
        return self.remove_node(key.name) if key.kind == "Node" else ClusterEvent.NONE

    def put(self, obj: Object) -> None:
        """Add a Pod, Node, Namespace, or a storage or device object. Other kinds are ignored."""
        if isinstance(obj, Pod):
            self.put_pod(obj)
        elif isinstance(obj, Node):
            self.put_node(obj)
        elif isinstance(obj, Namespace):
            self._put_namespace(obj.metadata.name, obj)
        elif obj.kind == "CSINode":
            self._put_csi_node(obj.metadata.name, obj)
        elif obj.kind in STORAGE_KINDS:
            self._put_storage(Key(obj.kind, obj.metadata.namespace, obj.metadata.name), obj)
        elif obj.kind in DEVICE_KINDS:
            self._put_devices(Key(obj.kind, obj.metadata.namespace, obj.metadata.name), obj)

    def take_changed_pods(self) -> list[PodInfo]:
        """Return the pods whose requirements changed because of another object since the last call."""
        keys, self._changed_pods = self._changed_pods, {}
        return [self.pods[key] for key in keys if key in self.pods]

    def put_pod(self, pod: Pod, *, same_family: bool = False) -> ClusterEvent:
        key = (pod.metadata.namespace or "", pod.metadata.name or "")
        before = self.pods.get(key)
        rivals = self._volumes.put_pod(pod)
        if pod.spec.resource_claims and not pod.spec.node_name:
            self._device_pods[key] = pod
        elif self._device_pods:
            self._device_pods.pop(key, None)
        new = self._read(pod, before if same_family else None)
        events = self._release(before, replacement=new)
        self._store_pod(new)
        if new.occupies_node:
            self._usage[new.node_name] = self.allocation(new.node_name).plus(new.family)
        self._refresh_pods(rivals)
        return events | self._update_affinity_index(before, new)

    def remove_pod(self, namespace: str, name: str) -> ClusterEvent:
        before = self.pods.pop((namespace, name), None)
        events = self._release(before) | self._update_affinity_index(before, None)
        self.nominated_pods.pop((namespace, name), None)
        self._device_pods.pop((namespace, name), None)
        self._refresh_pods(self._volumes.remove_pod(namespace, name))
        return events

    def put_node(self, node: Node) -> ClusterEvent:
        hostname = node.metadata.labels.get(HOSTNAME_LABEL, node.metadata.name)
        promised_bytes = self._volumes.promised_bytes(node.metadata.name, hostname, node.status.declared_features)
        new = node_info(node, promised_bytes, self._devices.claimed_counts(node))
        if limits := self._volume_limits.get(new.name):
            new = msgspec.structs.replace(new, volume_limits=limits)
        if node.status.devices:
            self._device_nodes[new.name] = node
        else:
            self._device_nodes.pop(new.name, None)
        old = self._nodes.get(new.name)
        if old is not None and _is_same_node_info(old, new):
            return ClusterEvent.NONE
        self._nodes[new.name] = new
        self._sorted_nodes = None
        return ClusterEvent.NODE_ADDED if old is None else _node_change_events(old, new)

    def remove_node(self, name: str) -> ClusterEvent:
        self._nodes.pop(name, None)
        self._device_nodes.pop(name, None)
        self._sorted_nodes = None
        for cached_scores in self._static_scores.values():
            cached_scores.discard(name)
        return ClusterEvent.NONE

    def static_scores(self, requirements: NodeRequirements) -> StaticScores:
        """Return the cached scores for ``requirements``, and count one more search."""
        cached_scores = self._static_scores.pop(requirements, None)
        if cached_scores is None:
            limit = min(REQUIREMENTS_CACHED, STATIC_SCORES_CACHED // max(1, len(self._nodes)))
            while len(self._static_scores) >= max(1, limit):
                del self._static_scores[next(iter(self._static_scores))]
            cached_scores = StaticScores(requirements)
        self._static_scores[requirements] = cached_scores  # most recently used last
        cached_scores.searches += 1
        return cached_scores

    def affinity_evaluator(
        self, pod: PodInfo, constraints: EffectiveConstraints | None = None
    ) -> AffinityEvaluator | None:
        """Return an evaluator for the inter-pod constraints on ``pod``, or None if there are none.

        ``constraints`` holds the pod's effective constraints, if the caller already has them.
        """
        constraints = constraints or self.affinity.effective_constraints(pod)
        return (
            AffinityEvaluator(constraints, pod.family.requirements, self.affinity, self.nodes())
            if constraints is not None
            else None
        )

    def _update_affinity_index(self, old: PodInfo | None, new: PodInfo | None) -> ClusterEvent:
        if not self.affinity.has_constraints and (new is None or new.constraints is NO_CONSTRAINTS):
            return ClusterEvent.NONE  # any constraint of ``old`` would be in the index
        if old is not None and new is not None and _affinity_fields(old) == _affinity_fields(new):
            return ClusterEvent.NONE
        if old is not None:
            self.affinity.add(old, -1)
        if new is not None:
            self.affinity.add(new)
        occupies = any(each is not None and each.occupies_node for each in (old, new))
        return ClusterEvent.POD_AFFINITY if occupies and self.affinity.has_constraints else ClusterEvent.NONE

    def _put_namespace(self, name: str, namespace: Object | None) -> ClusterEvent:
        changed = self.affinity.put_namespace(name, namespace.metadata.labels if namespace is not None else None)
        return ClusterEvent.POD_AFFINITY if changed and self.affinity.has_constraints else ClusterEvent.NONE

    def _put_storage(self, key: Key, obj: Object | None) -> ClusterEvent:
        events = ClusterEvent.VOLUMES
        pods, nodes = self._volumes.apply(key, obj)
        for name, info in list(self._nodes.items()) if nodes else ():
            free_bytes = info.disk_bytes - self._volumes.promised_bytes(name, info.hostname, info.features)
            if free_bytes > info.free_volume_bytes:
                events |= ClusterEvent.NODE_CAPACITY
            if free_bytes != info.free_volume_bytes:
                self._nodes[name] = msgspec.structs.replace(info, free_volume_bytes=free_bytes)
                self._sorted_nodes = None
        self._refresh_pods(pods)
        return events

    def _put_csi_node(self, name: str, csi_node: Object | None) -> ClusterEvent:
        limits, node = volume_limits(csi_node), self._nodes.get(name)
        if limits:
            self._volume_limits[name] = limits
        else:
            self._volume_limits.pop(name, None)
        if node is None or node.volume_limits == limits:
            return ClusterEvent.NONE
        self._nodes[name] = msgspec.structs.replace(node, volume_limits=limits)
        self._sorted_nodes = None
        return ClusterEvent.VOLUMES

    def _put_devices(self, key: Key, obj: Object | None) -> ClusterEvent:
        events = ClusterEvent.NONE
        for name in self._devices.apply(key, obj) & self._device_nodes.keys():
            events |= self.put_node(self._device_nodes[name])
        self._refresh_pods(self._device_pods.values())
        return events

    def _read(self, pod: Pod, before: PodInfo | None) -> PodInfo:
        devices = PodDevices(self._devices, pod) if pod.spec.resource_claims and not pod.spec.node_name else None
        return self._families.read(pod, before, self._volumes.requirements(pod), devices)

    def _refresh_pods(self, pods: Iterable[Pod]) -> None:
        for pod in pods:
            key = (pod.metadata.namespace, pod.metadata.name)
            before, new = self.pods.get(key), self._read(pod, None)
            if before is None or before.family is new.family:
                continue
            self._release(before, replacement=new)
            self._store_pod(new)
            if new.occupies_node:
                self._usage[new.node_name] = self.allocation(new.node_name).plus(new.family)
            self._changed_pods[key] = None

    def _store_pod(self, pod: PodInfo) -> None:
        self.pods[pod.key] = pod
        if pod.is_pending and pod.nominated_node:
            self.nominated_pods[pod.key] = pod
        else:
            self.nominated_pods.pop(pod.key, None)

    def _release(self, pod: PodInfo | None, replacement: PodInfo | None = None) -> ClusterEvent:
        if pod is None or not pod.occupies_node:
            return ClusterEvent.NONE
        usage = self.allocation(pod.node_name).minus(pod.family)
        if usage == NOTHING_ALLOCATED:
            self._usage.pop(pod.node_name, None)
        else:
            self._usage[pod.node_name] = usage
        is_unchanged = replacement is not None and replacement.occupies_node and replacement.family is pod.family
        return ClusterEvent.NONE if is_unchanged else ClusterEvent.POD_REMOVED


def in_dependency_order(view: View) -> list[StoredObject]:
    """Return the objects to build the cache from: volumes and devices first, then nodes, then pods."""
    kinds = (*STORAGE_KINDS, *DEVICE_KINDS, "CSINode", "Namespace", "Node", "Pod")
    return [stored for kind in kinds for stored in view.stored_list(kind)]


def _has_same_requirements(before: Pod, after: Pod) -> bool:
    return (
        before.spec == after.spec
        and before.metadata.owner_references == after.metadata.owner_references
        and before.status.resource_claim_statuses == after.status.resource_claim_statuses
        and (before.status is after.status or allocated_beyond_spec(before) == allocated_beyond_spec(after))
    )


def _affinity_fields(pod: PodInfo) -> tuple[object, ...]:
    return (pod.node_name, pod.occupies_node, pod.is_pending, pod.is_terminating, pod.labels, pod.constraints)


def _is_same_node_info(old: NodeInfo, new: NodeInfo) -> bool:
    return all(getattr(old, field) == getattr(new, field) for field in NodeInfo.__struct_fields__)


def _node_change_events(old: NodeInfo, new: NodeInfo) -> ClusterEvent:
    events = ClusterEvent.NONE
    if new.ready and not old.ready:
        events |= ClusterEvent.NODE_READY
    if new.labels != old.labels:
        events |= ClusterEvent.NODE_LABELS
    if new.taints != old.taints or (old.unschedulable and not new.unschedulable):
        events |= ClusterEvent.NODE_TAINTS
    amounts = ("cpu_millis", "memory_bytes", "storage_bytes", "pods", "free_volume_bytes")
    grew = any(getattr(new, field) > getattr(old, field) for field in amounts)
    if (
        grew
        or not new.features <= old.features
        or any(amount > old.extended.get(name, 0) for name, amount in new.extended.items())
    ):
        events |= ClusterEvent.NODE_CAPACITY
    return events
