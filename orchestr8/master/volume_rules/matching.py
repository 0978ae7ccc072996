"""Match claims, volumes and nodes, for the volume controllers, the scheduler and the API. Pure.

A volume from a built-in provisioner is a directory or a file system on a node. space.py accounts for its disk space.

Sources: Kubernetes, "Persistent Volumes", "Storage Classes".
"""

from __future__ import annotations

from collections.abc import Iterable

from orchestr8.api.cluster.node import Node
from orchestr8.api.fields import change
from orchestr8.api.machinery import quantity, selectors
from orchestr8.api.meta import ObjectReference
from orchestr8.api.pods.matching import NodeLabels, term_matches
from orchestr8.api.pods.pod import NodeSelectorTerm
from orchestr8.api.storage import volume as storage
from orchestr8.api.storage.claim import PersistentVolumeClaim, storage_of
from orchestr8.api.storage.host_directory import HOST_DIRECTORY, HostDirectory
from orchestr8.api.storage.layout import BTRFS, VolumeLayout, layout_of
from orchestr8.api.storage.replication import REPLICATION_FEATURE, is_replicated_class, read_replication
from orchestr8.api.storage.volume import PersistentVolume, StorageClass, class_of
from orchestr8.api.well_known import HOSTNAME_LABEL

NO_PROVISIONER = "kubernetes.io/no-provisioner"
GROW_TO = "orchestr8.io/grow-to"  # annotation of a disk volume: the size to which its node must still grow it


def default_class(classes: Iterable[StorageClass]) -> StorageClass | None:
    """Return the newest class that is marked as the default. Ties go to the first name alphabetically."""
    marked = [each for each in classes if each.metadata.annotations.get(storage.DEFAULT_CLASS) == "true"]
    return max(marked, key=_newest) if marked else None


def awaits_class(claim: PersistentVolumeClaim, default: StorageClass | None) -> bool:
    """Return whether the claim gets its class only once its node is known, which shows whether it can be `disk`.

    Until then it counts as a claim of the default class. A default class that an administrator chose applies at once.
    """
    spec = claim.spec
    if class_of(claim) is not None or default is None:
        return False
    is_built_in = (default.metadata.name, default.provisioner) == (storage.LOCAL_CLASS, storage.PROVISIONER)
    return is_built_in and waits_for_pod(default) and not (spec.volume_name or spec.selector)


def with_class(claim: PersistentVolumeClaim, name: str) -> PersistentVolumeClaim:
    return change(claim, spec=change(claim.spec, storage_class_name=name))


def requested_bytes(claim: PersistentVolumeClaim) -> int:
    return _bytes(storage_of(claim))


def capacity_bytes(volume: PersistentVolume) -> int:
    return _bytes(volume.spec.capacity.get("storage", "0"))


def requested_layout(claim: PersistentVolumeClaim, storage_class: StorageClass | None) -> VolumeLayout:
    """Return how a node would store a new volume of the class for the claim."""
    if is_host_class(storage_class):
        directory = HostDirectory(path=claim.metadata.annotations.get(HOST_DIRECTORY, ""))
        return VolumeLayout(size_bytes=requested_bytes(claim), host_directory=directory)
    if storage_class is None or storage_class.provisioner != storage.DISK_PROVISIONER:
        return VolumeLayout(size_bytes=requested_bytes(claim))
    return VolumeLayout(fs_type=storage_class.parameters.get("fsType", BTRFS), size_bytes=requested_bytes(claim))


def required_features(claim: PersistentVolumeClaim, storage_class: StorageClass | None) -> frozenset[str]:
    """Return the features that a node needs to create a volume of the class for the claim."""
    features = requested_layout(claim, storage_class).features
    return features | {REPLICATION_FEATURE} if is_replicated_class(storage_class) else features


def target_layout(volume: PersistentVolume) -> VolumeLayout:
    """Return the layout that the volume will have after any pending growth."""
    layout = layout_of(volume)
    size_bytes = max(layout.size_bytes, _bytes(volume.metadata.annotations.get(GROW_TO, "0")))
    return VolumeLayout(fs_type=layout.fs_type, size_bytes=size_bytes)


def has_data_source(claim: PersistentVolumeClaim) -> bool:
    return claim.spec.data_source is not None or claim.spec.data_source_ref is not None


def claim_reference(claim: PersistentVolumeClaim) -> ObjectReference:
    """Return the claimRef that binds a volume to the claim."""
    meta = claim.metadata
    return ObjectReference(
        api_version=claim.api_version, kind=claim.kind, namespace=meta.namespace, name=meta.name, uid=meta.uid
    )


def is_reserved_for(volume: PersistentVolume, claim: PersistentVolumeClaim) -> bool:
    """Return whether the volume is reserved for this claim. A claimRef without a uid matches by name."""
    reference = volume.spec.claim_ref
    if reference is None:
        return False
    meta = claim.metadata
    named = (reference.namespace, reference.name) == (meta.namespace, meta.name)
    return named and reference.uid in (None, "", meta.uid)


def satisfies(volume: PersistentVolume, claim: PersistentVolumeClaim) -> bool:
    """Return whether the volume is free and meets the claim's requirements."""
    spec, requested = volume.spec, claim.spec
    return (
        volume.metadata.deletion_timestamp is None
        and spec.claim_ref is None
        and (class_of(volume) or "") == (class_of(claim) or "")
        and (spec.volume_mode or "Filesystem") == (requested.volume_mode or "Filesystem")
        and (spec.volume_attributes_class_name or "") == (requested.volume_attributes_class_name or "")
        and set(requested.access_modes) <= set(spec.access_modes)
        and capacity_bytes(volume) >= requested_bytes(claim)
        and (requested.selector is None or selectors.from_object(requested.selector).matches(volume.metadata.labels))
    )


def smallest_match(
    volumes: Iterable[PersistentVolume], claim: PersistentVolumeClaim, node: Node | None = None
) -> PersistentVolume | None:
    """Return the smallest free volume that satisfies the claim and, if ``node`` is given, is reachable from it."""
    fitting = [each for each in volumes if satisfies(each, claim) and (node is None or is_reachable_from(each, node))]
    return min(fitting, key=lambda volume: (capacity_bytes(volume), volume.metadata.name), default=None)


def node_terms(volume: PersistentVolume) -> tuple[NodeSelectorTerm, ...] | None:
    """Return the volume's node selector terms (any one must match), or None if every node can reach it."""
    affinity = volume.spec.node_affinity
    return affinity.required.node_selector_terms if affinity is not None and affinity.required is not None else None


def is_reachable_from(volume: PersistentVolume, node: Node) -> bool:
    required = node_terms(volume)
    return required is None or any(term_matches(term, NodeLabels.of(node)) for term in required)


def current_copies(volume: PersistentVolume) -> tuple[str, ...]:
    """Return the nodes to which a replicated volume can follow a pod, starting with its primary.

    Return none if the volume's node affinity applies instead.
    """
    record = read_replication(volume)
    if record is None or record.stage != "Active" or record.verification:
        return ()
    return tuple(sorted(record.current, key=lambda node: node != record.primary))


def node_holding(volume: PersistentVolume, nodes: Iterable[Node]) -> Node | None:
    """Return the node that holds the volume's directory.

    Return None if that node no longer exists or the volume is not tied to a single node.
    """
    hostname = storage.node_of(volume)
    if not hostname:
        return None
    return next((node for node in nodes if hostname_of(node) == hostname), None)


def hostname_of(node: Node) -> str:
    return node.metadata.labels.get(HOSTNAME_LABEL, node.metadata.name)


def disk_bytes(node: Node) -> int:
    """Return the disk space that the node can allocate to volumes; 0 if its worker has never registered."""
    if storage.VOLUMES_PATH not in node.metadata.annotations:
        return 0
    amounts = node.status.allocatable or node.status.capacity
    return _bytes(amounts.get("ephemeral-storage", "0"))


def allows_node(storage_class: StorageClass, node: Node) -> bool:
    """Return whether the class's allowedTopologies include the node."""
    if not storage_class.allowed_topologies:
        return True
    return any(
        all(node.metadata.labels.get(each.key) in each.values for each in term.match_label_expressions)
        for term in storage_class.allowed_topologies
    )


def selected_node(claim: PersistentVolumeClaim) -> str:
    return claim.metadata.annotations.get(storage.SELECTED_NODE, "")


def is_local(storage_class: StorageClass | None) -> bool:
    """Return whether a built-in provisioner creates the class's volumes on a node's own disk."""
    return storage_class is not None and storage_class.provisioner in storage.LOCAL_PROVISIONERS


def is_host_class(storage_class: StorageClass | None) -> bool:
    return storage_class is not None and storage_class.provisioner == storage.HOST_PROVISIONER


def has_external_provisioner(storage_class: StorageClass | None) -> bool:
    """Return whether an external provisioner creates the class's volumes."""
    return storage_class is not None and not is_local(storage_class) and storage_class.provisioner != NO_PROVISIONER


def waits_for_pod(storage_class: StorageClass | None) -> bool:
    return storage_class is not None and storage_class.volume_binding_mode == "WaitForFirstConsumer"


def _newest(storage_class: StorageClass) -> tuple[float, tuple[int, ...]]:
    reversed_name = tuple(-ord(character) for character in storage_class.metadata.name)
    return (storage_class.metadata.created_seconds, reversed_name)


def _bytes(text: str) -> int:
    try:
        return quantity.memory_bytes(text)
    except ValueError:
        return 0
