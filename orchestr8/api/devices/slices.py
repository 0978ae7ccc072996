"""ResourceSlice, by which drivers publish devices, and DeviceTaintRule, which taints devices.

Source: the Kubernetes API reference, resource.k8s.io/v1.
"""

from __future__ import annotations

from typing import Annotated

from orchestr8.api.fields import ApiStruct, Int64, Quantity, Time, about, always, empty
from orchestr8.api.meta import Condition, Object, ObjectMeta
from orchestr8.api.pods.placement import NodeSelector


class DeviceAttribute(ApiStruct, frozen=True, kw_only=True):
    """A DeviceAttribute is one property of a device. Exactly one field is set."""

    bool_: Annotated[bool | None, about("A boolean.", zero_matters=True)] = None
    bools: Annotated[tuple[bool, ...], about("A list of booleans.")] = ()
    int_: Annotated[Int64 | None, about("An integer.", zero_matters=True)] = None
    ints: Annotated[tuple[Int64, ...], about("A list of integers.")] = ()
    string: Annotated[str | None, about("A string of at most 64 characters.", zero_matters=True)] = None
    strings: Annotated[tuple[str, ...], about("A list of strings.")] = ()
    version: Annotated[str | None, about("A semantic version.", zero_matters=True)] = None
    versions: Annotated[tuple[str, ...], about("A list of semantic versions.")] = ()


class CapacityRequestPolicyRange(ApiStruct, frozen=True, kw_only=True):
    """A CapacityRequestPolicyRange limits how much of a capacity one request can consume."""

    max: Annotated[Quantity | None, about("Maximum amount.")] = None
    min: Annotated[Quantity | None, about("Minimum amount.")] = None
    step: Annotated[Quantity | None, about("Amounts are rounded up to min plus a multiple of this value.")] = None


class CapacityRequestPolicy(ApiStruct, frozen=True, kw_only=True):
    """A CapacityRequestPolicy describes the amounts in which a capacity can be requested."""

    default: Annotated[Quantity | None, about("Amount consumed by a request that specifies none.")] = None
    valid_range: Annotated[CapacityRequestPolicyRange | None, about("Range of allowed amounts.")] = None
    valid_values: Annotated[tuple[Quantity, ...], about("Allowed amounts, in ascending order.")] = ()


class DeviceCapacity(ApiStruct, frozen=True, kw_only=True):
    """A DeviceCapacity is an amount that a device has, such as its memory."""

    request_policy: Annotated[
        CapacityRequestPolicy | None, about("Amounts in which the capacity can be requested.")
    ] = None
    value: Annotated[Quantity, about("Total amount.")] = always("0")


class Counter(ApiStruct, frozen=True, kw_only=True):
    """A Counter is a quantity that several devices share."""

    value: Annotated[Quantity, about("Amount of the counter.")] = always("")


class CounterSet(ApiStruct, frozen=True, kw_only=True):
    """A CounterSet is a named set of counters shared by the partitions of one physical device."""

    counters: Annotated[dict[str, Counter], about("The counters, by name.")] = {}
    name: Annotated[str, about("Name of the counter set.")] = always("")


class DeviceCounterConsumption(ApiStruct, frozen=True, kw_only=True):
    """A DeviceCounterConsumption describes how much an allocated device consumes from a counter set."""

    compatibility_groups: Annotated[
        tuple[str, ...], about("Devices that use the set concurrently must share one of these groups.")
    ] = ()
    counter_set: Annotated[str, about("Name of the counter set.")] = always("")
    counters: Annotated[dict[str, Counter], about("Consumed amounts, by counter name.")] = {}


class NodeAllocatableMapping(ApiStruct, frozen=True, kw_only=True):
    """A NodeAllocatableMapping describes how much of a node resource a device represents."""

    capacity_key: Annotated[str | None, about("Name of the device capacity to count.")] = None
    capacity_multiplier: Annotated[Quantity | None, about("Amount per unit of that capacity.")] = None
    device_multiplier: Annotated[Quantity | None, about("Amount per device.")] = None


class NodeAllocatableOverhead(ApiStruct, frozen=True, kw_only=True):
    """NodeAllocatableOverhead is the amount of a node resource that using a device costs."""

    per_container: Annotated[Quantity | None, about("Amount per container.")] = None
    per_pod: Annotated[Quantity | None, about("Amount per pod.")] = None


class NodeAllocatableResource(ApiStruct, frozen=True, kw_only=True):
    """A NodeAllocatableResource relates a device to one resource of its node."""

    mapping: Annotated[NodeAllocatableMapping | None, about("Amount of the resource that the device represents.")] = (
        None
    )
    overhead: Annotated[NodeAllocatableOverhead | None, about("Additional amount that using the device costs.")] = None


class DeviceTaint(ApiStruct, frozen=True, kw_only=True):
    """A DeviceTaint keeps claims that do not tolerate it away from a device."""

    effect: Annotated[str, about("None, NoSchedule or NoExecute.")] = always("")
    key: Annotated[str, about("Key of the taint, in label key syntax.")] = always("")
    time_added: Annotated[Time | None, about("Time at which the taint was added.")] = None
    value: Annotated[str | None, about("Value of the taint, in label value syntax.")] = None


class Device(ApiStruct, frozen=True, kw_only=True):
    """A Device is one piece of hardware that can be allocated."""

    all_nodes: Annotated[
        bool | None,
        about("Whether all nodes can access the device. Requires perDeviceNodeSelection.", zero_matters=True),
    ] = None
    allow_multiple_allocations: Annotated[
        bool | None, about("Whether several requests can share the device.", zero_matters=True)
    ] = None
    attributes: Annotated[dict[str, DeviceAttribute], about("Attributes that selectors can match.")] = {}
    binding_conditions: Annotated[tuple[str, ...], about("Conditions that must be true before a pod is bound.")] = ()
    binding_failure_conditions: Annotated[
        tuple[str, ...], about("Conditions that indicate that binding has failed.")
    ] = ()
    binds_to_node: Annotated[
        bool | None, about("Whether an allocation is valid only on the node that it was made for.", zero_matters=True)
    ] = None
    capacity: Annotated[dict[str, DeviceCapacity], about("Capacities of the device.")] = {}
    consumes_counters: Annotated[
        tuple[DeviceCounterConsumption, ...], about("Amounts that the device consumes from shared counters.")
    ] = ()
    name: Annotated[str, about("Name, unique in the pool.")] = always("")
    node_allocatable_resources: Annotated[
        dict[str, NodeAllocatableResource], about("How the device relates to the node's own resources.")
    ] = {}
    node_name: Annotated[str | None, about("Node that has the device. Requires perDeviceNodeSelection.")] = None
    node_selector: Annotated[
        NodeSelector | None, about("Nodes that can access the device. Requires perDeviceNodeSelection.")
    ] = None
    taints: Annotated[tuple[DeviceTaint, ...], about("Taints of the device.")] = ()


class ResourcePool(ApiStruct, frozen=True, kw_only=True):
    """A ResourcePool identifies the pool that a slice belongs to."""

    generation: Annotated[Int64, about("Increases with each change to the pool. Older slices are ignored.")] = always(0)
    name: Annotated[str, about("Name of the pool, unique per driver. Often the node's name.")] = always("")
    resource_slice_count: Annotated[Int64, about("Number of slices in this generation.")] = always(0)


class ResourceSliceSpec(ApiStruct, frozen=True, kw_only=True):
    """ResourceSliceSpec lists devices of one pool and the nodes that can access them."""

    all_nodes: Annotated[bool | None, about("Whether all nodes can access the devices.", zero_matters=True)] = None
    devices: Annotated[tuple[Device, ...], about("The devices, at most 128.")] = ()
    driver: Annotated[str, about("Name of the driver.")] = always("")
    node_name: Annotated[str | None, about("The node that has the devices.")] = None
    node_selector: Annotated[NodeSelector | None, about("Nodes that can access the devices.")] = None
    partition_type_attribute: Annotated[str | None, about("Attribute that identifies the partition type.")] = None
    per_device_node_selection: Annotated[
        bool | None, about("Whether each device specifies its own nodes.", zero_matters=True)
    ] = None
    pool: Annotated[ResourcePool, about("Pool that the slice belongs to.")] = empty(ResourcePool)
    shared_counters: Annotated[tuple[CounterSet, ...], about("Counters that the pool's devices share.")] = ()
    skip_node_operations: Annotated[
        tuple[str, ...], about("Node operations that the driver does not need.", list_type="set")
    ] = ()


class ResourceSlice(Object, frozen=True, kw_only=True):
    """A ResourceSlice publishes devices of one driver."""

    api_version: str = always("resource.k8s.io/v1")
    kind: str = always("ResourceSlice")
    metadata: Annotated[ObjectMeta, about("Name, labels, owners and other object metadata.")] = empty(ObjectMeta)
    spec: Annotated[ResourceSliceSpec, about("Desired state.")] = empty(ResourceSliceSpec)


class DeviceTaintSelector(ApiStruct, frozen=True, kw_only=True):
    """A DeviceTaintSelector selects the devices that match all of its fields."""

    device: Annotated[str | None, about("Name of the device.")] = None
    driver: Annotated[str | None, about("Name of the driver.")] = None
    pool: Annotated[str | None, about("Name of the pool.")] = None


class DeviceTaintRuleSpec(ApiStruct, frozen=True, kw_only=True):
    """DeviceTaintRuleSpec describes a taint and the devices to apply it to."""

    device_selector: Annotated[DeviceTaintSelector | None, about("Devices to taint. Unset selects none.")] = None
    taint: Annotated[DeviceTaint, about("Taint to apply.")] = empty(DeviceTaint)


class DeviceTaintRuleStatus(ApiStruct, frozen=True, kw_only=True):
    """DeviceTaintRuleStatus holds the conditions of a rule."""

    conditions: Annotated[tuple[Condition, ...], about("Current conditions, one per type.", merge_key="type")] = ()


class DeviceTaintRule(Object, frozen=True, kw_only=True):
    """A DeviceTaintRule applies a taint to devices as if their driver had set it."""

    api_version: str = always("resource.k8s.io/v1")
    kind: str = always("DeviceTaintRule")
    metadata: Annotated[ObjectMeta, about("Name, labels, owners and other object metadata.")] = empty(ObjectMeta)
    spec: Annotated[DeviceTaintRuleSpec, about("Desired state.")] = empty(DeviceTaintRuleSpec)
    status: Annotated[DeviceTaintRuleStatus, about("Observed state. Set by the system, not by users.")] = empty(
        DeviceTaintRuleStatus
    )
