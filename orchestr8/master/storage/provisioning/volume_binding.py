"""Bind each claim to a volume: an existing one, or a new one from a built-in or external provisioner."""

from __future__ import annotations

from collections.abc import Iterable, Iterator
from datetime import datetime

from orchestr8.api.cluster.limit_range import LimitRange
from orchestr8.api.cluster.node import Node
from orchestr8.api.cluster.resource_quota import ResourceQuota
from orchestr8.api.core.events import Event, EventReport, EventSubject
from orchestr8.api.custom.object import CustomObject
from orchestr8.api.machinery import quantity
from orchestr8.api.meta import Object, with_metadata
from orchestr8.api.pods.pod import Pod
from orchestr8.api.pods.volume_claims import claims_of, uses_claim
from orchestr8.api.storage import growth
from orchestr8.api.storage import volume as storage
from orchestr8.api.storage.claim import PersistentVolumeClaim, storage_of
from orchestr8.api.storage.layout import TRASH_FEATURE, is_managed
from orchestr8.api.storage.nas import NfsExport, class_export, volume_export
from orchestr8.api.storage.replication import is_replicated_class, with_new_replication
from orchestr8.api.storage.volume import PersistentVolume, StorageClass, class_of
from orchestr8.master.controllers import Moment
from orchestr8.master.policy.namespace_limits.quota_enforcement import LIMIT_KINDS, QuotaCharges
from orchestr8.master.state.events import event_name
from orchestr8.master.storage.provisioning.bindings import (
    BIND_COMPLETED,
    bound_claim,
    bound_volume,
    find_mismatch,
    with_phase,
)
from orchestr8.master.storage.provisioning.new_volumes import (
    choose_node,
    find_provisioning_problem,
    provision_local_volume,
    provision_nfs_volume,
)
from orchestr8.master.storage.provisioning.volume_expansion import expand, with_resizing
from orchestr8.master.storage.provisioning.volume_growth import choose_class, grant_growth
from orchestr8.master.storage.snapshots import objects as snapshots
from orchestr8.master.storage.snapshots.sources import CLONE_FROM, find_data_source
from orchestr8.master.volume_rules import matching as rules
from orchestr8.store.command import Key
from orchestr8.store.plan import Create, Plan, PlannedEvent, Update, UpdateQuota, Write
from orchestr8.store.view import Change, View

# External provisioners handle only the claims that name them in these annotations. Older ones read the second.
_PROVISIONER_ANNOTATIONS = ("volume.kubernetes.io/storage-provisioner", "volume.beta.kubernetes.io/storage-provisioner")
NAME = "persistentvolume-controller"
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
        if newest.spec.node_name and not _node_of(before) and claims_of(newest):
            yield _ALL
    elif isinstance(newest, Node) and (
        changed.before is None or changed.after is None or _distinct_disk_states(sides) > 1
    ):
        yield _ALL


def all_keys(view: View) -> Iterable[Key]:
    return (_ALL,)


class _Binder:
    def __init__(self, view: View, now: datetime) -> None:
        self._view = view
        self._now = now
        self._classes = {each.metadata.name: each for each in view.list(StorageClass)}
        self._volumes = {each.metadata.name: each for each in view.list(PersistentVolume)}
        self._nodes = view.list(Node)
        self._writes: list[Write] = []
        self._events: list[PlannedEvent] = []
        self._default_class = rules.default_class(self._classes.values())
        self._charged_namespaces: set[str] = set()

    def plan(self) -> Plan:
        for claim in sorted(self._view.list(PersistentVolumeClaim), key=_age):
            if claim.metadata.deletion_timestamp is None:
                self._sync_claim(claim)
        return Plan(tuple(self._writes), tuple(self._events))

    def _sync_claim(self, stored: PersistentVolumeClaim) -> None:
        claim = stored
        if class_of(claim) is None and not claim.spec.volume_name and (default := self._default_class) is not None:
            is_open = rules.awaits_class(claim, default)
            claim = self._choose_class(claim, default) if is_open else rules.with_class(claim, default.metadata.name)
            if class_of(claim) is None:
                return
        claim = self._bind_to_named_volume(claim) if claim.spec.volume_name else self._find_or_provision(claim)
        if claim != stored:
            self._writes.append(Update(claim))

    def _choose_class(self, claim: PersistentVolumeClaim, default: StorageClass) -> PersistentVolumeClaim:
        if (node := self._node_for(claim)) is None:
            self._record_event(claim, *_WAITING_FOR_POD)
            return claim
        chosen, problem = choose_class(self._view, claim, default, node, self._volumes.values())
        if not self._charge_quotas(claim, chosen):
            return claim
        if problem:
            message = f"the volume is a plain directory, so its backups are live copies: {problem}"
            self._record_event(claim, "Warning", "SnapshotsUnavailable", message)
        return chosen

    def _charge_quotas(self, old: PersistentVolumeClaim, new: PersistentVolumeClaim) -> bool:
        """Charge a new class or size, and return whether the change may be written.

        Decisions read the stored quotas, so a namespace gets one charge per plan. Its write triggers the next plan.
        """
        charges, namespace = QuotaCharges(self._view), new.metadata.namespace
        if namespace in self._charged_namespaces:
            return False
        if problem := charges.charge(old, new):
            self._record_event(old, "Warning", "ProvisioningFailed", problem)
            return False
        for quota in charges.charged_quotas:
            self._charged_namespaces.add(namespace)
            self._writes.append(UpdateQuota(quota))
        return True

    # -- Claims that name a volume --

    def _bind_to_named_volume(self, claim: PersistentVolumeClaim) -> PersistentVolumeClaim:
        volume = self._volumes.get(claim.spec.volume_name or "")
        if volume is None:
            if BIND_COMPLETED in claim.metadata.annotations:
                self._record_event(
                    claim, "Warning", "ClaimLost", f"the bound volume {claim.spec.volume_name} no longer exists"
                )
                return with_phase(claim, "Lost")
            self._record_event(
                claim, "Normal", "FailedBinding", f'volume "{claim.spec.volume_name}" does not exist yet'
            )
            return claim
        if rules.is_reserved_for(volume, claim):
            return self._expand(self._bind(claim, volume), self._volumes[volume.metadata.name])
        if volume.spec.claim_ref is not None:
            message = f'volume "{volume.metadata.name}" already bound to a different claim.'
            self._record_event(claim, "Warning", "FailedBinding", message)
            return with_phase(claim, "Lost" if claim.status.phase == "Bound" else "Pending")
        if problem := find_mismatch(claim, volume):
            self._record_event(
                claim,
                "Warning",
                "VolumeMismatch",
                f'Cannot bind to requested volume "{volume.metadata.name}": {problem}',
            )
            return claim
        return self._bind(claim, volume)

    # -- Claims that accept any matching volume --

    def _find_or_provision(self, claim: PersistentVolumeClaim) -> PersistentVolumeClaim:
        reserved = next((each for each in self._volumes.values() if rules.is_reserved_for(each, claim)), None)
        if reserved is not None and reserved.metadata.deletion_timestamp is None:
            return self._bind(claim, reserved)
        storage_class = self._classes.get(class_of(claim) or "")
        if storage_class is not None and rules.is_local(storage_class) and rules.has_data_source(claim):
            return self._provision_copy(claim, storage_class) if reserved is None else claim
        node: Node | None = None
        if rules.waits_for_pod(storage_class):
            node = self._node_for(claim)
            if node is None:
                self._record_event(claim, *_WAITING_FOR_POD)
                return claim
        free_volume = rules.smallest_match(self._volumes.values(), claim, node)
        if free_volume is not None:
            return self._bind(claim, free_volume)
        if storage_class is not None and (export := class_export(storage_class)) is not None:
            return self._provision_nfs(claim, storage_class, export) if reserved is None else claim
        if storage_class is not None and rules.has_external_provisioner(storage_class):
            return self._delegate_provisioning(claim, storage_class, node)
        if not rules.is_local(storage_class) or storage_class is None:
            self._record_event(claim, *_no_volume_event(claim, storage_class))
            return claim
        if message := find_provisioning_problem(claim):
            self._record_event(claim, "Warning", "ProvisioningFailed", message)
            return claim
        return self._provision_local(claim, storage_class, node)

    def _provision_nfs(
        self, claim: PersistentVolumeClaim, storage_class: StorageClass, export: NfsExport
    ) -> PersistentVolumeClaim:
        no_copies = "an NFS class cannot copy a dataSource: restore a file instead (orchestr8 volume backup --help)"
        if problem := no_copies if rules.has_data_source(claim) else find_provisioning_problem(claim):
            self._record_event(claim, "Warning", "ProvisioningFailed", problem)
        else:
            self._writes.append(
                Create(bound_volume(provision_nfs_volume(claim, storage_class, export), claim, self._now))
            )
            self._record_event(claim, "Normal", "Provisioning", f"creating the volume's directory on {export.address}")
        return claim

    def _delegate_provisioning(
        self, claim: PersistentVolumeClaim, storage_class: StorageClass, node: Node | None
    ) -> PersistentVolumeClaim:
        """Annotate the claim with its external provisioner and its selected node."""
        message = (
            f"Waiting for a volume to be created either by the external provisioner '{storage_class.provisioner}'"
            " or manually by the system administrator. If volume creation is delayed, please verify that the"
            " provisioner is running and correctly registered."
        )
        self._record_event(claim, "Normal", "ExternalProvisioning", message)
        annotations = {
            **claim.metadata.annotations,
            **dict.fromkeys(_PROVISIONER_ANNOTATIONS, storage_class.provisioner),
        }
        if node is not None:
            annotations[storage.SELECTED_NODE] = node.metadata.name
        return with_metadata(claim, annotations=annotations)

    def _node_for(self, claim: PersistentVolumeClaim) -> Node | None:
        """Return the node of the claim's first pod, either selected by the scheduler or set in the pod's nodeName."""
        name = rules.selected_node(claim)
        if not name:
            pods = self._view.list(Pod, claim.metadata.namespace)
            name = next(
                (p.spec.node_name or "" for p in pods if p.spec.node_name and uses_claim(p, claim.metadata.name)), ""
            )
        return next((node for node in self._nodes if node.metadata.name == name), None)

    def _provision_copy(self, claim: PersistentVolumeClaim, storage_class: StorageClass) -> PersistentVolumeClaim:
        """Provision a volume on the node of the claim's data source. The node is known, so no pod is awaited."""
        source = find_provisioning_problem(claim) or find_data_source(self._view, claim)
        if isinstance(source, str):
            problem = source
        elif source.size_bytes > rules.requested_bytes(claim):
            problem = (
                f"the data source has a size of {quantity.format_bytes(source.size_bytes)}, but the claim requests "
                f"{storage_of(claim)}: create the claim again with a larger request"
            )
        elif TRASH_FEATURE not in source.node.status.declared_features:  # introduced together with cloning
            problem = f"the worker on node {source.node.metadata.name} is too old to clone volumes: upgrade it"
        else:
            return self._provision_local(claim, storage_class, source.node, source.location)
        self._record_event(claim, "Warning", "ProvisioningFailed", problem)
        return claim

    def _provision_local(
        self, claim: PersistentVolumeClaim, storage_class: StorageClass, node: Node | None, clone_from: str = ""
    ) -> PersistentVolumeClaim:
        chosen = choose_node(claim, storage_class, self._nodes if node is None else node, self._volumes.values())
        if isinstance(chosen, str):
            self._record_event(claim, "Warning", "ProvisioningFailed", chosen)
            return claim
        volume = bound_volume(provision_local_volume(claim, storage_class, chosen), claim, self._now)
        if is_replicated_class(storage_class):
            volume = with_new_replication(volume, chosen.metadata.name, self._view.revision)
        if clone_from:
            # An older leader binds the claim before the copy is complete. DIRECTORY_CREATED then stops the node from
            # starting pods on an empty volume.
            marks = {CLONE_FROM: clone_from, storage.DIRECTORY_CREATED: "yes"}
            volume = with_metadata(volume, annotations={**volume.metadata.annotations, **marks})
            self._record_event(claim, "Normal", "Provisioning", f"copying the data on node {chosen.metadata.name}")
        else:
            message = f"Successfully provisioned volume {volume.metadata.name}"
            self._record_event(claim, "Normal", "ProvisioningSucceeded", message)
        self._volumes[volume.metadata.name] = volume
        self._writes.append(Create(volume))
        return claim if clone_from else bound_claim(claim, volume)

    # -- Shared steps --

    def _bind(self, claim: PersistentVolumeClaim, volume: PersistentVolume) -> PersistentVolumeClaim:
        annotations = volume.metadata.annotations
        if CLONE_FROM in annotations or (volume_export(volume) and storage.DIRECTORY_CREATED not in annotations):
            return claim
        bound = bound_volume(volume, claim, self._now)
        if bound != volume:
            self._volumes[volume.metadata.name] = bound
            self._writes.append(Update(bound))
        return bound_claim(claim, bound)

    def _expand(self, claim: PersistentVolumeClaim, volume: PersistentVolume) -> PersistentVolumeClaim:
        if not is_managed(volume):
            if growth.grows(claim):
                message = "only volumes of the built-in provisioners grow by themselves: raise the claim's request"
                self._record_event(claim, "Warning", "VolumeGrowthUnsupported", message)
            return claim
        granted = grant_growth(self._view, claim, volume, self._volumes.values())
        if growth.allocated_bytes(granted) <= rules.capacity_bytes(volume):
            claim = granted
        elif granted != claim and self._charge_quotas(claim, granted):
            claim = granted
            message = f"the volume grows to {growth.allocated_size(claim)} to keep enough space free"
            self._record_event(claim, "Normal", "VolumeGrowing", message)
        storage_class = self._classes.get(class_of(claim) or "")
        updated, event = expand(claim, volume, storage_class, self._nodes, self._volumes.values())
        if event is not None:
            self._record_event(claim, *event)
        if updated != volume:
            self._volumes[volume.metadata.name] = updated
            self._writes.append(Update(updated))
        if updated.spec.capacity != volume.spec.capacity:
            claim = bound_claim(claim, updated)
        return with_resizing(claim, updated, self._now)

    def _record_event(self, claim: PersistentVolumeClaim, type_: str, reason: str, message: str) -> None:
        """Record an event unless it already exists, because every change to any claim reconciles all claims."""
        meta = claim.metadata
        report = EventReport(EventSubject(claim.kind, meta.name, meta.namespace, meta.uid), type_, reason, message)
        if self._view.get(Event, meta.namespace, event_name(report, NAME, "")) is None:
            self._events.append(PlannedEvent(claim, type_, reason, message))


def _no_volume_event(claim: PersistentVolumeClaim, storage_class: StorageClass | None) -> tuple[str, str, str]:
    name = class_of(claim)
    if not name:
        return "Normal", "FailedBinding", "no persistent volumes available for this claim and no storage class is set"
    if storage_class is None:
        return "Warning", "ProvisioningFailed", f'storageclass.storage.k8s.io "{name}" not found'
    return (
        "Warning",
        "ProvisioningFailed",
        ("no existing volume matches, and the storage class does not provision volumes"),
    )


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
