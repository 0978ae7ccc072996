"""Kinds for requesting devices: DeviceClass, ResourceClaim with its allocation, and ResourceClaimTemplate.

Source: the Kubernetes API reference, resource.k8s.io/v1.
"""

from __future__ import annotations

from typing import Annotated, Any

from orchestr8.api.fields import ApiStruct, Int64, Quantity, Time, about, always, empty
from orchestr8.api.meta import Condition, Object, ObjectMeta
from orchestr8.api.pods.placement import NodeSelector

CLAIM_DEVICES_MAX = 32


class CELDeviceSelector(ApiStruct, frozen=True, kw_only=True):
    """A CELDeviceSelector selects the devices for which an expression is true."""

    expression: Annotated[str, about("CEL expression over device.driver, device.attributes and device.capacity.")] = (
        always("")
    )


class DeviceSelector(ApiStruct, frozen=True, kw_only=True):
    """A DeviceSelector selects devices."""

    cel: Annotated[CELDeviceSelector | None, about("Selects devices with a CEL expression.")] = None


class OpaqueDeviceConfiguration(ApiStruct, frozen=True, kw_only=True):
    """An OpaqueDeviceConfiguration holds settings that only a driver understands."""

    driver: Annotated[str, about("Name of the driver.")] = always("")
    parameters: Annotated[Any, about("Driver-specific settings: a JSON object of at most 10 KiB.")] = None


class DeviceClassConfiguration(ApiStruct, frozen=True, kw_only=True):
    """A DeviceClassConfiguration holds settings for all devices that are claimed through a class."""

    opaque: Annotated[OpaqueDeviceConfiguration | None, about("Settings for one driver.")] = None


class DeviceClassSpec(ApiStruct, frozen=True, kw_only=True):
    """DeviceClassSpec describes which devices belong to a class."""

    config: Annotated[
        tuple[DeviceClassConfiguration, ...], about("Driver settings for the devices of this class.")
    ] = ()
    extended_resource_name: Annotated[
        str | None, about("Extended resource name by which pods can also request these devices.")
    ] = None
    selectors: Annotated[tuple[DeviceSelector, ...], about("Selectors that a device must all match.")] = ()


class DeviceClass(Object, frozen=True, kw_only=True):
    """A DeviceClass defines a category of devices that claims can request."""

    api_version: str = always("resource.k8s.io/v1")
    kind: str = always("DeviceClass")
    metadata: Annotated[ObjectMeta, about("Name, labels, owners and other object metadata.")] = empty(ObjectMeta)
    spec: Annotated[DeviceClassSpec, about("Desired state.")] = empty(DeviceClassSpec)


class CapacityRequirements(ApiStruct, frozen=True, kw_only=True):
    """CapacityRequirements lists how much a request needs of a device's capacities."""

    requests: Annotated[dict[str, Quantity], about("Required amounts, by capacity name.")] = {}


class DeviceDerivedAttribute(ApiStruct, frozen=True, kw_only=True):
    """A DeviceDerivedAttribute is an attribute that a request computes for each device."""

    expression: Annotated[str, about("CEL expression that computes the attribute.")] = always("")
    name: Annotated[str, about("Name of the attribute.")] = always("")


class DeviceToleration(ApiStruct, frozen=True, kw_only=True):
    """A DeviceToleration allows a request to use devices with a matching taint."""

    effect: Annotated[str | None, about("Taint effect to tolerate. Unset matches all effects.")] = None
    key: Annotated[str | None, about("Key of the taint. With Exists, unset matches all keys.")] = None
    operator: Annotated[str | None, about("Equal or Exists. Defaults to Equal.")] = None
    toleration_seconds: Annotated[
        Int64 | None, about("Seconds for which a NoExecute taint is tolerated. Unset means forever.", zero_matters=True)
    ] = None
    value: Annotated[str | None, about("Value of the taint, if the operator is Equal.")] = None


class ExactDeviceRequest(ApiStruct, frozen=True, kw_only=True):
    """An ExactDeviceRequest requests devices of one class."""

    admin_access: Annotated[
        bool | None,
        about("Request administrative access, which leaves the devices available to other claims.", zero_matters=True),
    ] = None
    allocation_mode: Annotated[str | None, about("ExactCount or All. Defaults to ExactCount.")] = None
    capacity: Annotated[CapacityRequirements | None, about("Capacity required from each device.")] = None
    count: Annotated[Int64 | None, about("Number of devices, for ExactCount. Defaults to 1.")] = None
    derived_attributes: Annotated[
        tuple[DeviceDerivedAttribute, ...], about("Computed attributes for use in constraints.")
    ] = ()
    device_class_name: Annotated[str, about("Name of the DeviceClass.")] = always("")
    selectors: Annotated[tuple[DeviceSelector, ...], about("Additional selectors that a device must all match.")] = ()
    tolerations: Annotated[tuple[DeviceToleration, ...], about("Device taints that the request tolerates.")] = ()


class DeviceSubRequest(ApiStruct, frozen=True, kw_only=True):
    """A DeviceSubRequest is one alternative for fulfilling a request."""

    allocation_mode: Annotated[str | None, about("ExactCount or All. Defaults to ExactCount.")] = None
    capacity: Annotated[CapacityRequirements | None, about("Capacity required from each device.")] = None
    count: Annotated[Int64 | None, about("Number of devices, for ExactCount. Defaults to 1.")] = None
    derived_attributes: Annotated[
        tuple[DeviceDerivedAttribute, ...], about("Computed attributes for use in constraints.")
    ] = ()
    device_class_name: Annotated[str, about("Name of the DeviceClass.")] = always("")
    name: Annotated[str, about("Name, unique in the request.")] = always("")
    selectors: Annotated[tuple[DeviceSelector, ...], about("Additional selectors that a device must all match.")] = ()
    tolerations: Annotated[tuple[DeviceToleration, ...], about("Device taints that the request tolerates.")] = ()


class DeviceRequest(ApiStruct, frozen=True, kw_only=True):
    """A DeviceRequest requests specific devices, or the first available of several alternatives."""

    exactly: Annotated[ExactDeviceRequest | None, about("A request without alternatives.")] = None
    first_available: Annotated[tuple[DeviceSubRequest, ...], about("Alternatives, in order of preference.")] = ()
    name: Annotated[str, about("Name, unique in the claim.")] = always("")


class DeviceConstraint(ApiStruct, frozen=True, kw_only=True):
    """A DeviceConstraint relates the devices of several requests to each other."""

    distinct_attribute: Annotated[str | None, about("Attribute whose value must differ between all devices.")] = None
    match_attribute: Annotated[str | None, about("Attribute whose value must be the same for all devices.")] = None
    requests: Annotated[tuple[str, ...], about("Requests that this applies to. Defaults to all.")] = ()


class DeviceClaimConfiguration(ApiStruct, frozen=True, kw_only=True):
    """A DeviceClaimConfiguration holds settings for the devices of specific requests."""

    opaque: Annotated[OpaqueDeviceConfiguration | None, about("Settings for one driver.")] = None
    requests: Annotated[tuple[str, ...], about("Requests that this applies to. Defaults to all.")] = ()


class DeviceClaim(ApiStruct, frozen=True, kw_only=True):
    """A DeviceClaim lists the requests of a claim."""

    config: Annotated[tuple[DeviceClaimConfiguration, ...], about("Settings for drivers.")] = ()
    constraints: Annotated[tuple[DeviceConstraint, ...], about("Constraints on the combination of devices.")] = ()
    requests: Annotated[tuple[DeviceRequest, ...], about("The requests, all of which must be fulfilled.")] = ()


class ResourceClaimSpec(ApiStruct, frozen=True, kw_only=True):
    """ResourceClaimSpec describes the requested resources."""

    devices: Annotated[DeviceClaim, about("The requested devices.")] = empty(DeviceClaim)


class DeviceRequestAllocationResult(ApiStruct, frozen=True, kw_only=True):
    """A DeviceRequestAllocationResult names one allocated device."""

    admin_access: Annotated[
        bool | None, about("Whether the device is allocated for administrative access.", zero_matters=True)
    ] = None
    binding_conditions: Annotated[tuple[str, ...], about("Conditions that must be true before a pod is bound.")] = ()
    binding_failure_conditions: Annotated[
        tuple[str, ...], about("Conditions that indicate that binding has failed.")
    ] = ()
    consumed_capacity: Annotated[
        dict[str, Quantity], about("Capacity that this allocation uses of a shared device.")
    ] = {}
    device: Annotated[str, about("Name of the device.")] = always("")
    driver: Annotated[str, about("Name of the device's driver.")] = always("")
    pool: Annotated[str, about("Name of the device's pool.")] = always("")
    request: Annotated[str, about("Name of the request that the device fulfils.")] = always("")
    share_id: Annotated[str | None, about("ID of this share of the device.")] = None
    skip_node_operations: Annotated[
        tuple[str, ...], about("Node operations that the driver does not need.", list_type="set")
    ] = ()
    tolerations: Annotated[tuple[DeviceToleration, ...], about("The tolerations of the request.")] = ()


class DeviceAllocationConfiguration(ApiStruct, frozen=True, kw_only=True):
    """A DeviceAllocationConfiguration holds settings that came from the class or the claim."""

    opaque: Annotated[OpaqueDeviceConfiguration | None, about("Settings for one driver.")] = None
    requests: Annotated[tuple[str, ...], about("Requests that this applies to. Defaults to all.")] = ()
    source: Annotated[str, about("FromClass or FromClaim.")] = always("")


class DeviceAllocationResult(ApiStruct, frozen=True, kw_only=True):
    """A DeviceAllocationResult lists the allocated devices."""

    config: Annotated[tuple[DeviceAllocationConfiguration, ...], about("Driver settings for the devices.")] = ()
    results: Annotated[tuple[DeviceRequestAllocationResult, ...], about("The allocated devices.")] = ()


class AllocationResult(ApiStruct, frozen=True, kw_only=True):
    """An AllocationResult lists the devices allocated to a claim and the nodes that can access them."""

    allocation_timestamp: Annotated[Time | None, about("Time of the allocation.")] = None
    devices: Annotated[DeviceAllocationResult, about("The allocated devices.")] = empty(DeviceAllocationResult)
    node_selector: Annotated[
        NodeSelector | None, about("Nodes that can access the devices. Unset means all nodes.")
    ] = None


class NetworkDeviceData(ApiStruct, frozen=True, kw_only=True):
    """NetworkDeviceData describes a network device in use."""

    hardware_address: Annotated[str | None, about("Hardware (MAC) address of the device.")] = None
    interface_name: Annotated[str | None, about("Name of the network interface.")] = None
    ips: Annotated[tuple[str, ...], about("IP addresses of the device, in CIDR notation.")] = ()


class AllocatedDeviceStatus(ApiStruct, frozen=True, kw_only=True):
    """An AllocatedDeviceStatus is a driver's report on one allocated device."""

    conditions: Annotated[tuple[Condition, ...], about("Current conditions, one per type.", map_keys=("type",))] = ()
    data: Annotated[Any, about("Driver-specific data.")] = None
    device: Annotated[str, about("Name of the device.")] = always("")
    driver: Annotated[str, about("Name of the device's driver.")] = always("")
    network_data: Annotated[NetworkDeviceData | None, about("Details of a network device.")] = None
    pool: Annotated[str, about("Name of the device's pool.")] = always("")
    share_id: Annotated[str | None, about("ID of this share of the device.")] = None


class ResourceClaimConsumerReference(ApiStruct, frozen=True, kw_only=True):
    """A ResourceClaimConsumerReference identifies an object in the claim's namespace that uses the claim."""

    api_group: Annotated[str | None, about("API group of the consumer.")] = None
    name: Annotated[str, about("Name of the consumer.")] = always("")
    resource: Annotated[str, about("Plural resource name of the consumer, such as pods.")] = always("")
    uid: Annotated[str, about("UID of the consumer.")] = always("")


class ResourceClaimStatus(ApiStruct, frozen=True, kw_only=True):
    """ResourceClaimStatus describes a claim's allocation and its consumers."""

    allocation: Annotated[AllocationResult | None, about("The devices allocated to the claim.")] = None
    devices: Annotated[
        tuple[AllocatedDeviceStatus, ...],
        about("Status of each device, as reported by its driver.", map_keys=("driver", "device", "pool", "shareID")),
    ] = ()
    reserved_for: Annotated[
        tuple[ResourceClaimConsumerReference, ...],
        about("Consumers that may currently use the claim.", merge_key="uid"),
    ] = ()


class ResourceClaim(Object, frozen=True, kw_only=True):
    """A ResourceClaim requests devices."""

    api_version: str = always("resource.k8s.io/v1")
    kind: str = always("ResourceClaim")
    metadata: Annotated[ObjectMeta, about("Name, labels, owners and other object metadata.")] = empty(ObjectMeta)
    spec: Annotated[ResourceClaimSpec, about("Desired state.")] = empty(ResourceClaimSpec)
    status: Annotated[ResourceClaimStatus, about("Observed state. Set by the system, not by users.")] = empty(
        ResourceClaimStatus
    )


class ResourceClaimTemplateSpec(ApiStruct, frozen=True, kw_only=True):
    """ResourceClaimTemplateSpec describes the claims that are created from a template."""

    metadata: Annotated[ObjectMeta, about("Labels and annotations of the claims.")] = empty(ObjectMeta)
    spec: Annotated[ResourceClaimSpec, about("Spec of the claims.")] = empty(ResourceClaimSpec)


class ResourceClaimTemplate(Object, frozen=True, kw_only=True):
    """A ResourceClaimTemplate is used to create a separate ResourceClaim for each pod."""

    api_version: str = always("resource.k8s.io/v1")
    kind: str = always("ResourceClaimTemplate")
    metadata: Annotated[ObjectMeta, about("Name, labels, owners and other object metadata.")] = empty(ObjectMeta)
    spec: Annotated[ResourceClaimTemplateSpec, about("Desired state.")] = empty(ResourceClaimTemplateSpec)
