"""StorageClass, which describes how storage is provisioned, and PersistentVolume.

Source: the Kubernetes API reference, "StorageClass" and "PersistentVolume".
"""

from __future__ import annotations

from shlex import quote
from typing import Annotated, Any, ClassVar

from orchestr8.api.fields import ApiStruct, Quantity, Time, about, always, empty
from orchestr8.api.meta import Object, ObjectMeta, ObjectReference, with_metadata
from orchestr8.api.pods.placement import NodeSelector
from orchestr8.api.pods.volumes import HostPathVolumeSource, NFSVolumeSource
from orchestr8.api.storage.claim import PersistentVolumeClaim
from orchestr8.api.well_known import HOSTNAME_LABEL

PROVISIONER = "orchestr8.io/local"  # a directory on a node's disk, created and removed by that node
DISK_PROVISIONER = "orchestr8.io/disk"  # likewise, but a file system of its own with a size limit
HOST_PROVISIONER = "orchestr8.io/host-directory"  # a directory that a user chose, which is never removed
LOCAL_PROVISIONERS = (PROVISIONER, DISK_PROVISIONER, HOST_PROVISIONER)
LOCAL_CLASS, DISK_CLASS = "local", "disk"
DEFAULT_CLASS = "storageclass.kubernetes.io/is-default-class"  # annotation
PROVISIONED_BY = "pv.kubernetes.io/provisioned-by"  # annotation of a volume provisioned for a claim
PROTECTION = "kubernetes.io/pv-protection"  # finalizer that keeps a volume while a claim is bound to it
SELECTED_NODE = "volume.kubernetes.io/selected-node"  # claim annotation: the node of its first pod
VOLUMES_PATH = "orchestr8.io/volumes-path"  # node annotation: the directory that holds its volumes
NODE_FINALIZER = "orchestr8.io/folder"  # keeps a volume until its node has removed the directory
# annotation of a local volume: its directory exists and must never be re-created
DIRECTORY_CREATED = "orchestr8.io/made"
BUSY = "orchestr8.io/busy"  # annotation of a volume that is being moved or restored: the deadline and the reason
# Annotation of a moved or restored volume: the nodes, separated by commas, that still have to trash their old copy.
STALE_ON = "orchestr8.io/stale-on"
# Volume annotation, "NODE=REASON,...": the reason for the trash entry of a node's old copy, unless the data was moved.
OLD_COPIES = "orchestr8.io/old-copies"
DISCARDED = "discarded"  # the reason for a second copy that is no longer needed
NAMESPACE_UID = "orchestr8.io/namespace-uid"  # annotation of a managed volume: the namespace that owns its data
RESTORE_POINT_DELETED = "RestorePointDeleted"  # event reason: a full volume has lost a recent automatic snapshot
RESTORE_REPLACES = "orchestr8.io/restore-replaces"  # annotation: a pending restore also replaces existing data
AWAITS_RESTORE = "orchestr8.io/awaits-restore"  # claim annotation: a backup or trash entry; pods wait for any restore
RESTORE_PENDING = "orchestr8.io/restore-pending"  # annotation: restore the newest backup unless the data still exists
NO_BACKUP = "no-backup"  # its value once the leader has found neither the data nor a backup


class TopologySelectorLabelRequirement(ApiStruct, frozen=True, kw_only=True):
    """A TopologySelectorLabelRequirement requires a node label to have one of the given values."""

    key: Annotated[str, about("Key of the node label.")] = always("")
    values: Annotated[tuple[str, ...], about("Allowed values of the label.")] = always(())


class TopologySelectorTerm(ApiStruct, frozen=True, kw_only=True):
    """A TopologySelectorTerm matches nodes that meet all its conditions on labels."""

    ATOMIC: ClassVar[bool] = True

    match_label_expressions: Annotated[
        tuple[TopologySelectorLabelRequirement, ...], about("Requirements, all of which must be met.")
    ] = ()


class StorageClass(Object, frozen=True, kw_only=True):
    """A StorageClass describes a way to provision storage. Claims refer to it by name."""

    api_version: str = always("storage.k8s.io/v1")
    kind: str = always("StorageClass")
    metadata: Annotated[ObjectMeta, about("Name, labels, owners and other object metadata.")] = empty(ObjectMeta)
    allow_volume_expansion: Annotated[bool | None, about("Whether claims may be resized later.", zero_matters=True)] = (
        None
    )
    allowed_topologies: Annotated[
        tuple[TopologySelectorTerm, ...], about("Nodes on which volumes may be created. Defaults to all nodes.")
    ] = ()
    mount_options: Annotated[tuple[str, ...], about("Mount options, copied into each volume.")] = ()
    parameters: Annotated[dict[str, str], about("Parameters for the provisioner.")] = {}
    provisioner: Annotated[str, about("Provisioner that creates the volumes, such as orchestr8.io/local.")] = always("")
    reclaim_policy: Annotated[
        str | None, about("What happens to a volume when its claim is deleted: Delete or Retain.", zero_matters=True)
    ] = None
    volume_binding_mode: Annotated[
        str | None,
        about(
            "When to create a volume: Immediate, or WaitForFirstConsumer to use the first pod's node.",
            zero_matters=True,
        ),
    ] = None


class LocalVolumeSource(ApiStruct, frozen=True, kw_only=True):
    """A LocalVolumeSource is a directory on the disk of one node."""

    fs_type: Annotated[
        str | None, about("File system type of a device. Ignored for a directory.", zero_matters=True)
    ] = None
    path: Annotated[str, about("Path on the node.")] = always("")


class VolumeNodeAffinity(ApiStruct, frozen=True, kw_only=True):
    """VolumeNodeAffinity describes the nodes that can access a volume."""

    required: Annotated[NodeSelector | None, about("Requirements that the node must meet.")] = None


class PersistentVolumeSpec(ApiStruct, frozen=True, kw_only=True):
    """PersistentVolumeSpec describes where the storage is and how it may be used."""

    access_modes: Annotated[tuple[str, ...], about("Access modes that the volume supports.", list_type="atomic")] = ()
    aws_elastic_block_store: Annotated[dict[str, Any] | None, about("A legacy volume type. Not supported.")] = None
    azure_disk: Annotated[dict[str, Any] | None, about("A legacy volume type. Not supported.")] = None
    azure_file: Annotated[dict[str, Any] | None, about("A legacy volume type. Not supported.")] = None
    capacity: Annotated[dict[str, Quantity], about("Size of the volume, such as storage: 10Gi.")] = {}
    cephfs: Annotated[dict[str, Any] | None, about("A legacy volume type. Not supported.")] = None
    cinder: Annotated[dict[str, Any] | None, about("A legacy volume type. Not supported.")] = None
    claim_ref: Annotated[ObjectReference | None, about("Claim that the volume is bound to.", atomic=False)] = None
    csi: Annotated[dict[str, Any] | None, about("Storage from a CSI driver.")] = None
    fc: Annotated[dict[str, Any] | None, about("A Fibre Channel disk. Not supported.")] = None
    flex_volume: Annotated[dict[str, Any] | None, about("A legacy volume type. Not supported.")] = None
    flocker: Annotated[dict[str, Any] | None, about("A legacy volume type. Not supported.")] = None
    gce_persistent_disk: Annotated[dict[str, Any] | None, about("A legacy volume type. Not supported.")] = None
    glusterfs: Annotated[dict[str, Any] | None, about("A legacy volume type. Not supported.")] = None
    host_path: Annotated[HostPathVolumeSource | None, about("A path on whichever node the pod runs on.")] = None
    iscsi: Annotated[dict[str, Any] | None, about("An iSCSI disk. Not supported.")] = None
    local: Annotated[LocalVolumeSource | None, about("A directory on one node.")] = None
    mount_options: Annotated[tuple[str, ...], about("Mount options.")] = ()
    nfs: Annotated[NFSVolumeSource | None, about("An NFS share.")] = None
    node_affinity: Annotated[
        VolumeNodeAffinity | None, about("Nodes that can access the volume. Defaults to all nodes.")
    ] = None
    persistent_volume_reclaim_policy: Annotated[
        str | None, about("What happens to the volume when its claim is deleted: Retain, Delete or Recycle.")
    ] = None
    photon_persistent_disk: Annotated[dict[str, Any] | None, about("A legacy volume type. Not supported.")] = None
    portworx_volume: Annotated[dict[str, Any] | None, about("A legacy volume type. Not supported.")] = None
    quobyte: Annotated[dict[str, Any] | None, about("A legacy volume type. Not supported.")] = None
    rbd: Annotated[dict[str, Any] | None, about("A legacy volume type. Not supported.")] = None
    scale_io: Annotated[dict[str, Any] | None, about("A legacy volume type. Not supported.")] = None
    storage_class_name: Annotated[str | None, about("StorageClass that the volume belongs to.")] = None
    storageos: Annotated[dict[str, Any] | None, about("A legacy volume type. Not supported.")] = None
    volume_attributes_class_name: Annotated[
        str | None, about("Name of a VolumeAttributesClass of the CSI driver.", zero_matters=True)
    ] = None
    volume_mode: Annotated[str | None, about("Filesystem, or Block for a raw device.", zero_matters=True)] = None
    vsphere_volume: Annotated[dict[str, Any] | None, about("A legacy volume type. Not supported.")] = None


class PersistentVolumeStatus(ApiStruct, frozen=True, kw_only=True):
    """PersistentVolumeStatus describes whether a volume is available, bound, released or failed."""

    last_phase_transition_time: Annotated[Time | None, about("Time of the last phase change.")] = None
    message: Annotated[str | None, about("Human-readable explanation.")] = None
    phase: Annotated[str | None, about("Pending, Available, Bound, Released or Failed.")] = None
    reason: Annotated[str | None, about("Machine-readable, one-word reason.")] = None


class PersistentVolume(Object, frozen=True, kw_only=True):
    """A PersistentVolume is a unit of storage in the cluster, which a claim can bind to."""

    api_version: str = always("v1")
    kind: str = always("PersistentVolume")
    metadata: Annotated[ObjectMeta, about("Name, labels, owners and other object metadata.")] = empty(ObjectMeta)
    spec: Annotated[PersistentVolumeSpec, about("Desired state.")] = empty(PersistentVolumeSpec)
    status: Annotated[PersistentVolumeStatus, about("Observed state. Set by the system, not by users.")] = empty(
        PersistentVolumeStatus
    )


def is_locally_provisioned(volume: PersistentVolume) -> bool:
    """Return whether one of our provisioners manages the volume, whose files are on the disk of one node."""
    return volume.metadata.annotations.get(PROVISIONED_BY) in LOCAL_PROVISIONERS


def stale_nodes(volume: PersistentVolume) -> frozenset[str]:
    """Return the names of the nodes that may still have an outdated copy of the volume."""
    return frozenset(volume.metadata.annotations.get(STALE_ON, "").split(",")) - {""}


def old_copy_reasons(volume: PersistentVolume) -> dict[str, str]:
    pairs = (each.partition("=") for each in volume.metadata.annotations.get(OLD_COPIES, "").split(","))
    return {node: reason for node, _, reason in pairs if reason}


def with_stale_nodes(volume: PersistentVolume, nodes: frozenset[str], reason: str = DISCARDED) -> PersistentVolume:
    """Return the volume with these stale nodes. ``reason`` applies to the new ones, and is "" for a move.

    A reason stays after the node has trashed its copy, so that the status can report the entry.
    """
    reasons = old_copy_reasons(volume) | dict.fromkeys(nodes - stale_nodes(volume), reason)
    values = {
        STALE_ON: ",".join(sorted(nodes)),
        OLD_COPIES: ",".join(f"{node}={each}" for node, each in sorted(reasons.items()) if each),
    }
    annotations = {key: value for key, value in volume.metadata.annotations.items() if key not in values}
    return with_metadata(volume, annotations=annotations | {key: value for key, value in values.items() if value})


def node_of(volume: PersistentVolume) -> str:
    """Return the single node that the volume's hostname label binds it to, or ""."""
    required = volume.spec.node_affinity.required if volume.spec.node_affinity is not None else None
    terms = required.node_selector_terms if required is not None else ()
    if len(terms) != 1:
        return ""
    for requirement in terms[0].match_expressions:
        if requirement.key == HOSTNAME_LABEL and requirement.operator == "In" and len(requirement.values) == 1:
            return requirement.values[0]
    return ""


OLD_CLASS = "volume.beta.kubernetes.io/storage-class"  # annotation that predates storageClassName


def class_of(obj: PersistentVolumeClaim | PersistentVolume) -> str | None:
    """Return the object's StorageClass, or None if it has none. As in Kubernetes, the annotation wins."""
    return obj.metadata.annotations.get(OLD_CLASS, obj.spec.storage_class_name)


def claim_arguments(volume: PersistentVolume) -> str:
    """Return the command-line arguments that select the volume's claim."""
    claim = volume.spec.claim_ref
    return f"{quote(str(claim.name))} -n {claim.namespace}" if claim else "CLAIM"
