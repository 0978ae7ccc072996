"""Place and build the PersistentVolumes of the built-in provisioners. Pure."""

from __future__ import annotations

from collections.abc import Collection, Sequence

from orchestr8.api.cluster.node import Node
from orchestr8.api.cluster.upgrade_gate import Feature, describe_missing_upgrade, node_versions
from orchestr8.api.fields import change
from orchestr8.api.machinery import quantity
from orchestr8.api.machinery.defaults import apply_defaults
from orchestr8.api.meta import ObjectMeta
from orchestr8.api.pods.pod import NodeSelector, NodeSelectorRequirement, NodeSelectorTerm
from orchestr8.api.storage import volume as storage
from orchestr8.api.storage.claim import PersistentVolumeClaim, storage_of
from orchestr8.api.storage.growth import allocated_size, grows, with_size_limit
from orchestr8.api.storage.host_directory import CONFINED_TO, HostDirectory, host_directory_of
from orchestr8.api.storage.layout import BTRFS, DISK_FEATURE, layout_of
from orchestr8.api.storage.nas import NFS_FINALIZER, NFS_PROVISIONER, OWN_CACHE, NfsExport
from orchestr8.api.storage.replication import is_replicated_class
from orchestr8.api.storage.volume import (
    LocalVolumeSource,
    PersistentVolume,
    PersistentVolumeSpec,
    StorageClass,
    VolumeNodeAffinity,
)
from orchestr8.api.validation.unsupported_fields import find_unsupported
from orchestr8.api.well_known import HOSTNAME_LABEL
from orchestr8.master.volume_rules import matching as rules
from orchestr8.master.volume_rules.space import free_bytes, is_thin, needed_bytes


def find_provisioning_problem(claim: PersistentVolumeClaim) -> str:
    """Return why a new volume of a built-in provisioner cannot satisfy the claim, or ""."""
    if claim.spec.selector is not None:
        return "a claim with a selector can only bind to an existing volume"
    if claim.spec.volume_mode == "Block":
        return "spec.volumeMode: Block needs the storage class of a CSI driver"
    return next((f"{cause.field}: {cause.message}" for cause in find_unsupported(claim)[1]), "")


def choose_node(
    claim: PersistentVolumeClaim,
    storage_class: StorageClass,
    candidates: Node | Sequence[Node],
    volumes: Collection[PersistentVolume],
) -> Node | str:
    """Return the suitable candidate with the most free space for a new local volume, or why there is none."""
    only_name = candidates.metadata.name if isinstance(candidates, Node) else ""
    nodes = [candidates] if isinstance(candidates, Node) else candidates
    layout = rules.requested_layout(claim, storage_class)
    features = rules.required_features(claim, storage_class)
    allowed = [each for each in nodes if rules.allows_node(storage_class, each)]
    capable = [each for each in allowed if features <= set(each.status.declared_features)]
    if layout.host_directory and (why := describe_missing_upgrade(Feature.HOST_DIRECTORIES, node_versions(allowed))):
        return why
    if allowed and not capable:
        subject = f"node {only_name} cannot" if only_name else "no node can"
        if any(layout.features <= set(each.status.declared_features) for each in allowed):
            return f"{subject} replicate volumes: that needs DRBD 8.4; see `orchestr8 doctor`"
        if layout.fs_type == BTRFS and any(DISK_FEATURE in each.status.declared_features for each in allowed):
            return (
                f"{subject} create btrfs volumes: use a StorageClass with the parameter `fsType: ext4`, or see "
                "`orchestr8 doctor` for how to get btrfs"
            )
        return (
            f"{subject} create {layout.fs_type} volumes: that needs loop devices and the file "
            "system's tools; see `orchestr8 doctor`"
        )
    is_elastic = grows(claim) and not is_replicated_class(storage_class)
    needed = {each.metadata.name: needed_bytes(layout, each, is_elastic=is_elastic) for each in capable}
    fitting = [each for each in capable if free_bytes(volumes, each) >= needed[each.metadata.name]]
    if not fitting:
        subject = f"node {only_name} does not have" if only_name else "no node has"
        size = quantity.format_bytes(min(needed.values(), default=layout.reserved_bytes))
        return f"{subject} {size} free for volumes: see `orchestr8 volume list`"
    return max(fitting, key=lambda each: (free_bytes(volumes, each), each.metadata.name))


def provision_local_volume(
    claim: PersistentVolumeClaim, storage_class: StorageClass, node: Node, directory: HostDirectory | None = None
) -> PersistentVolume:
    """Return a local volume for the claim. ``node`` creates it when the first pod starts."""
    fs_type = rules.requested_layout(claim, storage_class).fs_type
    name = f"pvc-{claim.metadata.uid}"
    if rules.is_host_class(storage_class) and directory is None:  # a copy must never get its original's directory
        annotations = {storage.PROVISIONED_BY: storage.PROVISIONER}
    else:
        annotations = {storage.PROVISIONED_BY: storage_class.provisioner}
    volume = PersistentVolume(
        metadata=ObjectMeta(
            name=name,
            annotations=annotations | ({CONFINED_TO: directory.prefix} if directory and directory.prefix else {}),
            finalizers=(storage.NODE_FINALIZER,),
        ),
        spec=PersistentVolumeSpec(
            access_modes=claim.spec.access_modes,
            capacity={"storage": allocated_size(claim)},
            local=LocalVolumeSource(fs_type=fs_type or None, path=directory.path if directory else ""),
            mount_options=storage_class.mount_options,
            persistent_volume_reclaim_policy=storage_class.reclaim_policy or "Delete",
            storage_class_name=storage_class.metadata.name,
        ),
    )
    is_elastic = grows(claim) and not is_replicated_class(storage_class)
    if is_elastic and is_thin(layout_of(volume), node.status.declared_features):
        volume = with_size_limit(volume, rules.capacity_bytes(volume))  # size_limits.py raises it
    return apply_defaults(placed_on(volume, node))


def placed_on(volume: PersistentVolume, node: Node) -> PersistentVolume:
    """Return a local volume with the node affinity and the path that it has on ``node``."""
    on_node = NodeSelectorRequirement(key=HOSTNAME_LABEL, operator="In", values=(rules.hostname_of(node),))
    selector = NodeSelector(node_selector_terms=(NodeSelectorTerm(match_expressions=(on_node,)),))
    path = f"{node.metadata.annotations[storage.VOLUMES_PATH]}/{volume.metadata.name}/data"
    directory = host_directory_of(volume)
    local = change(volume.spec.local or LocalVolumeSource(), path=directory.path if directory else path)
    return change(volume, spec=change(volume.spec, local=local, node_affinity=VolumeNodeAffinity(required=selector)))


def provision_nfs_volume(
    claim: PersistentVolumeClaim, storage_class: StorageClass, export: NfsExport, name: str = ""
) -> PersistentVolume:
    """Return a volume on the export. The claim is bound to it once its directory exists (nas.py)."""
    name = name or f"pvc-{claim.metadata.uid}"
    terms = tuple(
        NodeSelectorTerm(
            match_expressions=tuple(
                NodeSelectorRequirement(key=each.key, operator="In", values=each.values)
                for each in term.match_label_expressions
            )
        )
        for term in storage_class.allowed_topologies
    )
    volume = PersistentVolume(
        metadata=ObjectMeta(
            name=name, annotations={storage.PROVISIONED_BY: NFS_PROVISIONER}, finalizers=(NFS_FINALIZER,)
        ),
        spec=PersistentVolumeSpec(
            access_modes=claim.spec.access_modes,
            capacity={"storage": storage_of(claim)},
            claim_ref=rules.claim_reference(claim),
            nfs=export.source_of(name),
            mount_options=(*export.options, OWN_CACHE),
            node_affinity=VolumeNodeAffinity(required=NodeSelector(node_selector_terms=terms)) if terms else None,
            persistent_volume_reclaim_policy=storage_class.reclaim_policy or "Delete",
            storage_class_name=storage_class.metadata.name,
        ),
    )
    return apply_defaults(volume)
