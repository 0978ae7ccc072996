"""PersistentVolumeClaim: a request for storage that outlives the pods that use it.

Source: the Kubernetes API reference, "PersistentVolumeClaim".
"""

from __future__ import annotations

from typing import Annotated, Any, ClassVar

from orchestr8.api.fields import ApiStruct, Quantity, Time, about, always, empty
from orchestr8.api.meta import LabelSelector, Object, ObjectMeta

PROTECTION = "kubernetes.io/pvc-protection"  # finalizer that keeps a claim while a pod uses it
# Annotation from `compose down -v`. It has the claim's UID, so that it says nothing about a reverted claim.
DISCARDED_BY_DOWN = "compose.orchestr8.io/discarded"


class TypedLocalObjectReference(ApiStruct, frozen=True, kw_only=True):
    """A TypedLocalObjectReference points to an object of any kind in the same namespace."""

    ATOMIC: ClassVar[bool] = True

    api_group: Annotated[str | None, about("API group of the object.", zero_matters=True)] = None
    kind: Annotated[str, about("Kind of the object.")] = always("")
    name: Annotated[str, about("Name of the object.")] = always("")


class TypedObjectReference(ApiStruct, frozen=True, kw_only=True):
    """A TypedObjectReference points to an object of any kind."""

    api_group: Annotated[str | None, about("API group of the object.", zero_matters=True)] = None
    kind: Annotated[str, about("Kind of the object.")] = always("")
    name: Annotated[str, about("Name of the object.")] = always("")
    namespace: Annotated[str | None, about("Namespace of the object. Defaults to the claim's.")] = None


class VolumeResourceRequirements(ApiStruct, frozen=True, kw_only=True):
    """VolumeResourceRequirements specifies how much storage a claim requests."""

    limits: Annotated[dict[str, Quantity], about("Maximum size of the volume.")] = {}
    requests: Annotated[dict[str, Quantity], about("Minimum size of the volume, such as storage: 10Gi.")] = {}


class PersistentVolumeClaimSpec(ApiStruct, frozen=True, kw_only=True):
    """PersistentVolumeClaimSpec describes the storage that a claim requests."""

    access_modes: Annotated[
        tuple[str, ...],
        about(
            "Required access modes: ReadWriteOnce (one node), ReadOnlyMany, ReadWriteMany or ReadWriteOncePod.",
            list_type="atomic",
        ),
    ] = ()
    data_source: Annotated[
        TypedLocalObjectReference | None, about("A VolumeSnapshot or claim to copy the initial data from.")
    ] = None
    data_source_ref: Annotated[
        TypedObjectReference | None, about("A VolumeSnapshot or claim to copy the initial data from.")
    ] = None
    resources: Annotated[VolumeResourceRequirements | None, about("Requested size.")] = None
    selector: Annotated[LabelSelector | None, about("Labels that an existing volume must have.")] = None
    storage_class_name: Annotated[
        str | None,
        about('StorageClass of the volume. Unset selects the default class, and "" means no class.', zero_matters=True),
    ] = None
    volume_attributes_class_name: Annotated[
        str | None, about("Name of a VolumeAttributesClass of the CSI driver.", zero_matters=True)
    ] = None
    volume_mode: Annotated[str | None, about("Filesystem, or Block for a raw device.", zero_matters=True)] = None
    volume_name: Annotated[str | None, about("Name of the volume that the claim is bound to.")] = None


class PersistentVolumeClaimCondition(ApiStruct, frozen=True, kw_only=True):
    """PersistentVolumeClaimCondition describes one aspect of the state of a claim."""

    type: Annotated[str, about("Type of the condition.")] = always("")
    status: Annotated[str, about("True, False or Unknown.")] = always("")
    last_probe_time: Annotated[Time | None, about("Time of the last check.")] = None
    last_transition_time: Annotated[Time | None, about("Time of the last status change.")] = None
    message: Annotated[str | None, about("Human-readable explanation.")] = None
    reason: Annotated[str | None, about("Machine-readable, one-word reason.")] = None


class ModifyVolumeStatus(ApiStruct, frozen=True, kw_only=True):
    """ModifyVolumeStatus reports the progress of a change to the volume's attributes."""

    status: Annotated[str, about("Pending, InProgress or Infeasible.")] = always("")
    target_volume_attributes_class_name: Annotated[
        str | None, about("Name of the requested VolumeAttributesClass.")
    ] = None


class PersistentVolumeClaimStatus(ApiStruct, frozen=True, kw_only=True):
    """PersistentVolumeClaimStatus describes the storage that is bound to a claim."""

    access_modes: Annotated[tuple[str, ...], about("Access modes of the volume.", list_type="atomic")] = ()
    allocated_resource_statuses: Annotated[dict[str, str], about("Progress of a resize.")] = {}
    allocated_resources: Annotated[dict[str, Quantity], about("Target size of a resize.")] = {}
    capacity: Annotated[dict[str, Quantity], about("Actual size of the volume.")] = {}
    conditions: Annotated[
        tuple[PersistentVolumeClaimCondition, ...], about("Current conditions, one per type.", merge_key="type")
    ] = ()
    current_volume_attributes_class_name: Annotated[
        str | None, about("VolumeAttributesClass currently applied to the volume.", zero_matters=True)
    ] = None
    health_status: Annotated[dict[str, Any] | None, about("Health of the volume, as its driver reports it.")] = None
    modify_volume_status: Annotated[ModifyVolumeStatus | None, about("Progress of a change of attributes.")] = None
    phase: Annotated[str | None, about("Pending, Bound or Lost.")] = None


class PersistentVolumeClaim(Object, frozen=True, kw_only=True):
    """A PersistentVolumeClaim requests storage. Its volume keeps the data when pods are deleted or replaced."""

    api_version: str = always("v1")
    kind: str = always("PersistentVolumeClaim")
    metadata: Annotated[ObjectMeta, about("Name, labels, owners and other object metadata.")] = empty(ObjectMeta)
    spec: Annotated[PersistentVolumeClaimSpec, about("Desired state.")] = empty(PersistentVolumeClaimSpec)
    status: Annotated[PersistentVolumeClaimStatus, about("Observed state. Set by the system, not by users.")] = empty(
        PersistentVolumeClaimStatus
    )


class PersistentVolumeClaimTemplate(ApiStruct, frozen=True, kw_only=True):
    """PersistentVolumeClaimTemplate describes the claim that is created for one pod."""

    metadata: Annotated[ObjectMeta | None, about("Labels and annotations of the claim.")] = None
    spec: Annotated[PersistentVolumeClaimSpec, about("Desired state.")] = empty(PersistentVolumeClaimSpec)


def storage_of(claim: PersistentVolumeClaim) -> str:
    """Return the requested size as written, or ``0`` if the claim specifies none."""
    resources = claim.spec.resources
    return resources.requests.get("storage", "0") if resources is not None else "0"
