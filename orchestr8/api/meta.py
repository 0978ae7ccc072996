"""Types shared by all objects: metadata, owners, label selectors, conditions, references and Status.

Source: the Kubernetes API reference, "Common Definitions".
"""

from __future__ import annotations

from typing import Annotated, Any, ClassVar, TypeVar

import msgspec

from orchestr8.api.fields import ApiStruct, Int32, Int64, Time, about, always, empty


class OwnerReference(ApiStruct, frozen=True, kw_only=True):
    """An OwnerReference identifies an owner of an object. The object is deleted once all its owners are deleted."""

    ATOMIC: ClassVar[bool] = True

    name: Annotated[str, about("Name of the owner.")] = always("")
    api_version: Annotated[str, about("Group and version of the owner.")] = always("")
    block_owner_deletion: Annotated[
        bool | None,
        about("Whether foreground deletion of the owner waits until this object is deleted.", zero_matters=True),
    ] = None
    controller: Annotated[
        bool | None,
        about("Whether this owner is the object's controller. At most one owner can be.", zero_matters=True),
    ] = None
    kind: Annotated[str, about("Kind of the owner.")] = always("")
    uid: Annotated[str, about("UID of the owner.")] = always("")


class ManagedFieldsEntry(ApiStruct, frozen=True, kw_only=True):
    """A ManagedFieldsEntry lists the fields of an object that one manager set through one operation."""

    api_version: Annotated[str | None, about("API version that the field names refer to.")] = None
    fields_type: Annotated[str | None, about("Format of the field set. Always FieldsV1.")] = None
    # Kept as raw JSON, because only server-side apply and client updates need to parse it.
    fields_v1: Annotated[msgspec.Raw, about("The managed fields, as a tree.")] = msgspec.Raw(b"")
    manager: Annotated[str | None, about("Name of the program or component that manages the fields.")] = None
    operation: Annotated[str | None, about("Operation that set the fields: Apply or Update.")] = None
    subresource: Annotated[str | None, about("Subresource through which the fields were set, such as status.")] = None
    time: Annotated[Time | None, about("Time of the manager's last change.")] = None


class ObjectMeta(ApiStruct, frozen=True, kw_only=True):
    """ObjectMeta is the metadata that every stored object has."""

    annotations: Annotated[dict[str, str], about("Free-form key-value data for tools and users. Not selectable.")] = {}
    creation_timestamp: Annotated[
        Time | None, about("CreationTimestamp is a timestamp of when the object was created.")
    ] = None
    deletion_grace_period_seconds: Annotated[
        Int64 | None,
        about("Seconds that the object has to terminate after it is marked for deletion.", zero_matters=True),
    ] = None
    deletion_timestamp: Annotated[
        Time | None, about("Time by which the object should be removed. Set when a deletion has to wait.")
    ] = None
    finalizers: Annotated[
        tuple[str, ...],
        about(
            "Finalizers that must complete before the object is removed; until then it is marked for deletion.",
            list_type="set",
            strategy="merge",
        ),
    ] = ()
    generate_name: Annotated[str | None, about("Prefix from which the server generates a name if name is not set.")] = (
        None
    )
    generation: Annotated[Int64 | None, about("Counter that increases with each change to the spec.")] = None
    labels: Annotated[dict[str, str], about("Key-value pairs by which selectors match objects.")] = {}
    managed_fields: Annotated[tuple[ManagedFieldsEntry, ...], about("Which fields each field manager owns.")] = ()
    name: Annotated[str, about("Name, unique among objects of the kind in a namespace.")] = ""
    namespace: Annotated[str, about("Namespace of the object.")] = ""
    owner_references: Annotated[
        tuple[OwnerReference, ...], about("Objects that own this object.", merge_key="uid")
    ] = ()
    resource_version: Annotated[str | None, about("Version of the last write. Opaque to clients.")] = None
    self_link: Annotated[str | None, about("No longer used.")] = None
    uid: Annotated[str, about("Unique ID that is never reused, even for the same name.")] = ""

    @property
    def created_seconds(self) -> float:
        """Return the creation time as a Unix timestamp, for sorting by age, or 0 if it is unknown."""
        return self.creation_timestamp.timestamp() if self.creation_timestamp is not None else 0.0


class ListMeta(ApiStruct, frozen=True, kw_only=True):
    """ListMeta is the metadata of a list."""

    continue_: Annotated[str | None, about("Token for requesting the next page of the list.")] = None
    remaining_item_count: Annotated[Int64 | None, about("Number of objects after this page.")] = None
    resource_version: Annotated[str | None, about("Version of the last write. Opaque to clients.")] = None
    self_link: Annotated[str | None, about("No longer used.")] = None
    shard_info: Annotated[dict[str, Any] | None, about("The shard that this list covers, if it is sharded.")] = None


class LabelSelectorRequirement(ApiStruct, frozen=True, kw_only=True):
    """A LabelSelectorRequirement is one condition on labels."""

    key: Annotated[str, about("Label key.")] = always("")
    operator: Annotated[str, about("How the values are compared: In, NotIn, Exists or DoesNotExist.")] = always("")
    values: Annotated[tuple[str, ...], about("Values to compare with.")] = ()


class LabelSelector(ApiStruct, frozen=True, kw_only=True):
    """A LabelSelector selects objects whose labels meet all its conditions. An empty selector matches everything."""

    ATOMIC: ClassVar[bool] = True

    match_expressions: Annotated[
        tuple[LabelSelectorRequirement, ...], about("Label requirements, all of which must be met.")
    ] = ()
    match_labels: Annotated[dict[str, str], about("Labels that must be present with these values.")] = {}


class Condition(ApiStruct, frozen=True, kw_only=True):
    """Condition describes one aspect of the state of an object."""

    type: Annotated[str, about("Type of the condition.")] = always("")
    status: Annotated[str, about("True, False or Unknown.")] = always("")
    last_transition_time: Annotated[Time | None, about("Time of the last status change.")] = None
    message: Annotated[str, about("Human-readable explanation.")] = always("")
    observed_generation: Annotated[Int64 | None, about("Generation of the spec that this status is based on.")] = None
    reason: Annotated[str, about("Machine-readable, one-word reason.")] = always("")


class StatusCause(ApiStruct, frozen=True, kw_only=True):
    """A StatusCause describes an error in one field."""

    field: Annotated[str | None, about("Path of the field that caused the error.")] = None
    message: Annotated[str | None, about("Human-readable explanation.")] = None
    reason: Annotated[str | None, about("Machine-readable, one-word reason.")] = None


class StatusDetails(ApiStruct, frozen=True, kw_only=True):
    """StatusDetails identifies the object that a failure concerns and lists the individual causes."""

    causes: Annotated[tuple[StatusCause, ...], about("The invalid fields, each with its error.")] = ()
    group: Annotated[str | None, about("Group of the object.")] = None
    kind: Annotated[str | None, about("Kind of the object.")] = None
    name: Annotated[str | None, about("Name of the object.")] = None
    retry_after_seconds: Annotated[Int32 | None, about("Seconds to wait before retrying.")] = None
    uid: Annotated[str | None, about("Unique ID that is never reused, even for the same name.")] = None


class Status(ApiStruct, frozen=True, kw_only=True):
    """Status is the response to a request that returns no object, usually because it failed."""

    api_version: str = always("v1")
    kind: str = always("Status")
    metadata: Annotated[ListMeta, about("List metadata. Always empty.")] = empty(ListMeta)
    code: Annotated[Int32 | None, about("HTTP status code.")] = None
    details: Annotated[StatusDetails | None, about("Additional details about the failure.")] = None
    message: Annotated[str | None, about("Human-readable explanation.")] = None
    reason: Annotated[str | None, about("Machine-readable, one-word reason.")] = None
    status: Annotated[str | None, about("Success or Failure.")] = None


class Preconditions(ApiStruct, frozen=True, kw_only=True):
    """Preconditions must be met for an operation to proceed."""

    resource_version: Annotated[str | None, about("Resource version that the object must have.", zero_matters=True)] = (
        None
    )
    uid: Annotated[str | None, about("UID that the object must have.", zero_matters=True)] = None


class DeleteOptions(ApiStruct, frozen=True, kw_only=True):
    """DeleteOptions describes how to delete an object."""

    api_version: str = always("v1")
    kind: str = always("DeleteOptions")
    dry_run: Annotated[tuple[str, ...], about("Set to All to process the request without saving it.")] = ()
    grace_period_seconds: Annotated[
        Int64 | None, about("Seconds that the object has to terminate. 0 deletes it immediately.", zero_matters=True)
    ] = None
    ignore_store_read_error_with_cluster_breaking_potential: Annotated[
        bool | None, about("Delete the object even if it cannot be read from storage.", zero_matters=True)
    ] = None
    orphan_dependents: Annotated[
        bool | None, about("Whether to orphan dependents. Superseded by propagationPolicy.", zero_matters=True)
    ] = None
    preconditions: Annotated[
        Preconditions | None, about("Conditions that must be met for the deletion to proceed.")
    ] = None
    propagation_policy: Annotated[
        str | None, about("How dependents are handled: Background, Foreground or Orphan.")
    ] = None


class ObjectReference(ApiStruct, frozen=True, kw_only=True):
    """An ObjectReference points to another object."""

    ATOMIC: ClassVar[bool] = True

    api_version: Annotated[str | None, about("Group and version of the object's schema.")] = None
    field_path: Annotated[str | None, about("The part of the object, such as spec.containers{web}.")] = None
    kind: Annotated[str | None, about("Kind of the object.")] = None
    name: Annotated[str | None, about("Name of the object.")] = None
    namespace: Annotated[str | None, about("Namespace of the object.")] = None
    resource_version: Annotated[str | None, about("Version of the last write. Opaque to clients.")] = None
    uid: Annotated[str | None, about("Unique ID that is never reused, even for the same name.")] = None


class LocalObjectReference(ApiStruct, frozen=True, kw_only=True):
    """A LocalObjectReference points to an object in the same namespace."""

    ATOMIC: ClassVar[bool] = True

    name: Annotated[str | None, about("Name of the object.")] = None


class Object(ApiStruct, frozen=True, kw_only=True):
    """Base class of every kind, with its API version, kind name and metadata."""

    api_version: str = always("")
    kind: str = always("")
    metadata: Annotated[ObjectMeta, about("Name, labels, owners and other object metadata.")] = empty(ObjectMeta)


K = TypeVar("K", bound=Object)


def with_metadata(obj: K, **changes: Any) -> K:
    """Return ``obj`` with some fields of its metadata replaced, such as ``labels={...}`` or ``uid="..."``."""
    return msgspec.structs.replace(obj, metadata=msgspec.structs.replace(obj.metadata, **changes))


def owner_reference(owner: Object, controller: bool = True) -> OwnerReference:
    """Return the OwnerReference that a dependent of ``owner`` needs."""
    return OwnerReference(
        api_version=owner.api_version,
        kind=owner.kind,
        name=owner.metadata.name,
        uid=owner.metadata.uid,
        controller=controller,
        block_owner_deletion=True,
    )


def controller_of(obj: Object) -> OwnerReference | None:
    """Return the reference to the owner that manages ``obj``, or None."""
    return next((owner for owner in obj.metadata.owner_references if owner.controller), None)


def object_reference(obj: Object) -> ObjectReference:
    """Return a reference to ``obj`` for use in an Event or an endpoint."""
    return ObjectReference(
        api_version=obj.api_version,
        kind=obj.kind,
        name=obj.metadata.name,
        namespace=obj.metadata.namespace or None,
        uid=obj.metadata.uid or None,
        resource_version=obj.metadata.resource_version,
    )


def with_finalizer(obj: K, finalizer: str) -> K:
    """Add the finalizer, unless the object is already being deleted."""
    meta = obj.metadata
    if meta.deletion_timestamp is not None or finalizer in meta.finalizers:
        return obj
    return with_metadata(obj, finalizers=(*meta.finalizers, finalizer))


def without_finalizer(obj: K, finalizer: str) -> K:
    return with_metadata(obj, finalizers=tuple(name for name in obj.metadata.finalizers if name != finalizer))


def annotation_number(obj: Object, name: str) -> int | None:
    """Return an annotation's value as an integer, or None unless it is a number of at most ten digits."""
    text = obj.metadata.annotations.get(name, "")
    return int(text) if text.isdecimal() and len(text) <= 10 else None
