"""Define what CSI drivers say of themselves: CSIDriver, CSINode and CSIStorageCapacity.

The scheduler reads them; nodes call no driver.
Source: the Kubernetes API reference, storage.k8s.io/v1.
"""

from __future__ import annotations

import datetime as dt
from typing import Annotated

from orchestr8.api import syntax
from orchestr8.api.columns import AGE, CREATED_AT, NAME, NONE, Cell, Column, age, name_and_creation
from orchestr8.api.common_rules import (
    check_amount,
    check_length,
    check_text,
    check_unchanged,
    check_unique,
    driver_name,
    numbered,
)
from orchestr8.api.field_errors import FieldErrors
from orchestr8.api.fields import ApiStruct, Int32, Int64, Quantity, Time, about, always, change, empty, fill
from orchestr8.api.kind import Kind
from orchestr8.api.meta import LabelSelector, Object, ObjectMeta
from orchestr8.api.metadata_rules import check_selector

UNSET = "<unset>"
_NODE_ID_BYTES = 256


class CSITokenRequest(ApiStruct, frozen=True, kw_only=True):
    """A CSITokenRequest asks for a token of the pod's service account on behalf of a driver."""

    audience: Annotated[str, about("Who may accept the token; empty: this cluster's API.")] = always("")
    expiration_seconds: Annotated[Int64 | None, about("How long the token is good.", zero_matters=True)] = None


class CSIDriverSpec(ApiStruct, frozen=True, kw_only=True):
    """CSIDriverSpec says what a driver needs and can do."""

    attach_required: Annotated[
        bool | None,
        about("Whether volumes are attached to a node before they are mounted; true unless set.", zero_matters=True),
    ] = None
    fs_group_policy: Annotated[
        str | None, about("When files get the pod's fsGroup: File, None or ReadWriteOnceWithFSType.")
    ] = None
    node_allocatable_update_period_seconds: Annotated[
        Int64 | None, about("How often a node asks how many volumes it can take: 10 at least.", zero_matters=True)
    ] = None
    pod_info_on_mount: Annotated[
        bool | None, about("Whether the driver is told for which pod it mounts.", zero_matters=True)
    ] = None
    prevent_pod_scheduling_if_missing: Annotated[
        bool | None, about("Whether pods stay away from nodes without the driver.", zero_matters=True)
    ] = None
    requires_republish: Annotated[
        bool | None, about("Whether mounted volumes are published again from time to time.", zero_matters=True)
    ] = None
    se_linux_mount: Annotated[
        bool | None, about("Whether the driver takes an SELinux label as a mount option.", zero_matters=True)
    ] = None
    service_account_token_in_secrets: Annotated[
        bool | None, about("Whether tokens reach the driver among the secrets of a call.", zero_matters=True)
    ] = None
    storage_capacity: Annotated[
        bool | None, about("Whether the driver publishes CSIStorageCapacity objects.", zero_matters=True)
    ] = None
    token_requests: Annotated[tuple[CSITokenRequest, ...], about("Tokens of the pod that the driver gets.")] = ()
    volume_lifecycle_modes: Annotated[tuple[str, ...], about("Persistent, Ephemeral or both.", list_type="set")] = ()


class CSIDriver(Object, frozen=True, kw_only=True):
    """A CSIDriver describes a storage driver that is installed in the cluster."""

    api_version: str = always("storage.k8s.io/v1")
    kind: str = always("CSIDriver")
    metadata: Annotated[ObjectMeta, about("Name, labels, owners and what the server records.")] = empty(ObjectMeta)
    spec: Annotated[CSIDriverSpec, about("Desired state.")] = empty(CSIDriverSpec)


class VolumeNodeResources(ApiStruct, frozen=True, kw_only=True):
    """VolumeNodeResources limits the volumes of one driver on one node."""

    count: Annotated[Int32 | None, about("How many volumes the node can take.", zero_matters=True)] = None


class CSINodeDriver(ApiStruct, frozen=True, kw_only=True):
    """A CSINodeDriver describes one driver on a node."""

    allocatable: Annotated[VolumeNodeResources | None, about("How many of its volumes the node can take.")] = None
    name: Annotated[str, about("Name of the driver.")] = always("")
    node_id: Annotated[str, about("What the driver calls the node.")] = always("")
    topology_keys: Annotated[tuple[str, ...], about("Labels of the node that tell the driver where it is.")] = ()


class CSINodeSpec(ApiStruct, frozen=True, kw_only=True):
    """CSINodeSpec lists the drivers on a node."""

    drivers: Annotated[tuple[CSINodeDriver, ...], about("The drivers.", merge_key="name")] = always(())


class StorageHealthCondition(ApiStruct, frozen=True, kw_only=True):
    """A StorageHealthCondition describes one fault of a driver's storage."""

    access_mode: Annotated[str | None, about("The access mode that it concerns.")] = None
    last_transition_time: Annotated[Time | None, about("When it changed last.")] = None
    message: Annotated[str | None, about("Explanation for people.")] = None
    reason: Annotated[str, about("Explanation in one word, for programs.")] = always("")
    status: Annotated[str, about("The state of the storage.")] = always("")
    volume_mode: Annotated[str | None, about("The volume mode that it concerns.")] = None


class StorageHealth(ApiStruct, frozen=True, kw_only=True):
    """StorageHealth is what one driver says of its storage on a node."""

    health_conditions: Annotated[tuple[StorageHealthCondition, ...], about("The faults.")] = ()
    name: Annotated[str, about("Name of the driver.")] = always("")


class CSINodeStatus(ApiStruct, frozen=True, kw_only=True):
    """CSINodeStatus describes the health of a node's storage."""

    storage_health: Annotated[tuple[StorageHealth, ...], about("One entry for each driver.", merge_key="name")] = ()


class CSINode(Object, frozen=True, kw_only=True):
    """A CSINode lists the storage drivers on the node of the same name."""

    api_version: str = always("storage.k8s.io/v1")
    kind: str = always("CSINode")
    metadata: Annotated[ObjectMeta, about("Name, labels, owners and what the server records.")] = empty(ObjectMeta)
    spec: Annotated[CSINodeSpec, about("Desired state.")] = empty(CSINodeSpec)
    status: Annotated[CSINodeStatus | None, about("What the drivers say of their health.")] = None


class CSIStorageCapacity(Object, frozen=True, kw_only=True):
    """A CSIStorageCapacity says how much room a storage class has for some nodes."""

    api_version: str = always("storage.k8s.io/v1")
    kind: str = always("CSIStorageCapacity")
    metadata: Annotated[ObjectMeta, about("Name, labels, owners and what the server records.")] = empty(ObjectMeta)
    capacity: Annotated[Quantity | None, about("How much is free.")] = None
    maximum_volume_size: Annotated[Quantity | None, about("The largest volume that can be made.")] = None
    node_topology: Annotated[LabelSelector | None, about("The nodes that reach this storage.")] = None
    storage_class_name: Annotated[str, about("The class.")] = always("")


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
    for path, request in numbered(errors, "spec.tokenRequests", spec.token_requests):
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
    for path, driver in numbered(errors, "spec.drivers", node.spec.drivers):
        check_text(errors, f"{path}.name", driver.name, driver_name)
        check_unique(errors, f"{path}.name", driver.name, names)
        if not driver.node_id:
            errors.required(f"{path}.nodeID")
        check_length(errors, f"{path}.nodeID", driver.node_id, _NODE_ID_BYTES)
        if driver.allocatable is not None:
            errors.at_least(f"{path}.allocatable.count", driver.allocatable.count, 0)
        keys: set[str] = set()
        for key_path, key in numbered(errors, f"{path}.topologyKeys", driver.topology_keys):
            check_text(errors, key_path, key, syntax.qualified_name)
            check_unique(errors, key_path, key, keys)


def check_node_update(errors: FieldErrors, old: CSINode, new: CSINode) -> None:
    """Let drivers come and go. Of one that stays, only the number of volumes may change."""
    before = {driver.name: driver for driver in old.spec.drivers}
    for path, driver in numbered(errors, "spec.drivers", new.spec.drivers):
        was = before.get(driver.name, driver)
        check_unchanged(
            errors,
            {
                f"{path}.nodeID": (was.node_id, driver.node_id),
                f"{path}.topologyKeys": (was.topology_keys, driver.topology_keys),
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
            Column("PodInfoOnMount", "Whether the driver is told for which pod it mounts.", "boolean"),
            Column("StorageCapacity", "Whether the driver publishes its free room.", "boolean"),
            Column("TokenRequests", "Audiences of the tokens that the driver gets."),
            Column("RequiresRepublish", "Whether mounted volumes are published again.", "boolean"),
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
        columns=(NAME, Column("Drivers", "How many drivers the node has.", "integer"), AGE),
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
