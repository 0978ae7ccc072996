"""The kinds by which CSI drivers describe themselves: CSIDriver, CSINode and CSIStorageCapacity.

Source: the Kubernetes API reference, storage.k8s.io/v1.
"""

from __future__ import annotations

import datetime as dt
from typing import Annotated

from orchestr8.api.fields import ApiStruct, Int32, Int64, Quantity, Time, about, always, change, empty, fill
from orchestr8.api.machinery.columns import AGE, CREATED_AT, NAME, NONE, Cell, Column, age, name_and_creation
from orchestr8.api.machinery.kind import Kind
from orchestr8.api.meta import LabelSelector, Object, ObjectMeta
from orchestr8.api.validation import syntax
from orchestr8.api.validation.common import (
    check_amount,
    check_length,
    check_text,
    check_unchanged,
    check_unique,
    driver_name,
    enumerate_paths,
)
from orchestr8.api.validation.field_errors import FieldErrors
from orchestr8.api.validation.metadata import check_selector

UNSET = "<unset>"
_NODE_ID_BYTES = 256


class CSITokenRequest(ApiStruct, frozen=True, kw_only=True):
    """A CSITokenRequest requests a token for the pod's service account on behalf of a driver."""

    audience: Annotated[str, about("Intended recipient of the token. Empty means this cluster's API.")] = always("")
    expiration_seconds: Annotated[Int64 | None, about("Lifetime of the token in seconds.", zero_matters=True)] = None


class CSIDriverSpec(ApiStruct, frozen=True, kw_only=True):
    """CSIDriverSpec describes a driver's requirements and capabilities."""

    attach_required: Annotated[
        bool | None,
        about("Whether volumes must be attached to a node before mounting. Defaults to true.", zero_matters=True),
    ] = None
    fs_group_policy: Annotated[
        str | None, about("When to apply the pod's fsGroup: File, None or ReadWriteOnceWithFSType.")
    ] = None
    node_allocatable_update_period_seconds: Annotated[
        Int64 | None, about("Seconds between updates of a node's volume limit. At least 10.", zero_matters=True)
    ] = None
    pod_info_on_mount: Annotated[
        bool | None, about("Whether the driver receives pod information when mounting.", zero_matters=True)
    ] = None
    prevent_pod_scheduling_if_missing: Annotated[
        bool | None, about("Whether to keep pods off nodes that lack the driver.", zero_matters=True)
    ] = None
    requires_republish: Annotated[
        bool | None, about("Whether mounted volumes are republished periodically.", zero_matters=True)
    ] = None
    se_linux_mount: Annotated[
        bool | None, about("Whether the driver accepts an SELinux label as a mount option.", zero_matters=True)
    ] = None
    service_account_token_in_secrets: Annotated[
        bool | None, about("Whether tokens are passed to the driver in a call's secrets.", zero_matters=True)
    ] = None
    storage_capacity: Annotated[
        bool | None, about("Whether the driver publishes CSIStorageCapacity objects.", zero_matters=True)
    ] = None
    token_requests: Annotated[
        tuple[CSITokenRequest, ...], about("Service account tokens that the driver receives.")
    ] = ()
    volume_lifecycle_modes: Annotated[tuple[str, ...], about("Persistent, Ephemeral or both.", list_type="set")] = ()


class CSIDriver(Object, frozen=True, kw_only=True):
    """A CSIDriver describes a storage driver that is installed in the cluster."""

    api_version: str = always("storage.k8s.io/v1")
    kind: str = always("CSIDriver")
    metadata: Annotated[ObjectMeta, about("Name, labels, owners and other object metadata.")] = empty(ObjectMeta)
    spec: Annotated[CSIDriverSpec, about("Desired state.")] = empty(CSIDriverSpec)


class VolumeNodeResources(ApiStruct, frozen=True, kw_only=True):
    """VolumeNodeResources limits the volumes of one driver on one node."""

    count: Annotated[Int32 | None, about("Maximum number of volumes on the node.", zero_matters=True)] = None


class CSINodeDriver(ApiStruct, frozen=True, kw_only=True):
    """A CSINodeDriver describes one driver on a node."""

    allocatable: Annotated[VolumeNodeResources | None, about("Limit on this driver's volumes on the node.")] = None
    name: Annotated[str, about("Name of the driver.")] = always("")
    node_id: Annotated[str, about("The driver's ID for the node.")] = always("")
    topology_keys: Annotated[
        tuple[str, ...], about("Node labels that describe the node's topology to the driver.")
    ] = ()


class CSINodeSpec(ApiStruct, frozen=True, kw_only=True):
    """CSINodeSpec lists the drivers on a node."""

    drivers: Annotated[tuple[CSINodeDriver, ...], about("Drivers installed on the node.", merge_key="name")] = always(
        ()
    )


class StorageHealthCondition(ApiStruct, frozen=True, kw_only=True):
    """A StorageHealthCondition describes one fault of a driver's storage."""

    access_mode: Annotated[str | None, about("Affected access mode.")] = None
    last_transition_time: Annotated[Time | None, about("Time of the last status change.")] = None
    message: Annotated[str | None, about("Human-readable explanation.")] = None
    reason: Annotated[str, about("Machine-readable, one-word reason.")] = always("")
    status: Annotated[str, about("State of the storage.")] = always("")
    volume_mode: Annotated[str | None, about("Affected volume mode.")] = None


class StorageHealth(ApiStruct, frozen=True, kw_only=True):
    """StorageHealth is one driver's report on its storage on a node."""

    health_conditions: Annotated[tuple[StorageHealthCondition, ...], about("Faults that the driver reports.")] = ()
    name: Annotated[str, about("Name of the driver.")] = always("")


class CSINodeStatus(ApiStruct, frozen=True, kw_only=True):
    """CSINodeStatus describes the health of a node's storage."""

    storage_health: Annotated[tuple[StorageHealth, ...], about("One entry for each driver.", merge_key="name")] = ()


class CSINode(Object, frozen=True, kw_only=True):
    """A CSINode lists the storage drivers on the node of the same name."""

    api_version: str = always("storage.k8s.io/v1")
    kind: str = always("CSINode")
    metadata: Annotated[ObjectMeta, about("Name, labels, owners and other object metadata.")] = empty(ObjectMeta)
    spec: Annotated[CSINodeSpec, about("Desired state.")] = empty(CSINodeSpec)
    status: Annotated[CSINodeStatus | None, about("Storage health, as reported by the drivers.")] = None


class CSIStorageCapacity(Object, frozen=True, kw_only=True):
    """A CSIStorageCapacity reports the free capacity of a storage class for a set of nodes."""

    api_version: str = always("storage.k8s.io/v1")
    kind: str = always("CSIStorageCapacity")
    metadata: Annotated[ObjectMeta, about("Name, labels, owners and other object metadata.")] = empty(ObjectMeta)
    capacity: Annotated[Quantity | None, about("Free capacity.")] = None
    maximum_volume_size: Annotated[Quantity | None, about("Size of the largest volume that can be created.")] = None
    node_topology: Annotated[LabelSelector | None, about("Nodes that can access this storage.")] = None
    storage_class_name: Annotated[str, about("Name of the StorageClass.")] = always("")


def default_driver(driver: CSIDriver) -> CSIDriver:
    spec = fill(
        driver.spec,
        attach_required=True,
        fs_group_policy="ReadWriteOnceWithFSType",
        pod_info_on_mount=False,
        requires_republish=False,
        se_linux_mount=False,
        storage_capacity=False,
    )
    return change(driver, spec=change(spec, volume_lifecycle_modes=spec.volume_lifecycle_modes or ("Persistent",)))


def check_driver(errors: FieldErrors, driver: CSIDriver) -> None:
    spec = driver.spec
    errors.one_of("spec.fsGroupPolicy", spec.fs_group_policy, ("File", "None", "ReadWriteOnceWithFSType"))
    errors.at_least("spec.nodeAllocatableUpdatePeriodSeconds", spec.node_allocatable_update_period_seconds, 10)
    for mode in spec.volume_lifecycle_modes:
        errors.one_of("spec.volumeLifecycleModes", mode, ("Ephemeral", "Persistent"), optional=False)
    audiences: set[str] = set()
    for path, request in enumerate_paths(errors, "spec.tokenRequests", spec.token_requests):
        check_unique(errors, f"{path}.audience", request.audience, audiences)
        if request.expiration_seconds is not None and not 600 <= request.expiration_seconds <= 2**32:
            errors.invalid(f"{path}.expirationSeconds", request.expiration_seconds, "must be from 600 to 2^32 seconds")
    if spec.service_account_token_in_secrets is not None and not spec.token_requests:
        errors.forbidden("spec.serviceAccountTokenInSecrets", "may only be set together with tokenRequests")


def check_driver_update(errors: FieldErrors, old: CSIDriver, new: CSIDriver) -> None:
    check_unchanged(
        errors,
        {
            "spec.attachRequired": (old.spec.attach_required, new.spec.attach_required),
            "spec.volumeLifecycleModes": (old.spec.volume_lifecycle_modes, new.spec.volume_lifecycle_modes),
        },
    )


def check_node(errors: FieldErrors, node: CSINode) -> None:
    names: set[str] = set()
    for path, driver in enumerate_paths(errors, "spec.drivers", node.spec.drivers):
        check_text(errors, f"{path}.name", driver.name, driver_name)
        check_unique(errors, f"{path}.name", driver.name, names)
        if not driver.node_id:
            errors.required(f"{path}.nodeID")
        check_length(errors, f"{path}.nodeID", driver.node_id, _NODE_ID_BYTES)
        if driver.allocatable is not None:
            errors.at_least(f"{path}.allocatable.count", driver.allocatable.count, 0)
        keys: set[str] = set()
        for key_path, key in enumerate_paths(errors, f"{path}.topologyKeys", driver.topology_keys):
            check_text(errors, key_path, key, syntax.qualified_name)
            check_unique(errors, key_path, key, keys)


def check_node_update(errors: FieldErrors, old: CSINode, new: CSINode) -> None:
    """Check that existing drivers keep their node ID and topology keys. Drivers may be added and removed."""
    before = {driver.name: driver for driver in old.spec.drivers}
    for path, driver in enumerate_paths(errors, "spec.drivers", new.spec.drivers):
        previous = before.get(driver.name, driver)
        check_unchanged(
            errors,
            {
                f"{path}.nodeID": (previous.node_id, driver.node_id),
                f"{path}.topologyKeys": (previous.topology_keys, driver.topology_keys),
            },
        )


def check_capacity(errors: FieldErrors, capacity: CSIStorageCapacity) -> None:
    check_text(errors, "storageClassName", capacity.storage_class_name, syntax.subdomain)
    check_amount(errors, "capacity", capacity.capacity)
    check_amount(errors, "maximumVolumeSize", capacity.maximum_volume_size, signed=True)
    if capacity.node_topology is not None:
        check_selector(errors, capacity.node_topology, "nodeTopology")


def check_capacity_update(errors: FieldErrors, old: CSIStorageCapacity, new: CSIStorageCapacity) -> None:
    check_unchanged(
        errors,
        {
            "nodeTopology": (old.node_topology, new.node_topology),
            "storageClassName": (old.storage_class_name, new.storage_class_name),
        },
    )


def _driver_row(driver: CSIDriver, now: dt.datetime) -> list[Cell]:
    spec = driver.spec
    return [
        driver.metadata.name,
        bool(spec.attach_required),
        bool(spec.pod_info_on_mount),
        bool(spec.storage_capacity),
        ",".join(request.audience for request in spec.token_requests) if spec.token_requests else UNSET,
        bool(spec.requires_republish),
        ",".join(spec.volume_lifecycle_modes) or NONE,
        age(driver.metadata.creation_timestamp, now),
    ]


def _node_row(node: CSINode, now: dt.datetime) -> list[Cell]:
    return [node.metadata.name, len(node.spec.drivers), age(node.metadata.creation_timestamp, now)]


KINDS: tuple[Kind, ...] = (
    Kind(
        cls=CSIDriver,
        level=2,
        namespaced=False,
        defaults=default_driver,
        validate=check_driver,
        validate_update=check_driver_update,
        columns=(
            NAME,
            Column("AttachRequired", "Whether volumes are attached before they are mounted.", "boolean"),
            Column("PodInfoOnMount", "Whether the driver receives pod information when mounting.", "boolean"),
            Column("StorageCapacity", "Whether the driver publishes its free capacity.", "boolean"),
            Column("TokenRequests", "Audiences of the tokens that the driver receives."),
            Column("RequiresRepublish", "Whether mounted volumes are republished.", "boolean"),
            Column("Modes", "Persistent, Ephemeral or both."),
            AGE,
        ),
        row=_driver_row,
    ),
    Kind(
        cls=CSINode,
        level=2,
        namespaced=False,
        validate=check_node,
        validate_update=check_node_update,
        columns=(NAME, Column("Drivers", "Number of drivers on the node.", "integer"), AGE),
        row=_node_row,
    ),
    Kind(
        cls=CSIStorageCapacity,
        level=2,
        validate=check_capacity,
        validate_update=check_capacity_update,
        columns=(NAME, CREATED_AT),
        row=name_and_creation,
    ),
)
