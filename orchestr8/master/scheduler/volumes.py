"""Determine which nodes can satisfy a pod's PersistentVolumeClaims. Pure.

The index of claims, volumes and storage classes is updated incrementally, like the rest of the cache. Each update
returns the affected pods and whether any node's allocated bytes changed. Pods without claims cost only a scan of their
volumes. volume_filters.py checks the resulting requirements against each node.

Source: Kubernetes, "Volume Binding Mode" and "Access Modes".
"""

from __future__ import annotations

from collections import Counter
from collections.abc import Collection, Iterable, Iterator

from orchestr8.api.meta import Object
from orchestr8.api.pods.pod import NodeSelectorRequirement, NodeSelectorTerm, Pod
from orchestr8.api.pods.volume_claims import ClaimUse, claims_of, is_created_for, is_mount_pod
from orchestr8.api.storage import growth
from orchestr8.api.storage import volume as storage
from orchestr8.api.storage.claim import PersistentVolumeClaim
from orchestr8.api.storage.layout import BTRFS, THIN_FEATURE
from orchestr8.api.storage.replication import REPLICATION, is_replicated_class
from orchestr8.api.storage.volume import PersistentVolume, StorageClass, class_of
from orchestr8.master.scheduler.csi import CSI_KINDS, CsiIndex
from orchestr8.master.scheduler.info import NO_VOLUME_REQUIREMENTS, CsiVolume, UnboundClaim, VolumeRequirements
from orchestr8.master.volume_rules import matching as rules
from orchestr8.master.volume_rules.space import EMPTY_VOLUME_BYTES, promised_bytes, second_copy_node
from orchestr8.store.command import Key

STORAGE_KINDS = (*CSI_KINDS, "StorageClass", "PersistentVolume", "PersistentVolumeClaim")
_Name = tuple[str, str]  # namespace, name


class VolumeIndex:
    """Index of claims, their volumes and the pods that use them."""

    def __init__(self) -> None:
        self._claims: dict[_Name, PersistentVolumeClaim] = {}
        self._volumes: dict[str, PersistentVolume] = {}
        self._classes: dict[str, StorageClass] = {}
        self._csi = CsiIndex()
        self._pods: dict[_Name, Pod] = {}
        self._users: dict[_Name, dict[_Name, None]] = {}  # claim -> pods that reference it
        self._on_disk: Counter[str] = Counter()  # hostname -> bytes of its volumes
        self._second_copies: Counter[str] = Counter()  # node -> bytes of its copies of other nodes' volumes
        # (node, whether it has thin volumes) -> bytes of claims awaiting provisioning there
        self._awaiting_provisioning: Counter[tuple[str, bool]] = Counter()
        self._awaited_bytes: dict[_Name, dict[tuple[str, bool], int]] = {}  # claim -> its share of those bytes

    def promised_bytes(self, node: str, hostname: str, features: Collection[str]) -> int:
        awaited_bytes = self._awaiting_provisioning[node, THIN_FEATURE in features]
        return self._on_disk[hostname] + self._second_copies[node] + awaited_bytes

    def apply(self, key: Key, obj: Object | None) -> tuple[list[Pod], bool]:
        """Apply a change; ``obj`` None means deleted.

        Return the pods that it may affect, and whether any node's allocated bytes changed.
        """
        counters = (self._on_disk, self._second_copies, self._awaiting_provisioning)
        before = tuple(each.copy() for each in counters)
        affected = [*self._affected_pods(key)]
        self._store(key, obj)
        affected += self._affected_pods(key)
        return list({_name(pod): pod for pod in affected}.values()), before != counters

    def put_pod(self, pod: Pod) -> list[Pod]:
        """Add a pod, and return the other pods whose requirements depend on it."""
        uses = claims_of(pod)
        if not uses:
            return []
        self._pods[_name(pod)] = pod
        for use in uses:
            self._users.setdefault((pod.metadata.namespace, use.claim), {})[_name(pod)] = None
        return self._rivals(pod, uses)

    def remove_pod(self, namespace: str, name: str) -> list[Pod]:
        """Remove a pod, and return the other pods whose requirements depended on it."""
        pod = self._pods.pop((namespace, name), None)
        if pod is None:
            return []
        uses = claims_of(pod)
        for use in uses:
            users = self._users[(namespace, use.claim)]
            users.pop((namespace, name), None)
            if not users:
                del self._users[(namespace, use.claim)]
        return self._rivals(pod, uses)

    def requirements(self, pod: Pod) -> VolumeRequirements:
        uses = claims_of(pod)
        if not uses:
            return NO_VOLUME_REQUIREMENTS
        blockers: list[str] = []
        node_terms: list[tuple[NodeSelectorTerm, ...]] = []
        unbound_claims: list[UnboundClaim] = []
        for use in uses:
            match self._claim_requirement(pod, use):
                case str() as blocker:
                    blockers.append(blocker)
                case UnboundClaim() as unbound_claim:
                    unbound_claims.append(unbound_claim)
                case tuple() as terms:
                    node_terms.append(terms)
        csi_volumes = sorted({volume for use in uses if (volume := self._csi_volume(pod, use)) is not None})
        required = dict.fromkeys(driver for driver, _ in csi_volumes if self._csi.must_be_on_node(driver))
        return VolumeRequirements(
            tuple(blockers), tuple(node_terms), tuple(unbound_claims), tuple(csi_volumes), tuple(required)
        )

    # -- Requirements of one claim --

    def _claim_requirement(self, pod: Pod, use: ClaimUse) -> str | UnboundClaim | tuple[NodeSelectorTerm, ...] | None:
        """Return the requirement of one claim.

        A string is the reason why it blocks the pod. An ``UnboundClaim`` lists its options. Terms select the nodes that
        can access its volume. None means that every node can.
        """
        name = (pod.metadata.namespace, use.claim)
        claim = self._claims.get(name)
        if claim is None:
            prefix = "waiting for ephemeral volume controller to create the " if use.own else ""
            return f'{prefix}persistentvolumeclaim "{use.claim}"' + ("" if use.own else " not found")
        if use.own and not is_created_for(claim, pod):
            return f'persistentvolumeclaim "{use.claim}" was not created for the pod'
        if claim.metadata.deletion_timestamp is not None:
            return f'persistentvolumeclaim "{use.claim}" is being deleted'
        if storage.AWAITS_RESTORE in claim.metadata.annotations and not is_mount_pod(pod):
            return f'persistentvolumeclaim "{use.claim}" is waiting for `orchestr8 volume restore`'
        if "ReadWriteOncePod" in claim.spec.access_modes and self._is_taken(name, pod):
            return f'ReadWriteOncePod persistentvolumeclaim "{use.claim}" is in use by another pod'
        if claim.spec.volume_name:
            return self._bound_requirement(pod, claim, claim.spec.volume_name)
        if rules.awaits_class(claim, rules.default_class(self._classes.values())):
            claim = rules.with_class(claim, storage.LOCAL_CLASS)
        storage_class = self._classes.get(class_of(claim) or "")
        if rules.is_local(storage_class) and rules.has_data_source(claim):  # the source decides the node
            return f'persistentvolumeclaim "{use.claim}" is waiting for the data of its dataSource'
        if not rules.waits_for_pod(storage_class):
            return "pod has unbound immediate PersistentVolumeClaims"
        if node := rules.selected_node(claim):
            if storage_class is not None and rules.has_external_provisioner(storage_class):
                return f'waiting for {storage_class.provisioner} to provision persistentvolumeclaim "{use.claim}"'
            return _terms_for((node,))
        return self._unbound_claim(claim, storage_class)

    def _bound_requirement(
        self, pod: Pod, claim: PersistentVolumeClaim, name: str
    ) -> str | tuple[NodeSelectorTerm, ...] | None:
        volume = self._volumes.get(name)
        if volume is None:
            return f'persistentvolumeclaim "{claim.metadata.name}" bound to non-existent persistentvolume "{name}"'
        if claim.status.phase != "Bound" or not rules.is_reserved_for(volume, claim):
            return f'persistentvolumeclaim "{claim.metadata.name}" is not bound to persistentvolume "{name}" yet'
        if storage.BUSY in volume.metadata.annotations:
            return f'the data of persistentvolumeclaim "{claim.metadata.name}" is being moved or restored'
        copies = rules.current_copies(volume)
        if not copies:
            return rules.node_terms(volume)
        # The volume follows its pods to either current copy, but all of its pods must be on the same node.
        others = (self._pods[user] for user in self._users.get(_name(claim), ()) if user != _name(pod))
        used = {other.spec.node_name for other in others if _is_running(other) and not _is_terminating(other)}
        return _terms_for([node for node in copies if node in used][:1] or copies)

    def _unbound_claim(self, claim: PersistentVolumeClaim, storage_class: StorageClass | None) -> UnboundClaim:
        free = [volume for volume in self._volumes.values() if rules.satisfies(volume, claim)]
        free.sort(key=lambda volume: (rules.capacity_bytes(volume), volume.metadata.name))
        can_provision = storage_class is not None and rules.is_local(storage_class) and claim.spec.selector is None
        layout = rules.requested_layout(claim, storage_class)
        return UnboundClaim(
            existing_volumes=tuple(map(rules.node_terms, free)),
            new_volume_bytes=layout.reserved_bytes if can_provision else 0,
            thin_volume_bytes=self._thin_bytes(self._claims[_name(claim)]) if can_provision else 0,
            features=rules.required_features(claim, storage_class),
            is_provisioned_externally=rules.has_external_provisioner(storage_class),
            topologies=storage_class.allowed_topologies if storage_class is not None else (),
            nodes_with_capacity=self._csi.nodes_with_capacity(storage_class, rules.requested_bytes(claim)),
        )

    def _csi_volume(self, pod: Pod, use: ClaimUse) -> CsiVolume | None:
        """Return the CSI volume that the claim is bound to or will be provisioned with."""
        claim = self._claims.get((pod.metadata.namespace, use.claim))
        if claim is None:
            return None
        if (volume := self._volumes.get(claim.spec.volume_name or "")) is not None:
            source = volume.spec.csi
            return (str(source.get("driver")), str(source.get("volumeHandle"))) if source else None
        storage_class = self._classes.get(class_of(claim) or "")
        if storage_class is None or not rules.has_external_provisioner(storage_class):
            return None
        return (storage_class.provisioner, f"for claim {pod.metadata.namespace}/{use.claim}")

    def _is_taken(self, claim: _Name, pod: Pod) -> bool:
        others = (self._pods[user] for user in self._users.get(claim, ()) if user != _name(pod))
        return any(_is_running(other) for other in others)

    def _rivals(self, pod: Pod, uses: Iterable[ClaimUse]) -> list[Pod]:
        rivals: dict[_Name, None] = {}
        for use in uses:
            name = (pod.metadata.namespace, use.claim)
            claim = self._claims.get(name)
            if claim is not None and ("ReadWriteOncePod" in claim.spec.access_modes or self._is_replicated(claim)):
                rivals |= dict.fromkeys(user for user in self._users.get(name, ()) if user != _name(pod))
        return [self._pods[user] for user in rivals]

    def _is_replicated(self, claim: PersistentVolumeClaim) -> bool:
        volume = self._volumes.get(claim.spec.volume_name or "")
        return volume is not None and REPLICATION in volume.metadata.annotations

    # -- Index maintenance --

    def _affected_pods(self, key: Key) -> Iterator[Pod]:
        if key.kind == "PersistentVolumeClaim":
            yield from (self._pods[user] for user in self._users.get((key.namespace, key.name), ()))
            return
        volume = self._volumes.get(key.name) if key.kind == "PersistentVolume" else None
        reference = volume.spec.claim_ref if volume is not None else None
        if reference is not None:
            users = self._users.get((reference.namespace or "", reference.name or ""), {})
            yield from (self._pods[user] for user in users)
        else:  # a free volume, a class or a driver's capacity can affect any unscheduled pod
            yield from (pod for pod in self._pods.values() if not pod.spec.node_name)

    def _store(self, key: Key, obj: Object | None) -> None:
        name = (key.namespace, key.name)
        match key.kind:
            case "PersistentVolumeClaim":
                self._count(self._claims.pop(name, None), -1)
                if isinstance(obj, PersistentVolumeClaim):
                    self._claims[name] = obj
                    self._count(obj, 1)
            case "PersistentVolume":
                self._count(self._volumes.pop(key.name, None), -1)
                if isinstance(obj, PersistentVolume):
                    self._volumes[key.name] = obj
                    self._count(obj, 1)
            case "StorageClass":
                self._classes.pop(key.name, None)
                if isinstance(obj, StorageClass):
                    self._classes[key.name] = obj
            case _:
                self._csi.apply(key, obj)

    def _count(self, obj: PersistentVolumeClaim | PersistentVolume | None, sign: int) -> None:
        if isinstance(obj, PersistentVolume):
            if storage.is_locally_provisioned(obj):
                size_bytes = sign * promised_bytes(obj)
                self._on_disk[storage.node_of(obj)] += size_bytes
                if node := second_copy_node(obj):
                    self._second_copies[node] += size_bytes
        elif obj is not None and not obj.spec.volume_name and (node := rules.selected_node(obj)):
            if sign > 0:  # remember the amount, because the class may change before it is subtracted
                storage_class = self._classes.get(class_of(obj) or "")
                if storage_class is None or rules.is_local(storage_class):
                    size_bytes = rules.requested_layout(obj, storage_class).reserved_bytes
                    awaited = {(node, False): size_bytes, (node, True): self._thin_bytes(obj)}
                    self._awaiting_provisioning.update(self._awaited_bytes.setdefault(_name(obj), awaited))
            else:
                self._awaiting_provisioning.subtract(self._awaited_bytes.pop(_name(obj), {}))

    def _thin_bytes(self, claim: PersistentVolumeClaim) -> int:
        """Return what the claim's new volume would reserve on a node with thin volumes."""
        if rules.awaits_class(claim, rules.default_class(self._classes.values())):
            claim = growth.with_growth(rules.with_class(claim, storage.DISK_CLASS))
        storage_class = self._classes.get(class_of(claim) or "")
        layout = rules.requested_layout(claim, storage_class)
        is_free = growth.grows(claim) and layout.fs_type == BTRFS and not is_replicated_class(storage_class)
        return EMPTY_VOLUME_BYTES if is_free else layout.reserved_bytes


def _is_running(pod: Pod) -> bool:
    return bool(pod.spec.node_name) and not pod.has_finished


def _is_terminating(pod: Pod) -> bool:
    return pod.metadata.deletion_timestamp is not None


def _name(obj: Pod | PersistentVolumeClaim) -> _Name:
    return (obj.metadata.namespace, obj.metadata.name)


def _terms_for(nodes: Iterable[str]) -> tuple[NodeSelectorTerm, ...]:
    requirements = (NodeSelectorRequirement(key="metadata.name", operator="In", values=(node,)) for node in nodes)
    return tuple(NodeSelectorTerm(match_fields=(each,)) for each in requirements)
