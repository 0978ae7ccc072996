"""Define the devices that drivers publish: ResourceSlice, and DeviceTaintRule, which taints some of them.

Source: the Kubernetes API reference, resource.k8s.io/v1.
"""

from __future__ import annotations

from typing import Annotated

from orchestr8.api.fields import ApiStruct, Int64, Quantity, Time, about, always, empty
from orchestr8.api.meta import Condition, Object, ObjectMeta
from orchestr8.api.pods.placement import NodeSelector


class DeviceAttribute(ApiStruct, frozen=True, kw_only=True):
    """A DeviceAttribute is one fact about a device. It has one field set."""

    bool_: Annotated[bool | None, about("True or false.", zero_matters=True)] = None
    bools: Annotated[tuple[bool, ...], about("Several truth values.")] = ()
    int_: Annotated[Int64 | None, about("A number.", zero_matters=True)] = None
    ints: Annotated[tuple[Int64, ...], about("Several numbers.")] = ()
    string: Annotated[str | None, about("A text of at most 64 characters.", zero_matters=True)] = None
    strings: Annotated[tuple[str, ...], about("Several texts.")] = ()
    version: Annotated[str | None, about("A semantic version.", zero_matters=True)] = None
    versions: Annotated[tuple[str, ...], about("Several semantic versions.")] = ()


class CapacityRequestPolicyRange(ApiStruct, frozen=True, kw_only=True):
    """A CapacityRequestPolicyRange bounds how much of a capacity one request takes."""

    max: Annotated[Quantity | None, about("The most.")] = None
    min: Annotated[Quantity | None, about("The least.")] = None
    step: Annotated[Quantity | None, about("Amounts are rounded up to the least plus a multiple of this.")] = None


class CapacityRequestPolicy(ApiStruct, frozen=True, kw_only=True):
    """A CapacityRequestPolicy says in which amounts a capacity is shared."""

    default: Annotated[Quantity | None, about("What a request takes that names no amount.")] = None
    valid_range: Annotated[CapacityRequestPolicyRange | None, about("The range of amounts.")] = None
    valid_values: Annotated[tuple[Quantity, ...], about("The amounts, in ascending order.")] = ()


class DeviceCapacity(ApiStruct, frozen=True, kw_only=True):
    """A DeviceCapacity is an amount that a device has, such as its memory."""

    request_policy: Annotated[CapacityRequestPolicy | None, about("In which amounts it is shared.")] = None
    value: Annotated[Quantity, about("The amount.")] = always("0")


class Counter(ApiStruct, frozen=True, kw_only=True):
    """A Counter is an amount that several devices draw on."""

    value: Annotated[Quantity, about("The amount.")] = always("")


class CounterSet(ApiStruct, frozen=True, kw_only=True):
    """A CounterSet names counters that the parts of one piece of hardware share."""

    counters: Annotated[dict[str, Counter], about("The counters, by name.")] = {}
    name: Annotated[str, about("Name of the set.")] = always("")


class DeviceCounterConsumption(ApiStruct, frozen=True, kw_only=True):
    """A DeviceCounterConsumption says what a device in use takes from a set of counters."""

    compatibility_groups: Annotated[
        tuple[str, ...], about("Devices that draw on the set at the same time must have one of these in common.")
    ] = ()
    counter_set: Annotated[str, about("Name of the set.")] = always("")
    counters: Annotated[dict[str, Counter], about("The amounts, by the counter's name.")] = {}


class NodeAllocatableMapping(ApiStruct, frozen=True, kw_only=True):
    """A NodeAllocatableMapping says how much of a node's resource a device stands for."""

    capacity_key: Annotated[str | None, about("The capacity of the device that is counted.")] = None
    capacity_multiplier: Annotated[Quantity | None, about("The amount for each unit of that capacity.")] = None
    device_multiplier: Annotated[Quantity | None, about("The amount for each device.")] = None


class NodeAllocatableOverhead(ApiStruct, frozen=True, kw_only=True):
    """NodeAllocatableOverhead is what the use of a device takes of a node's resource."""

    per_container: Annotated[Quantity | None, about("The amount for each container.")] = None
    per_pod: Annotated[Quantity | None, about("The amount for each pod.")] = None


class NodeAllocatableResource(ApiStruct, frozen=True, kw_only=True):
    """A NodeAllocatableResource relates a device to one resource of its node."""

    mapping: Annotated[NodeAllocatableMapping | None, about("How much of the resource the device stands for.")] = None
    overhead: Annotated[NodeAllocatableOverhead | None, about("What its use takes besides.")] = None


class DeviceTaint(ApiStruct, frozen=True, kw_only=True):
    """A DeviceTaint keeps claims that do not tolerate it away from a device."""

    effect: Annotated[str, about("None, NoSchedule or NoExecute.")] = always("")
    key: Annotated[str, about("Key, of the form of a label's.")] = always("")
    time_added: Annotated[Time | None, about("Since when the device has the taint.")] = None
    value: Annotated[str | None, about("Value, of the form of a label's.")] = None


class Device(ApiStruct, frozen=True, kw_only=True):
    """A Device is one piece of hardware that can be allocated."""

    all_nodes: Annotated[
        bool | None, about("Whether every node reaches it; only with perDeviceNodeSelection.", zero_matters=True)
    ] = None
    allow_multiple_allocations: Annotated[
        bool | None, about("Whether several requests can share it.", zero_matters=True)
    ] = None
    attributes: Annotated[dict[str, DeviceAttribute], about("Facts to select it by.")] = {}
    binding_conditions: Annotated[tuple[str, ...], about("Conditions that must be true before a pod is bound.")] = ()
    binding_failure_conditions: Annotated[tuple[str, ...], about("Conditions that end the wait for those.")] = ()
    binds_to_node: Annotated[
        bool | None, about("Whether an allocation holds only for the node that it was made for.", zero_matters=True)
    ] = None
    capacity: Annotated[dict[str, DeviceCapacity], about("Amounts that it has.")] = {}
    consumes_counters: Annotated[
        tuple[DeviceCounterConsumption, ...], about("What it takes from shared counters.")
    ] = ()
    name: Annotated[str, about("Name, unique in the pool.")] = always("")
    node_allocatable_resources: Annotated[
        dict[str, NodeAllocatableResource], about("What it means for the node's own resources.")
    ] = {}
    node_name: Annotated[str | None, about("The node that has it; only with perDeviceNodeSelection.")] = None
    node_selector: Annotated[
        NodeSelector | None, about("The nodes that reach it; only with perDeviceNodeSelection.")
    ] = None
    taints: Annotated[tuple[DeviceTaint, ...], about("Its taints.")] = ()


class ResourcePool(ApiStruct, frozen=True, kw_only=True):
    """A ResourcePool names the pool that a slice is a part of."""

    generation: Annotated[Int64, about("Rises with each change of the pool; only slices of the highest count.")] = (
        always(0)
    )
    name: Annotated[str, about("Name, unique for the driver; often the node's.")] = always("")
    resource_slice_count: Annotated[Int64, about("How many slices this generation has.")] = always(0)


class ResourceSliceSpec(ApiStruct, frozen=True, kw_only=True):
    """ResourceSliceSpec lists devices of one pool and says which nodes reach them."""

    all_nodes: Annotated[bool | None, about("Whether every node reaches the devices.", zero_matters=True)] = None
    devices: Annotated[tuple[Device, ...], about("The devices, at most 128.")] = ()
    driver: Annotated[str, about("Name of the driver.")] = always("")
    node_name: Annotated[str | None, about("The node that has the devices.")] = None
    node_selector: Annotated[NodeSelector | None, about("The nodes that reach the devices.")] = None
    partition_type_attribute: Annotated[
        str | None, about("The attribute that tells the sorts of partitions apart.")
    ] = None
    per_device_node_selection: Annotated[
        bool | None, about("Whether each device names its nodes itself.", zero_matters=True)
    ] = None
    pool: Annotated[ResourcePool, about("The pool.")] = empty(ResourcePool)
    shared_counters: Annotated[tuple[CounterSet, ...], about("Counters that devices of the pool draw on.")] = ()
    skip_node_operations: Annotated[
        tuple[str, ...], about("Calls on the node that the driver does not need.", list_type="set")
    ] = ()


class ResourceSlice(Object, frozen=True, kw_only=True):
    """A ResourceSlice publishes devices of one driver."""

    api_version: str = always("resource.k8s.io/v1")
    kind: str = always("ResourceSlice")
    metadata: Annotated[ObjectMeta, about("Name, labels, owners and what the server records.")] = empty(ObjectMeta)
    spec: Annotated[ResourceSliceSpec, about("Desired state.")] = empty(ResourceSliceSpec)


class DeviceTaintSelector(ApiStruct, frozen=True, kw_only=True):
    """A DeviceTaintSelector selects the devices that match all of its fields."""

    device: Annotated[str | None, about("Name of the device.")] = None
    driver: Annotated[str | None, about("Name of the driver.")] = None
    pool: Annotated[str | None, about("Name of the pool.")] = None


class DeviceTaintRuleSpec(ApiStruct, frozen=True, kw_only=True):
    """DeviceTaintRuleSpec says which devices get which taint."""

    device_selector: Annotated[DeviceTaintSelector | None, about("The devices; unset: none.")] = None
    taint: Annotated[DeviceTaint, about("The taint.")] = empty(DeviceTaint)


class DeviceTaintRuleStatus(ApiStruct, frozen=True, kw_only=True):
    """DeviceTaintRuleStatus holds the conditions of a rule."""

    conditions: Annotated[tuple[Condition, ...], about("Observations, one per type.", merge_key="type")] = ()


class DeviceTaintRule(Object, frozen=True, kw_only=True):
    """A DeviceTaintRule taints devices as if their driver had."""

    api_version: str = always("resource.k8s.io/v1")
    kind: str = always("DeviceTaintRule")
    metadata: Annotated[ObjectMeta, about("Name, labels, owners and what the server records.")] = empty(ObjectMeta)
    spec: Annotated[DeviceTaintRuleSpec, about("Desired state.")] = empty(DeviceTaintRuleSpec)
    status: Annotated[DeviceTaintRuleStatus, about("Observed state; set by the system, not by users.")] = empty(
        DeviceTaintRuleStatus
    )
