"""Chooses and checks the node and class that a restore or move writes to, and records the result. Pure."""

from __future__ import annotations

from collections.abc import Sequence
from shlex import quote
from typing import TypeVar

import msgspec

from orchestr8.api.cluster.node import Node
from orchestr8.api.cluster.upgrade_gate import Feature, describe_missing_upgrade, node_versions
from orchestr8.api.machinery import quantity
from orchestr8.api.meta import Object, ObjectMeta, with_metadata
from orchestr8.api.pods.host_paths import overlap
from orchestr8.api.pods.pod import Pod
from orchestr8.api.pods.volume_claims import claims_tied_to
from orchestr8.api.storage import growth
from orchestr8.api.storage import volume as storage
from orchestr8.api.storage.claim import PersistentVolumeClaim
from orchestr8.api.storage.host_directory import host_directory_of
from orchestr8.api.storage.layout import BTRFS, RESTIC_FEATURE, VolumeLayout, layout_of, with_outdated_layout_nodes
from orchestr8.api.storage.nas import NFS_FEATURE, volume_export
from orchestr8.api.storage.replication import (
    REPLICATION_FEATURE,
    is_replicated_class,
    read_replication,
    with_new_replication,
    without_replication,
)
from orchestr8.api.storage.trash_entry import REPLACED, SUPERSEDED
from orchestr8.api.storage.volume import (
    LocalVolumeSource,
    PersistentVolume,
    PersistentVolumeSpec,
    StorageClass,
    claim_arguments,
)
from orchestr8.distributions.table import distribution_named
from orchestr8.doctor.drbd import describe_drbd_setup
from orchestr8.errors import BadRequest, Conflict, NotFound
from orchestr8.master.state.batches import TransactionStep
from orchestr8.master.storage.access import lock_steps
from orchestr8.master.storage.access.serving_nodes import node_serving
from orchestr8.master.storage.health.availability import restore_node, restore_obstacle
from orchestr8.master.storage.listing import BoundClaim, find
from orchestr8.master.storage.provisioning.new_volumes import placed_on
from orchestr8.master.volume_rules import matching as rules
from orchestr8.master.volume_rules import space as volume_space
from orchestr8.master.volume_rules.layout_reports import needs_conversion
from orchestr8.store.view import View

_Stored = TypeVar("_Stored", PersistentVolume, PersistentVolumeClaim)


class Destination(msgspec.Struct, frozen=True):
    """Where a volume's data will be. ``storage_class`` is set if the volume changes its class.

    ``old_copy`` is the reason with which the previous node trashes its data, or "" if that data is moved.
    ``replicates`` starts a replication that the class does not ask for.
    """

    node: Node
    layout: VolumeLayout
    storage_class: StorageClass | None = None
    old_copy: str = ""
    replicates: bool = False


Replacement = tuple[PersistentVolume, Destination]


def destination(
    view: View, volume: PersistentVolume, node_name: str = "", class_name: str = "", *, needs_restic: bool = False
) -> Destination:
    """Return the named node, else the volume's own if it is ready, else the best other. Raises NotFound, BadRequest."""
    check_not_csi(volume)
    layout, storage_class = _layout_in_class(view, volume, class_name)
    features = layout.features | ({RESTIC_FEATURE} if needs_restic else set())
    if will_be_replicated(volume, storage_class):
        features |= {REPLICATION_FEATURE}
    own = node_serving(view, volume)
    node = view.get(Node, "", node_name) if node_name else own if own is not None and own.is_ready else None
    if node is None and node_name:
        raise NotFound(f'node "{node_name}" not found')
    if node is None:
        node = _best_node(view, volume, features)
    if problem := _node_problem(view, volume, node, layout, features):
        raise BadRequest(problem)
    if (directory := layout.host_directory) is not None:
        _check_not_shared(view, volume, directory.path, node)
        # A node that has returned still has the volume's old files in that directory. They go to its trash.
        has_own_files = is_on(view, volume, node) or node.metadata.name in storage.old_copy_reasons(volume)
        directory = msgspec.structs.replace(directory, must_be_empty=not has_own_files)
        layout = msgspec.structs.replace(layout, host_directory=directory)
    return Destination(node, layout, storage_class, REPLACED if own is not None and own.is_ready else SUPERSEDED)


def _check_not_shared(view: View, volume: PersistentVolume, path: str, node: Node) -> None:
    """Raise BadRequest if replacing the files of a node's directory would also replace those of another claim."""
    for other in view.list(PersistentVolume):
        meta, directory = other.metadata, host_directory_of(other)
        if directory is None or meta.name == volume.metadata.name or not volume_space.is_stored_on(other, node):
            continue
        has_data = storage.RESTORE_PENDING not in meta.annotations and meta.deletion_timestamp is None
        if has_data and overlap(path, directory.path):
            raise BadRequest(
                f"{path} on node {node.metadata.name} also has the files of another claim, {claim_arguments(other)}. "
                "Delete the claim that should not restore it, which keeps the files, and deploy its project again"
            )


def will_be_replicated(volume: PersistentVolume, new_class: StorageClass | None) -> bool:
    """Return whether the volume's new data gets a second copy. Only a change of class starts or ends replication."""
    if new_class is not None:
        return is_replicated_class(new_class)
    record = read_replication(volume)
    return record is not None and record.stage != "Removing"


def describe_missing_drbd(node: Node) -> str:
    info = node.status.node_info
    remedy = describe_drbd_setup(distribution_named(info.os_image if info is not None else ""))
    return (
        f"node {node.metadata.name} cannot replicate volumes, which needs the kernel's DRBD 8.4 (not DRBD 9). "
        f"For that host: {remedy}"
    )


def check_not_csi(volume: PersistentVolume) -> None:
    if volume.spec.csi is not None:
        raise BadRequest("a CSI volume supports only backups to the cluster's target, and restores with --from")


def move_destination(view: View, bound: BoundClaim, node_name: str, class_name: str) -> Destination:
    """Return the destination of a move, which must change its node, class or layout. Raises NotFound, BadRequest."""
    claim, source = bound.claim.metadata, bound.node.metadata.name
    if volume_export(bound.volume) is not None:
        raise BadRequest(
            f'"{claim.name}" is on an NFS export: copy it with '
            f"`orchestr8 volume backup {claim_arguments(bound.volume)} -o FILE` and `volume restore`"
        )
    if not bound.node.is_ready:
        raise BadRequest(
            f'node {source}, which has the data of "{claim.name}", is not ready: wait for it, or use a backup with '
            f"`orchestr8 volume restore {quote(claim.name)} -n {claim.namespace} --from latest`"
        )
    check_has_newest_data(view, bound)
    to = msgspec.structs.replace(destination(view, bound.volume, node_name, class_name), old_copy="")
    record = read_replication(bound.volume)
    if to.node.metadata.name == source and to.storage_class is None:
        if needs_conversion(view, bound.volume):
            return to
        if not node_name and not class_name:
            raise BadRequest(f'"{claim.name}" needs no conversion: no node has reported an outdated layout')
        in_class = f" in class {class_name}" if class_name else ""
        unprotect = f"orchestr8 volume unprotect {claim_arguments(bound.volume)}"
        hint = f": to remove its second copy, use `{unprotect}`" if record and class_name else ""
        raise BadRequest(f'the data of "{claim.name}" is already on node {source}{in_class}{hint}')
    if record is not None and to.node.metadata.name in record.current and to.storage_class is None:
        raise BadRequest(
            f'node {to.node.metadata.name} already has a complete copy of "{claim.name}", so its pods may run there: '
            f"to move them, run `orchestr8 drain {quote(source)}`"
        )
    return to


def companions(view: View, bound: BoundClaim, node: Node) -> dict[str, VolumeLayout]:
    """Return the claims that must follow one to another node, or its pods could run nowhere. Raises BadRequest."""
    namespace, name, found = bound.claim.metadata.namespace, bound.claim.metadata.name, {}
    tied = set() if is_on(view, bound.volume, node) else claims_tied_to(name, view.list(Pod, namespace)) - {name}
    for each in sorted(tied):
        claim = view.get(PersistentVolumeClaim, namespace, each)
        volume = view.get(PersistentVolume, "", claim.spec.volume_name or "") if claim else None
        if volume is not None and storage.is_locally_provisioned(volume) and not has_copy_on(view, volume, node):
            found[each] = move_destination(view, find(view, namespace, each), node.metadata.name, "").layout
    return found


def check_has_newest_data(view: View, bound: BoundClaim) -> None:
    """Raise Conflict if another node may have newer data than the one in ``bound``, as it does after a failover."""
    volume, name = lock_steps.current_volume(view, bound.volume), bound.claim.metadata.name
    if not is_on(view, volume, bound.node):
        raise Conflict(f'"{name}" has just left node {bound.node.metadata.name}, so it was not moved: try again')
    if (record := read_replication(volume)) is not None and not record.is_verified(view.revision):
        raise Conflict(
            f'"{name}" cannot be moved until the masters have verified which copy is the newest after the restore of '
            "the cluster: see `orchestr8 volume list`"
        )


def _best_node(view: View, volume: PersistentVolume, features: frozenset[str]) -> Node:
    """Return the node that `orchestr8 status` suggests. Raises BadRequest."""
    node = view.get(Node, "", restore_node(view, volume, features))
    if node is None and (obstacle := restore_obstacle(view, volume)):
        raise BadRequest(
            f"{obstacle.hurts} can run on no other node: {obstacle.cause}. Choose a node for the volume with --to, "
            f"and then: {obstacle.remedy}"
        )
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
        return f"node {name} has not reported any disk space for volumes: see `orchestr8 doctor --all`"
    if RESTIC_FEATURE in missing:
        return f"node {name} cannot read backups: install restic 0.18 or newer on it"
    if NFS_FEATURE in missing:
        return f"node {name} cannot manage NFS volumes, because it runs in an unprivileged container"
    if layout.host_directory and (why := describe_missing_upgrade(Feature.HOST_DIRECTORIES, node_versions([node]))):
        return why
    if missing == {REPLICATION_FEATURE}:
        return describe_missing_drbd(node)
    if missing:
        needs = f"/dev/loop-control, mkfs.{layout.fs_type} and the kernel's support"
        return f"node {name} cannot create {layout.fs_type} volumes, which need {needs}: see `orchestr8 doctor`"
    is_unchanged = is_on(view, volume, node) and layout == layout_of(volume)
    is_elastic = REPLICATION_FEATURE not in features and will_grow(view, volume)
    needed_bytes = volume_space.needed_bytes(layout, node, is_elastic=is_elastic)
    if not is_unchanged and _free_bytes(view, volume, node) < needed_bytes:
        return f"node {name} does not have enough free space for the volume: see `orchestr8 volume list`"
    return ""


def claim_of(view: View, volume: PersistentVolume) -> PersistentVolumeClaim | None:
    reference = volume.spec.claim_ref
    return view.get(PersistentVolumeClaim, reference.namespace or "", reference.name or "") if reference else None


def will_grow(view: View, volume: PersistentVolume) -> bool:
    """Return whether the volume grows once it is a file system. A directory had no limit, so it then does."""
    claim = claim_of(view, volume)
    return claim is not None and growth.grows(claim if layout_of(volume).fs_type else growth.with_growth(claim))


def future_volume(claim: PersistentVolumeClaim, storage_class: StorageClass) -> PersistentVolume:
    """Return a stand-in for the volume that an unbound claim will get, with the same layout and replication."""
    requests = claim.spec.resources.requests if claim.spec.resources is not None else {}
    spec = PersistentVolumeSpec(
        capacity={"storage": requests.get("storage", "0")},
        claim_ref=rules.claim_reference(claim),
        local=LocalVolumeSource(fs_type=storage_class.parameters.get("fsType")),
    )
    provisioner = storage.PROVISIONER if rules.is_host_class(storage_class) else storage_class.provisioner
    metadata = ObjectMeta(annotations={storage.PROVISIONED_BY: provisioner})
    volume = PersistentVolume(metadata=metadata, spec=spec)
    return with_new_replication(volume, "", 0) if is_replicated_class(storage_class) else volume


def is_on(view: View, volume: PersistentVolume, node: Node) -> bool:
    """Return whether writing the volume's data on this node replaces the data instead of making another copy."""
    if volume_export(volume) is not None:
        return True
    current = view.get(PersistentVolume, "", volume.metadata.name)
    return current is not None and storage.node_of(current) == rules.hostname_of(node)


def has_copy_on(view: View, volume: PersistentVolume, node: Node) -> bool:
    """Return whether the volume's data, or its second copy, belongs on this node."""
    current = view.get(PersistentVolume, "", volume.metadata.name)
    return is_on(view, volume, node) or (current is not None and volume_space.is_stored_on(current, node))


def commit_step(view: View, replacements: Sequence[Replacement], mark: str) -> TransactionStep:
    """Return the step that records the volumes' new data and releases their locks. Raises Conflict if one is lost."""
    return lock_steps.put_step([each for volume, to in replacements for each in _committed(view, volume, mark, to)])


def _committed(view: View, volume: PersistentVolume, mark: str, to: Destination) -> list[Object]:
    unlocked, node = lock_steps.unlocked_volume(view, volume, mark), to.node.metadata.name
    if to.layout.export is not None:
        return [unlocked, *restored_claims(view, unlocked)]
    changed = placed(view, with_outdated_layout_nodes(unlocked, frozenset()), to)
    if to.replicates or will_be_replicated(unlocked, to.storage_class):
        changed = with_new_replication(changed, node, view.revision)
    else:
        changed = without_replication(changed, node)
    class_name = to.storage_class.metadata.name if to.storage_class is not None else ""
    objects = with_its_claim(view, changed, node, class_name)
    if to.layout.fs_type and not layout_of(unlocked).fs_type:
        objects = [growth.with_growth(each) if isinstance(each, PersistentVolumeClaim) else each for each in objects]
    return [_as_restored(each) for each in objects] if to.old_copy else objects


def restored_claims(view: View, volume: PersistentVolume) -> list[Object]:
    """Return the volume's claim without the mark that keeps its pods waiting for a restore, if it has that mark."""
    claim = claim_of(view, volume)
    return [_as_restored(claim)] if claim is not None and storage.AWAITS_RESTORE in claim.metadata.annotations else []


def _as_restored(obj: Object) -> Object:
    annotations = {key: value for key, value in obj.metadata.annotations.items() if key != storage.AWAITS_RESTORE}
    return with_metadata(obj, annotations=annotations)


def with_its_claim(view: View, volume: PersistentVolume, node: str, class_name: str = "") -> list[Object]:
    """Return the volume and its claim, with the node recorded on the claim. Both get ``class_name`` if it is set."""
    objects: list[Object] = [_in_class(volume, class_name)]
    if (claim := claim_of(view, volume)) is not None:
        annotations = {**claim.metadata.annotations, storage.SELECTED_NODE: node}
        objects.append(_in_class(with_metadata(claim, annotations=annotations), class_name))
    return objects


def placed(view: View, volume: PersistentVolume, to: Destination) -> PersistentVolume:
    """Return the volume with the destination's node and layout."""
    source = rules.node_holding(volume, view.list(Node))
    # A node that was removed from the cluster may join again under the same name, with its old copy.
    stale = storage.stale_nodes(volume) | {source.metadata.name if source is not None else storage.node_of(volume)}
    directory = to.layout.host_directory
    local = LocalVolumeSource(fs_type=to.layout.fs_type or None, path=directory.path if directory else "")
    spec = msgspec.structs.replace(volume.spec, local=local)
    # The new file system may also be smaller, if the old one has grown since the destination was chosen.
    if to.layout.fs_type and to.layout.size_bytes != rules.capacity_bytes(volume):
        spec = msgspec.structs.replace(spec, capacity={"storage": quantity.format_bytes(to.layout.size_bytes)})
    obsolete = (storage.RESTORE_PENDING, storage.RESTORE_REPLACES, growth.SPACE_REQUEST)
    annotations = {key: value for key, value in volume.metadata.annotations.items() if key not in obsolete}
    annotations[storage.DIRECTORY_CREATED] = "yes"
    if directory is None:
        annotations[storage.PROVISIONED_BY] = storage.DISK_PROVISIONER if to.layout.fs_type else storage.PROVISIONER
    changed = with_metadata(msgspec.structs.replace(volume, spec=spec), annotations=annotations)
    return storage.with_stale_nodes(placed_on(changed, to.node), stale - {to.node.metadata.name, ""}, to.old_copy)


def _in_class(obj: _Stored, class_name: str) -> _Stored:
    if not class_name:
        return obj
    spec = msgspec.structs.replace(obj.spec, storage_class_name=class_name)
    annotations = {key: value for key, value in obj.metadata.annotations.items() if key != storage.OLD_CLASS}
    return with_metadata(msgspec.structs.replace(obj, spec=spec), annotations=annotations)


def _layout_in_class(view: View, volume: PersistentVolume, class_name: str) -> tuple[VolumeLayout, StorageClass | None]:
    layout = layout_of(volume)
    if class_name in ("", storage.class_of(volume)):
        return layout, None
    storage_class = view.get(StorageClass, "", class_name)
    if storage_class is None:
        raise NotFound(f'storageclass "{class_name}" not found: see `orchestr8 get storageclasses`')
    if rules.is_host_class(storage_class):
        raise BadRequest(f'a volume cannot move to the class "{class_name}": use `local`, `disk` or `replicated`')
    if storage_class.provisioner not in (storage.PROVISIONER, storage.DISK_PROVISIONER):
        raise BadRequest(f'storageclass "{class_name}" is not on a node\'s disk: use `local`, `disk` or `replicated`')
    is_disk = storage_class.provisioner == storage.DISK_PROVISIONER
    fs_type = storage_class.parameters.get("fsType", BTRFS) if is_disk else ""
    return VolumeLayout(fs_type=fs_type, size_bytes=layout.size_bytes), storage_class


def _free_bytes(view: View, volume: PersistentVolume, node: Node) -> int:
    """Return the node's unreserved space, not counting the volume itself."""
    others = (each for each in view.list(PersistentVolume) if each.metadata.name != volume.metadata.name)
    return volume_space.free_bytes(others, node)
