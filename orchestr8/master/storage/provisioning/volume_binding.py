"""Bind each claim to a volume: an existing one, or a new one from provisioners.py."""

from __future__ import annotations

from collections.abc import Iterable, Iterator
from datetime import datetime

from orchestr8.api.cluster.limit_range import LimitRange
from orchestr8.api.cluster.node import Node
from orchestr8.api.cluster.resource_quota import ResourceQuota
from orchestr8.api.custom.object import CustomObject
from orchestr8.api.fields import change
from orchestr8.api.meta import Object
from orchestr8.api.pods.pod import Pod
from orchestr8.api.pods.volume_claims import claims_of, uses_claim
from orchestr8.api.storage import growth
from orchestr8.api.storage import volume as storage
from orchestr8.api.storage.claim import PersistentVolumeClaim
from orchestr8.api.storage.layout import is_managed, layout_of
from orchestr8.api.storage.nas import class_export, volume_export
from orchestr8.api.storage.volume import PersistentVolume, StorageClass, class_of
from orchestr8.master.controllers import Moment
from orchestr8.master.policy.namespace_limits.quota_enforcement import LIMIT_KINDS
from orchestr8.master.storage.provisioning.binding_plan import CONTROLLER_NAME, BindingPlan
from orchestr8.master.storage.provisioning.bindings import (
    BIND_COMPLETED,
    bound_claim,
    bound_volume,
    find_mismatch,
    with_phase,
)
from orchestr8.master.storage.provisioning.provisioners import provision, provision_copy
from orchestr8.master.storage.provisioning.size_limits import with_size_limits
from orchestr8.master.storage.provisioning.volume_expansion import expand, resizing_since, with_resizing
from orchestr8.master.storage.provisioning.volume_growth import choose_class, follow_use, grant_growth, has_record
from orchestr8.master.storage.snapshots import objects as snapshots
from orchestr8.master.storage.snapshots.sources import CLONE_FROM, find_data_source, is_settled
from orchestr8.master.volume_rules import matching as rules
from orchestr8.store.command import Key
from orchestr8.store.plan import Plan, Update
from orchestr8.store.view import Change, View

NAME = CONTROLLER_NAME
WATCHED_KINDS = (
    *("PersistentVolumeClaim", "PersistentVolume", "StorageClass", "Pod", "Node"),
    *(snapshots.SNAPSHOT_KIND, snapshots.CONTENT_KIND),
    *LIMIT_KINDS,
)
_WAITING_FOR_POD = ("Normal", "WaitForFirstConsumer", "waiting for first consumer to be created before binding")
_ALL = Key("PersistentVolumeClaim", "", "")


def decide(view: View, key: Key, now: Moment) -> Plan:
    """Reconcile all claims at once; ``key`` is constant."""
    return _Binder(view, now.wall).plan()


def affected(changed: Change, view: View) -> Iterator[Key]:
    sides = [side.obj for side in (changed.before, changed.after) if side is not None]
    newest = sides[-1]
    if isinstance(newest, PersistentVolumeClaim | PersistentVolume | StorageClass | CustomObject | LimitRange):
        yield _ALL
    elif isinstance(newest, ResourceQuota):
        if len(sides) == 1 or _storage_amounts(sides[0]) != _storage_amounts(newest):
            yield _ALL
    elif isinstance(newest, Pod):
        before = changed.before.obj if changed.before is not None else None
        may_prove_access = before is None and any(each.host_path for each in newest.spec.volumes)
        if (may_prove_access or (newest.spec.node_name and not _node_of(before))) and claims_of(newest):
            yield _ALL
    elif isinstance(newest, Node) and (
        changed.before is None or changed.after is None or _distinct_disk_states(sides) > 1
    ):
        yield _ALL


def all_keys(view: View) -> Iterable[Key]:
    return (_ALL,)


class _Binder:
    def __init__(self, view: View, now: datetime) -> None:
        self._plan = BindingPlan(view, now)
        self._default_class = rules.default_class(self._plan.classes.values())

    def plan(self) -> Plan:
        stored = sorted(self._plan.view.list(PersistentVolumeClaim), key=_age)
        claims = [each if each.metadata.deletion_timestamp else self._sync_claim(each) for each in stored]
        for volume in with_size_limits(self._plan.view, claims, list(self._plan.volumes.values())):
            self._plan.update_volume(volume)
        return Plan(tuple(self._plan.writes), tuple(self._plan.events))

    def _sync_claim(self, stored: PersistentVolumeClaim) -> PersistentVolumeClaim:
        claim = stored
        if class_of(claim) is None and not claim.spec.volume_name and (default := self._default_class) is not None:
            is_reserved = any(rules.is_reserved_for(each, claim) for each in self._plan.volumes.values())
            is_open = rules.awaits_class(claim, default) and not is_reserved
            claim = self._choose_class(claim, default) if is_open else rules.with_class(claim, default.metadata.name)
            if class_of(claim) is None:
                return claim
        if self._needs_own_volume(claim):
            message = "the restored data gets a volume of its own, because no pod has used the directory yet"
            self._plan.record_event(claim, "Normal", "Provisioning", message)
            claim = rules.with_class(claim, storage.LOCAL_CLASS)
        claim = self._bind_to_named_volume(claim) if claim.spec.volume_name else self._find_or_provision(claim)
        if claim != stored:
            self._plan.writes.append(Update(claim))
        return claim

    def _needs_own_volume(self, claim: PersistentVolumeClaim) -> bool:
        """Only a pod proves the right to a node's directory, and none is created before such a restore ends."""
        is_restored = storage.AWAITS_RESTORE in claim.metadata.annotations and not claim.spec.volume_name
        return is_restored and rules.is_host_class(self._plan.classes.get(class_of(claim) or ""))

    def _choose_class(self, claim: PersistentVolumeClaim, default: StorageClass) -> PersistentVolumeClaim:
        if rules.has_data_source(claim):
            source = find_data_source(self._plan.view, claim)
            if isinstance(source, str):
                self._plan.record_event(claim, "Warning", "ProvisioningFailed", source)
                return claim
            original = self._plan.volumes.get(source.location)
            if original is not None and not layout_of(original).fs_type:  # a directory may hold more than its size
                return rules.with_class(claim, default.metadata.name)
            node: Node | None = source.node
        else:
            node = self._node_for(claim)
        if node is None:
            self._plan.record_event(claim, *_WAITING_FOR_POD)
            return claim
        chosen, problem = choose_class(self._plan.view, claim, default, node, self._plan.volumes.values())
        if not self._plan.charge_quotas(claim, chosen):
            return claim
        if problem:
            message = f"the volume is a plain directory, so it has no restore points but its backups: {problem}"
            self._plan.record_event(claim, "Warning", "SnapshotsUnavailable", message)
        return chosen

    # -- Claims that name a volume --

    def _bind_to_named_volume(self, claim: PersistentVolumeClaim) -> PersistentVolumeClaim:
        volume = self._plan.volumes.get(claim.spec.volume_name or "")
        if volume is None:
            if BIND_COMPLETED in claim.metadata.annotations:
                self._plan.record_event(
                    claim, "Warning", "ClaimLost", f"the bound volume {claim.spec.volume_name} no longer exists"
                )
                return with_phase(claim, "Lost")
            self._plan.record_event(
                claim, "Normal", "FailedBinding", f'volume "{claim.spec.volume_name}" does not exist yet'
            )
            return claim
        if rules.is_reserved_for(volume, claim):
            return self._expand(self._bind(claim, volume), self._plan.volumes[volume.metadata.name])
        if volume.spec.claim_ref is not None:
            message = f'volume "{volume.metadata.name}" already bound to a different claim.'
            self._plan.record_event(claim, "Warning", "FailedBinding", message)
            return with_phase(claim, "Lost" if claim.status.phase == "Bound" else "Pending")
        if problem := find_mismatch(claim, volume):
            self._plan.record_event(
                claim,
                "Warning",
                "VolumeMismatch",
                f'Cannot bind to requested volume "{volume.metadata.name}": {problem}',
            )
            return claim
        return self._bind(claim, volume)

    # -- Claims that accept any matching volume --

    def _find_or_provision(self, claim: PersistentVolumeClaim) -> PersistentVolumeClaim:
        reserved = next((each for each in self._plan.volumes.values() if rules.is_reserved_for(each, claim)), None)
        if reserved is not None and reserved.metadata.deletion_timestamp is None:
            return self._bind(claim, reserved)
        storage_class = self._plan.classes.get(class_of(claim) or "")
        if storage_class is not None and rules.is_local(storage_class) and rules.has_data_source(claim):
            return provision_copy(self._plan, claim, storage_class) if reserved is None else claim
        node: Node | None = None
        if rules.waits_for_pod(storage_class):
            node = self._node_for(claim)
            if node is None:
                self._plan.record_event(claim, *_WAITING_FOR_POD)
                return claim
        free_volume = rules.smallest_match(self._plan.volumes.values(), claim, node)
        if free_volume is not None:
            return self._bind(claim, free_volume)
        if reserved is not None and storage_class is not None and class_export(storage_class) is not None:
            return claim
        return provision(self._plan, claim, storage_class, node)

    def _node_for(self, claim: PersistentVolumeClaim) -> Node | None:
        """Return the node of the claim's first pod, either selected by the scheduler or set in the pod's nodeName."""
        name = rules.selected_node(claim)
        if not name:
            pods = self._plan.view.list(Pod, claim.metadata.namespace)
            name = next(
                (p.spec.node_name or "" for p in pods if p.spec.node_name and uses_claim(p, claim.metadata.name)), ""
            )
        return next((node for node in self._plan.nodes if node.metadata.name == name), None)

    # -- Shared steps --

    def _bind(self, claim: PersistentVolumeClaim, volume: PersistentVolume) -> PersistentVolumeClaim:
        annotations = volume.metadata.annotations
        if CLONE_FROM in annotations or (volume_export(volume) and storage.DIRECTORY_CREATED not in annotations):
            return claim
        bound = bound_volume(volume, claim, self._plan.now)
        self._plan.update_volume(bound)
        return bound_claim(claim, bound)

    def _expand(self, claim: PersistentVolumeClaim, volume: PersistentVolume) -> PersistentVolumeClaim:
        if not is_managed(volume):
            if growth.grows(claim):
                message = "only volumes of the built-in provisioners grow by themselves: raise the claim's request"
                self._plan.record_event(claim, "Warning", "VolumeGrowthUnsupported", message)
            return claim
        if self._follows_use(claim, volume):
            return self._record_use(claim, volume)
        granted = grant_growth(self._plan.view, claim, volume, self._plan.volumes.values())
        if growth.allocated_bytes(granted) <= rules.capacity_bytes(volume):
            claim = granted
        elif granted != claim and self._plan.charge_quotas(claim, granted):
            claim = granted
            message = f"the volume grows to {growth.allocated_size(claim)} to keep enough space free"
            self._plan.record_event(claim, "Normal", "VolumeGrowing", message)
        storage_class = self._plan.classes.get(class_of(claim) or "")
        updated, event = expand(claim, volume, storage_class, self._plan.nodes, self._plan.volumes.values())
        if event is not None:
            self._plan.record_event(claim, *event)
        self._plan.update_volume(updated)
        if updated.spec.capacity != volume.spec.capacity:
            claim = bound_claim(claim, updated)
        return with_resizing(claim, updated, self._plan.now)

    def _follows_use(self, claim: PersistentVolumeClaim, volume: PersistentVolume) -> bool:
        """A resize comes first, and so does counting the size that a restore or move has given the volume."""
        is_counted = growth.allocated_bytes(claim) == rules.capacity_bytes(volume)
        is_resizing = rules.GROW_TO in volume.metadata.annotations or resizing_since(claim) is not None
        return growth.grows(claim) and has_record(volume) and is_settled(volume) and is_counted and not is_resizing

    def _record_use(self, claim: PersistentVolumeClaim, volume: PersistentVolume) -> PersistentVolumeClaim:
        sized = follow_use(self._plan.view, claim, volume, self._plan.volumes.values())
        if sized == claim or not self._plan.charge_quotas(claim, sized):
            return claim
        volume = change(volume, spec=change(volume.spec, capacity={"storage": growth.allocated_size(sized)}))
        self._plan.update_volume(volume)
        return bound_claim(sized, volume)


def _age(claim: PersistentVolumeClaim) -> tuple[float, str, str]:
    meta = claim.metadata
    return (meta.creation_timestamp.timestamp() if meta.creation_timestamp else 0.0, meta.namespace, meta.name)


def _node_of(side: Object | None) -> str:
    return side.spec.node_name or "" if isinstance(side, Pod) else ""


def _storage_amounts(side: Object) -> list[tuple[str, str]]:
    """Return a quota's limits and usage for storage, which change far less often than those for pods."""
    amounts = (*side.spec.hard.items(), *side.status.used.items()) if isinstance(side, ResourceQuota) else ()
    return [each for each in amounts if "storage" in each[0]]


def _distinct_disk_states(sides: list[Object]) -> int:
    """Return the number of distinct (disk space, hostname, features) states before and after a node change."""
    nodes = (side for side in sides if isinstance(side, Node))
    return len(
        {
            (
                rules.disk_bytes(each),
                growth.spare_disk_bytes(each),
                rules.hostname_of(each),
                each.status.declared_features,
            )
            for each in nodes
        }
    )
