"""Define how devices are asked for: DeviceClass, ResourceClaim with its allocation, and ResourceClaimTemplate.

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

    expression: Annotated[str, about("An expression over device.driver, device.attributes and device.capacity.")] = (
        always("")
    )


class DeviceSelector(ApiStruct, frozen=True, kw_only=True):
    """A DeviceSelector selects devices."""

    cel: Annotated[CELDeviceSelector | None, about("Selects by an expression.")] = None


class OpaqueDeviceConfiguration(ApiStruct, frozen=True, kw_only=True):
    """An OpaqueDeviceConfiguration holds settings that only a driver understands."""

    driver: Annotated[str, about("Name of the driver.")] = always("")
    parameters: Annotated[Any, about("The settings: an object of at most 10 KiB.")] = None


class DeviceClassConfiguration(ApiStruct, frozen=True, kw_only=True):
    """A DeviceClassConfiguration holds settings for all devices that are claimed through a class."""

    opaque: Annotated[OpaqueDeviceConfiguration | None, about("Settings for one driver.")] = None


class DeviceClassSpec(ApiStruct, frozen=True, kw_only=True):
    """DeviceClassSpec says which devices belong to a class."""

    config: Annotated[tuple[DeviceClassConfiguration, ...], about("Settings for their drivers.")] = ()
    extended_resource_name: Annotated[
        str | None, about("The extended resource by which pods can ask for them too.")
    ] = None
    selectors: Annotated[tuple[DeviceSelector, ...], about("A device must match all of these.")] = ()


class DeviceClass(Object, frozen=True, kw_only=True):
    """A DeviceClass names a sort of devices that claims can ask for."""

    api_version: str = always("resource.k8s.io/v1")
    kind: str = always("DeviceClass")
    metadata: Annotated[ObjectMeta, about("Name, labels, owners and what the server records.")] = empty(ObjectMeta)
    spec: Annotated[DeviceClassSpec, about("Desired state.")] = empty(DeviceClassSpec)


class CapacityRequirements(ApiStruct, frozen=True, kw_only=True):
    """CapacityRequirements lists how much a request needs of a device's capacities."""

    requests: Annotated[dict[str, Quantity], about("The amounts, by the capacity's name.")] = {}


class DeviceDerivedAttribute(ApiStruct, frozen=True, kw_only=True):
    """A DeviceDerivedAttribute is an attribute that a request computes for each device."""

    expression: Annotated[str, about("The expression that computes it.")] = always("")
    name: Annotated[str, about("Its name.")] = always("")


class DeviceToleration(ApiStruct, frozen=True, kw_only=True):
    """A DeviceToleration lets a request have devices with a matching taint."""

    effect: Annotated[str | None, about("The effect to tolerate; unset: all.")] = None
    key: Annotated[str | None, about("Key of the taint; unset, with Exists: all.")] = None
    operator: Annotated[str | None, about("Equal, the default, or Exists.")] = None
    toleration_seconds: Annotated[
        Int64 | None, about("For how long a NoExecute taint is tolerated; unset: for ever.", zero_matters=True)
    ] = None
    value: Annotated[str | None, about("Value of the taint, for Equal.")] = None


class ExactDeviceRequest(ApiStruct, frozen=True, kw_only=True):
    """An ExactDeviceRequest asks for devices of one class."""

    admin_access: Annotated[
        bool | None,
        about("Whether the devices are only looked after, so that others can have them too.", zero_matters=True),
    ] = None
    allocation_mode: Annotated[str | None, about("ExactCount, the default, or All.")] = None
    capacity: Annotated[CapacityRequirements | None, about("How much of each device is needed.")] = None
    count: Annotated[Int64 | None, about("How many devices, for ExactCount; one unless set.")] = None
    derived_attributes: Annotated[
        tuple[DeviceDerivedAttribute, ...], about("Attributes that are computed for constraints.")
    ] = ()
    device_class_name: Annotated[str, about("The class.")] = always("")
    selectors: Annotated[tuple[DeviceSelector, ...], about("A device must match all of these too.")] = ()
    tolerations: Annotated[tuple[DeviceToleration, ...], about("Taints that the devices may have.")] = ()


class DeviceSubRequest(ApiStruct, frozen=True, kw_only=True):
    """A DeviceSubRequest is one of several ways to fulfil a request."""

    allocation_mode: Annotated[str | None, about("ExactCount, the default, or All.")] = None
    capacity: Annotated[CapacityRequirements | None, about("How much of each device is needed.")] = None
    count: Annotated[Int64 | None, about("How many devices, for ExactCount; one unless set.")] = None
    derived_attributes: Annotated[
        tuple[DeviceDerivedAttribute, ...], about("Attributes that are computed for constraints.")
    ] = ()
    device_class_name: Annotated[str, about("The class.")] = always("")
    name: Annotated[str, about("Name, unique in the request.")] = always("")
    selectors: Annotated[tuple[DeviceSelector, ...], about("A device must match all of these too.")] = ()
    tolerations: Annotated[tuple[DeviceToleration, ...], about("Taints that the devices may have.")] = ()


class DeviceRequest(ApiStruct, frozen=True, kw_only=True):
    """A DeviceRequest asks for devices, in one way or in the first possible of several."""

    exactly: Annotated[ExactDeviceRequest | None, about("The one way.")] = None
    first_available: Annotated[tuple[DeviceSubRequest, ...], about("The ways, the best first.")] = ()
    name: Annotated[str, about("Name, unique in the claim.")] = always("")


class DeviceConstraint(ApiStruct, frozen=True, kw_only=True):
    """A DeviceConstraint relates the devices of several requests to each other."""

    distinct_attribute: Annotated[str | None, about("An attribute in which all must differ.")] = None
    match_attribute: Annotated[str | None, about("An attribute in which all must agree.")] = None
    requests: Annotated[tuple[str, ...], about("The requests; unset: all.")] = ()


class DeviceClaimConfiguration(ApiStruct, frozen=True, kw_only=True):
    """A DeviceClaimConfiguration holds settings for the devices of some requests."""

    opaque: Annotated[OpaqueDeviceConfiguration | None, about("Settings for one driver.")] = None
    requests: Annotated[tuple[str, ...], about("The requests; unset: all.")] = ()


class DeviceClaim(ApiStruct, frozen=True, kw_only=True):
    """A DeviceClaim lists the requests of a claim."""

    config: Annotated[tuple[DeviceClaimConfiguration, ...], about("Settings for drivers.")] = ()
    constraints: Annotated[
        tuple[DeviceConstraint, ...], about("What the devices must have in common, or must not.")
    ] = ()
    requests: Annotated[tuple[DeviceRequest, ...], about("The requests, all of which must be fulfilled.")] = ()


class ResourceClaimSpec(ApiStruct, frozen=True, kw_only=True):
    """ResourceClaimSpec says what is claimed."""

    devices: Annotated[DeviceClaim, about("The devices.")] = empty(DeviceClaim)


class DeviceRequestAllocationResult(ApiStruct, frozen=True, kw_only=True):
    """A DeviceRequestAllocationResult names one allocated device."""

    admin_access: Annotated[bool | None, about("Whether it is only looked after.", zero_matters=True)] = None
    binding_conditions: Annotated[tuple[str, ...], about("Conditions that must be true before a pod is bound.")] = ()
    binding_failure_conditions: Annotated[tuple[str, ...], about("Conditions that end the wait for those.")] = ()
    consumed_capacity: Annotated[dict[str, Quantity], about("How much of a shared device is taken.")] = {}
    device: Annotated[str, about("Name of the device.")] = always("")
    driver: Annotated[str, about("Name of its driver.")] = always("")
    pool: Annotated[str, about("Name of its pool.")] = always("")
    request: Annotated[str, about("The request that it fulfils.")] = always("")
    share_id: Annotated[str | None, about("Tells the shares of one device apart.")] = None
    skip_node_operations: Annotated[
        tuple[str, ...], about("Calls on the node that the driver does not need.", list_type="set")
    ] = ()
    tolerations: Annotated[tuple[DeviceToleration, ...], about("The tolerations of the request.")] = ()


class DeviceAllocationConfiguration(ApiStruct, frozen=True, kw_only=True):
    """A DeviceAllocationConfiguration holds settings that came from the class or the claim."""

    opaque: Annotated[OpaqueDeviceConfiguration | None, about("Settings for one driver.")] = None
    requests: Annotated[tuple[str, ...], about("The requests; unset: all.")] = ()
    source: Annotated[str, about("FromClass or FromClaim.")] = always("")


class DeviceAllocationResult(ApiStruct, frozen=True, kw_only=True):
    """A DeviceAllocationResult lists the allocated devices."""

    config: Annotated[tuple[DeviceAllocationConfiguration, ...], about("Their settings.")] = ()
    results: Annotated[tuple[DeviceRequestAllocationResult, ...], about("The devices.")] = ()


class AllocationResult(ApiStruct, frozen=True, kw_only=True):
    """An AllocationResult says what a claim has got, and where."""

    allocation_timestamp: Annotated[Time | None, about("When it was allocated.")] = None
    devices: Annotated[DeviceAllocationResult, about("The devices.")] = empty(DeviceAllocationResult)
    node_selector: Annotated[NodeSelector | None, about("The nodes that reach them; unset: all.")] = None


class NetworkDeviceData(ApiStruct, frozen=True, kw_only=True):
    """NetworkDeviceData describes a network device in use."""

    hardware_address: Annotated[str | None, about("Its hardware address.")] = None
    interface_name: Annotated[str | None, about("Name of its interface.")] = None
    ips: Annotated[tuple[str, ...], about("Its addresses, each with its prefix length.")] = ()


class AllocatedDeviceStatus(ApiStruct, frozen=True, kw_only=True):
    """An AllocatedDeviceStatus is what a driver says of one allocated device."""

    conditions: Annotated[tuple[Condition, ...], about("Observations, one per type.", map_keys=("type",))] = ()
    data: Annotated[Any, about("Whatever else the driver says.")] = None
    device: Annotated[str, about("Name of the device.")] = always("")
    driver: Annotated[str, about("Name of its driver.")] = always("")
    network_data: Annotated[NetworkDeviceData | None, about("Details of a network device.")] = None
    pool: Annotated[str, about("Name of its pool.")] = always("")
    share_id: Annotated[str | None, about("Which share of the device.")] = None


class ResourceClaimConsumerReference(ApiStruct, frozen=True, kw_only=True):
    """A ResourceClaimConsumerReference names a user of a claim, in the claim's namespace."""

    api_group: Annotated[str | None, about("API group of the user.")] = None
    name: Annotated[str, about("Name of the user.")] = always("")
    resource: Annotated[str, about("Plural of its kind, such as pods.")] = always("")
    uid: Annotated[str, about("Uid of the user.")] = always("")


class ResourceClaimStatus(ApiStruct, frozen=True, kw_only=True):
    """ResourceClaimStatus says what a claim has got and who uses it."""

    allocation: Annotated[AllocationResult | None, about("What it has got.")] = None
    devices: Annotated[
        tuple[AllocatedDeviceStatus, ...],
        about("What drivers say of the devices.", map_keys=("driver", "device", "pool", "shareID")),
    ] = ()
    reserved_for: Annotated[
        tuple[ResourceClaimConsumerReference, ...], about("Who may use it now.", merge_key="uid")
    ] = ()


class ResourceClaim(Object, frozen=True, kw_only=True):
    """A ResourceClaim asks for devices."""

    api_version: str = always("resource.k8s.io/v1")
    kind: str = always("ResourceClaim")
    metadata: Annotated[ObjectMeta, about("Name, labels, owners and what the server records.")] = empty(ObjectMeta)
    spec: Annotated[ResourceClaimSpec, about("Desired state.")] = empty(ResourceClaimSpec)
    status: Annotated[ResourceClaimStatus, about("Observed state; set by the system, not by users.")] = empty(
        ResourceClaimStatus
    )


class ResourceClaimTemplateSpec(ApiStruct, frozen=True, kw_only=True):
    """ResourceClaimTemplateSpec describes the claims that are made from a template."""

    metadata: Annotated[ObjectMeta, about("Their labels and annotations.")] = empty(ObjectMeta)
    spec: Annotated[ResourceClaimSpec, about("What they claim.")] = empty(ResourceClaimSpec)


class ResourceClaimTemplate(Object, frozen=True, kw_only=True):
    """A ResourceClaimTemplate describes a claim of which each pod gets its own."""

    api_version: str = always("resource.k8s.io/v1")
    kind: str = always("ResourceClaimTemplate")
    metadata: Annotated[ObjectMeta, about("Name, labels, owners and what the server records.")] = empty(ObjectMeta)
    spec: Annotated[ResourceClaimTemplateSpec, about("Desired state.")] = empty(ResourceClaimTemplateSpec)
