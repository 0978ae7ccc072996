"""Chooses and checks the node and class that a restore or move writes to, and records the result. Pure."""

from __future__ import annotations

from typing import TypeVar

import msgspec

from orchestr8.api.cluster.node import Node
from orchestr8.api.meta import Object, ObjectMeta, with_metadata
from orchestr8.api.pods.pod import NodeSelector, NodeSelectorRequirement, NodeSelectorTerm
from orchestr8.api.storage import volume as storage
from orchestr8.api.storage.claim import PersistentVolumeClaim
from orchestr8.api.storage.layout import BTRFS, RESTIC_FEATURE, VolumeLayout, layout_of
from orchestr8.api.storage.nas import NFS_FEATURE, volume_export
from orchestr8.api.storage.volume import (
    LocalVolumeSource,
    PersistentVolume,
    PersistentVolumeSpec,
    StorageClass,
    VolumeNodeAffinity,
)
from orchestr8.api.well_known import HOSTNAME_LABEL
from orchestr8.errors import BadRequest, NotFound
from orchestr8.master.scheduler import volume_matching as rules
from orchestr8.master.state.batches import TransactionStep
from orchestr8.master.volume_health.availability import restore_node
from orchestr8.master.volumes import lock_steps
from orchestr8.master.volumes.listing import BoundClaim
from orchestr8.master.volumes.serving_nodes import node_serving
from orchestr8.store.view import View

_Stored = TypeVar("_Stored", PersistentVolume, PersistentVolumeClaim)


class Destination(msgspec.Struct, frozen=True):
    """Where a volume's data will be. ``storage_class`` is set if the volume changes its class."""

    node: Node
    layout: VolumeLayout
    storage_class: StorageClass | None = None


def destination(
    view: View, volume: PersistentVolume, node_name: str = "", class_name: str = "", *, needs_restic: bool = False
) -> Destination:
    """Return the named node, else the volume's own if it is ready, else the best other. Raises NotFound, BadRequest."""
    check_not_csi(volume)
    layout, storage_class = _layout_in_class(view, volume, class_name)
    features = layout.features | ({RESTIC_FEATURE} if needs_restic else set())
    own = node_serving(view, volume)
    node = view.get(Node, "", node_name) if node_name else own if own is not None and own.is_ready else None
    if node is None and node_name:
        raise NotFound(f'node "{node_name}" not found')
    if node is None:
        node = _best_node(view, volume, features)
    if problem := _node_problem(view, volume, node, layout, features):
        raise BadRequest(problem)
    return Destination(node, layout, storage_class)


def check_not_csi(volume: PersistentVolume) -> None:
    if volume.spec.csi is not None:
        raise BadRequest("a CSI volume supports only backups to the cluster's target, and restores with --from")


def move_destination(view: View, bound: BoundClaim, node_name: str, class_name: str) -> Destination:
    """Return the destination of a move, which must differ from the present one. Raises NotFound and BadRequest."""
    claim, source = bound.claim.metadata, bound.node.metadata.name
    if volume_export(bound.volume) is not None:
        raise BadRequest(
            f'"{claim.name}" is on an NFS export: copy it with `orchestr8 volume backup -o` and `volume restore`'
        )
    if not bound.node.is_ready:
        raise BadRequest(
            f'node {source}, which has the data of "{claim.name}", is not ready: wait for it, or use a backup with '
            f"`orchestr8 volume restore {claim.name} -n {claim.namespace} --from latest`"
        )
    to = destination(view, bound.volume, node_name, class_name)
    if to.node.metadata.name == source and to.storage_class is None:
        in_class = f" in class {class_name}" if class_name else ""
        raise BadRequest(f'the data of "{claim.name}" is already on node {source}{in_class}')
    return to


def _best_node(view: View, volume: PersistentVolume, features: frozenset[str]) -> Node:
    """Return the node that `orchestr8 status` suggests. Raises BadRequest."""
    node = view.get(Node, "", restore_node(view, volume, features))
    if node is None:
        raise BadRequest(
            "no node is ready, schedulable and able to hold the volume: name one with --to to see what it lacks"
        )
    return node


def _node_problem(
    view: View, volume: PersistentVolume, node: Node, layout: VolumeLayout, features: frozenset[str]
) -> str:
    """Return why the node cannot hold the volume, or ""."""
    name = node.metadata.name
    missing = features - set(node.status.declared_features)
    if not node.is_ready:
        return f"node {name} is not ready"
    if not rules.disk_bytes(node):
        return f"node {name} does not support volumes because its version is too old: upgrade it"
    if RESTIC_FEATURE in missing:
        return f"node {name} cannot read backups: upgrade it, or install restic 0.18 or newer on it"
    if NFS_FEATURE in missing:
        return f"node {name} cannot manage NFS volumes: upgrade it"
    if missing:
        return f"node {name} cannot create {layout.fs_type} volumes: see `orchestr8 doctor`"
    is_unchanged = is_on(view, volume, node) and layout == layout_of(volume)
    if not is_unchanged and _free_bytes(view, volume, node) < layout.reserved_bytes:
        return f"node {name} does not have enough free space for the volume: see `orchestr8 volume list`"
    return ""


def future_volume(claim: PersistentVolumeClaim, storage_class: StorageClass) -> PersistentVolume:
    """Return a stand-in for the volume that an unbound claim will get, with the same layout."""
    requests = claim.spec.resources.requests if claim.spec.resources is not None else {}
    spec = PersistentVolumeSpec(
        capacity={"storage": requests.get("storage", "0")},
        claim_ref=rules.claim_reference(claim),
        local=LocalVolumeSource(fs_type=storage_class.parameters.get("fsType")),
    )
    metadata = ObjectMeta(annotations={storage.PROVISIONED_BY: storage_class.provisioner})
    return PersistentVolume(metadata=metadata, spec=spec)


def is_on(view: View, volume: PersistentVolume, node: Node) -> bool:
    """Return whether writing the volume's data on this node replaces the data instead of making another copy."""
    if volume_export(volume) is not None:
        return True
    current = view.get(PersistentVolume, "", volume.metadata.name)
    return current is not None and storage.node_of(current) == rules.hostname_of(node)


def commit_step(view: View, volume: PersistentVolume, mark: str, to: Destination) -> TransactionStep:
    """Return the step that records the volume's new data and releases its lock. Raises Conflict if the lock is lost."""
    lock_steps.check_held(view, (volume,), mark)
    unlocked = lock_steps.without_lock(lock_steps.current_volume(view, volume))
    if to.layout.export is not None:
        return lock_steps.put_step([unlocked])
    changed = _placed(view, unlocked, to)
    objects: list[Object] = [changed]
    reference = changed.spec.claim_ref
    claim = view.get(PersistentVolumeClaim, reference.namespace or "", reference.name or "") if reference else None
    if claim is not None:
        annotations = {**claim.metadata.annotations, storage.SELECTED_NODE: to.node.metadata.name}
        objects.append(_in_class(with_metadata(claim, annotations=annotations), to.storage_class))
    return lock_steps.put_step(objects)


def _placed(view: View, volume: PersistentVolume, to: Destination) -> PersistentVolume:
    source = rules.node_holding(volume, view.list(Node))
    # A node that was removed from the cluster may join again under the same name, with its old copy.
    stale = storage.stale_nodes(volume) | {source.metadata.name if source is not None else storage.node_of(volume)}
    on_node = NodeSelectorRequirement(key=HOSTNAME_LABEL, operator="In", values=(rules.hostname_of(to.node),))
    path = f"{to.node.metadata.annotations[storage.VOLUMES_PATH]}/{volume.metadata.name}/data"
    spec = msgspec.structs.replace(
        volume.spec,
        local=LocalVolumeSource(path=path, fs_type=to.layout.fs_type or None),
        node_affinity=VolumeNodeAffinity(
            required=NodeSelector(node_selector_terms=(NodeSelectorTerm(match_expressions=(on_node,)),))
        ),
    )
    annotations = {key: value for key, value in volume.metadata.annotations.items() if key != storage.RESTORE_PENDING}
    annotations[storage.DIRECTORY_CREATED] = "yes"
    annotations[storage.PROVISIONED_BY] = storage.DISK_PROVISIONER if to.layout.fs_type else storage.PROVISIONER
    placed = with_metadata(msgspec.structs.replace(volume, spec=spec), annotations=annotations)
    return _in_class(storage.with_stale_nodes(placed, stale - {to.node.metadata.name, ""}), to.storage_class)


def _in_class(obj: _Stored, storage_class: StorageClass | None) -> _Stored:
    if storage_class is None:
        return obj
    spec = msgspec.structs.replace(obj.spec, storage_class_name=storage_class.metadata.name)
    annotations = {key: value for key, value in obj.metadata.annotations.items() if key != storage.OLD_CLASS}
    return with_metadata(msgspec.structs.replace(obj, spec=spec), annotations=annotations)


def _layout_in_class(view: View, volume: PersistentVolume, class_name: str) -> tuple[VolumeLayout, StorageClass | None]:
    layout = layout_of(volume)
    if class_name in ("", storage.class_of(volume)):
        return layout, None
    storage_class = view.get(StorageClass, "", class_name)
    if storage_class is None:
        raise NotFound(f'storageclass "{class_name}" not found: see `orchestr8 get storageclasses`')
    if storage_class.provisioner not in (storage.PROVISIONER, storage.DISK_PROVISIONER):
        raise BadRequest(f'storageclass "{class_name}" is not on a node\'s disk: use `local` or `disk`')
    is_disk = storage_class.provisioner == storage.DISK_PROVISIONER
    fs_type = storage_class.parameters.get("fsType", BTRFS) if is_disk else ""
    return VolumeLayout(fs_type=fs_type, size_bytes=layout.size_bytes), storage_class


def _free_bytes(view: View, volume: PersistentVolume, node: Node) -> int:
    """Return the node's unreserved space, not counting the volume itself."""
    hostname = rules.hostname_of(node)
    return rules.disk_bytes(node) - sum(
        layout_of(each).reserved_bytes
        for each in view.list(PersistentVolume)
        if storage.is_locally_provisioned(each)
        and storage.node_of(each) == hostname
        and each.metadata.name != volume.metadata.name
    )
