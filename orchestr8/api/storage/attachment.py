"""Requests to CSI drivers: VolumeAttachment and VolumeAttributesClass.

They are stored and served for the drivers' own controllers. Source: the Kubernetes API reference, storage.k8s.io/v1.
"""

from __future__ import annotations

import datetime as dt
from typing import Annotated

from orchestr8.api.fields import ApiStruct, Int32, Time, about, always, empty
from orchestr8.api.machinery.columns import AGE, NAME, Cell, Column, age
from orchestr8.api.machinery.kind import STATUS, Kind
from orchestr8.api.meta import Object, ObjectMeta, with_finalizer
from orchestr8.api.storage.volume import PersistentVolumeSpec
from orchestr8.api.validation import syntax
from orchestr8.api.validation.common import check_count, check_length, check_text, check_unchanged, driver_name
from orchestr8.api.validation.field_errors import FieldErrors

ATTRIBUTES_PROTECTION = "kubernetes.io/vac-protection"  # finalizer that keeps a class while it is in use
_MESSAGE_BYTES = 1_024
_MAX_PARAMETERS = 512


class VolumeAttachmentSource(ApiStruct, frozen=True, kw_only=True):
    """A VolumeAttachmentSource identifies the volume to attach. Exactly one field is set."""

    inline_volume_spec: Annotated[
        PersistentVolumeSpec | None, about("Inline spec of a volume that has no PersistentVolume.")
    ] = None
    persistent_volume_name: Annotated[str | None, about("Name of a PersistentVolume.")] = None


class VolumeAttachmentSpec(ApiStruct, frozen=True, kw_only=True):
    """VolumeAttachmentSpec specifies the volume to attach, the node and the driver."""

    attacher: Annotated[str, about("Name of the driver.")] = always("")
    node_name: Annotated[str, about("Name of the node.")] = always("")
    source: Annotated[VolumeAttachmentSource, about("Volume to attach.")] = empty(VolumeAttachmentSource)


class VolumeError(ApiStruct, frozen=True, kw_only=True):
    """A VolumeError describes why a driver failed."""

    error_code: Annotated[Int32 | None, about("gRPC status code of the error.", zero_matters=True)] = None
    message: Annotated[str | None, about("Human-readable explanation.")] = None
    time: Annotated[Time | None, about("Time of the error.")] = None


class VolumeAttachmentStatus(ApiStruct, frozen=True, kw_only=True):
    """VolumeAttachmentStatus reports the driver's progress."""

    attach_error: Annotated[VolumeError | None, about("Most recent attach error.")] = None
    attached: Annotated[bool, about("Whether the volume is attached.")] = always(False)
    attachment_metadata: Annotated[dict[str, str], about("Data that the driver needs to mount the volume later.")] = {}
    detach_error: Annotated[VolumeError | None, about("Most recent detach error.")] = None


class VolumeAttachment(Object, frozen=True, kw_only=True):
    """A VolumeAttachment requests that a driver attach a volume to a node."""

    api_version: str = always("storage.k8s.io/v1")
    kind: str = always("VolumeAttachment")
    metadata: Annotated[ObjectMeta, about("Name, labels, owners and other object metadata.")] = empty(ObjectMeta)
    spec: Annotated[VolumeAttachmentSpec, about("Desired state.")] = empty(VolumeAttachmentSpec)
    status: Annotated[VolumeAttachmentStatus, about("Observed state. Set by the system, not by users.")] = empty(
        VolumeAttachmentStatus
    )


class VolumeAttributesClass(Object, frozen=True, kw_only=True):
    """A VolumeAttributesClass is a named set of attributes that a driver can change on existing volumes."""

    api_version: str = always("storage.k8s.io/v1")
    kind: str = always("VolumeAttributesClass")
    metadata: Annotated[ObjectMeta, about("Name, labels, owners and other object metadata.")] = empty(ObjectMeta)
    driver_name: Annotated[str, about("Name of the driver.")] = always("")
    parameters: Annotated[dict[str, str], about("Driver-specific attributes.")] = {}


def check_attachment(errors: FieldErrors, attachment: VolumeAttachment) -> None:
    spec, status = attachment.spec, attachment.status
    check_text(errors, "spec.attacher", spec.attacher, driver_name)
    check_text(errors, "spec.nodeName", spec.node_name, syntax.subdomain)
    name, inline = spec.source.persistent_volume_name, spec.source.inline_volume_spec
    if name is None and inline is None:
        errors.required("spec.source", "must specify exactly one of inlineVolumeSpec and persistentVolumeName")
    elif name is not None and inline is not None:
        errors.forbidden("spec.source", "must specify exactly one of inlineVolumeSpec and persistentVolumeName")
    elif inline is not None and inline.csi is None:
        errors.required("spec.source.inlineVolumeSpec.csi", "an inline volume must be a CSI volume")
    check_text(errors, "spec.source.persistentVolumeName", name, syntax.subdomain, optional=True)
    for path, failure in (("status.attachError", status.attach_error), ("status.detachError", status.detach_error)):
        if failure is not None:
            check_length(errors, f"{path}.message", failure.message, _MESSAGE_BYTES)
            errors.at_least(f"{path}.errorCode", failure.error_code, 0)


def check_attachment_update(errors: FieldErrors, old: VolumeAttachment, new: VolumeAttachment) -> None:
    check_unchanged(errors, {"spec": (old.spec, new.spec)})


def default_attributes(attributes: VolumeAttributesClass) -> VolumeAttributesClass:
    return with_finalizer(attributes, ATTRIBUTES_PROTECTION)


def check_attributes(errors: FieldErrors, attributes: VolumeAttributesClass) -> None:
    check_text(errors, "driverName", attributes.driver_name, syntax.qualified_name)
    check_count(errors, "parameters", attributes.parameters, _MAX_PARAMETERS)
    if not attributes.parameters:
        errors.required("parameters", "must contain at least one key/value pair")
    elif "" in attributes.parameters:
        errors.invalid("parameters", "", "a key must not be empty")


def check_attributes_update(errors: FieldErrors, old: VolumeAttributesClass, new: VolumeAttributesClass) -> None:
    if old.driver_name != new.driver_name:
        errors.forbidden("driverName", "updates to driverName are forbidden.")
    if old.parameters != new.parameters:
        errors.forbidden("parameters", "updates to parameters are forbidden.")


def _attachment_row(attachment: VolumeAttachment, now: dt.datetime) -> list[Cell]:
    spec = attachment.spec
    return [
        attachment.metadata.name,
        spec.attacher,
        spec.source.persistent_volume_name or "",
        spec.node_name,
        attachment.status.attached,
        age(attachment.metadata.creation_timestamp, now),
    ]


def _attributes_row(attributes: VolumeAttributesClass, now: dt.datetime) -> list[Cell]:
    return [attributes.metadata.name, attributes.driver_name, age(attributes.metadata.creation_timestamp, now)]


KINDS: tuple[Kind, ...] = (
    Kind(
        cls=VolumeAttachment,
        level=2,
        namespaced=False,
        subresources=(STATUS,),
        validate=check_attachment,
        validate_update=check_attachment_update,
        columns=(
            NAME,
            Column("Attacher", "Name of the driver.", format="name"),
            Column("PV", "Name of the volume."),
            Column("Node", "Name of the node."),
            Column("Attached", "Whether the volume is attached.", "boolean"),
            AGE,
        ),
        row=_attachment_row,
    ),
    Kind(
        cls=VolumeAttributesClass,
        level=2,
        short_names=("vac",),
        namespaced=False,
        defaults=default_attributes,
        validate=check_attributes,
        validate_update=check_attributes_update,
        columns=(NAME, Column("DriverName", "Name of the driver."), AGE),
        row=_attributes_row,
    ),
)
