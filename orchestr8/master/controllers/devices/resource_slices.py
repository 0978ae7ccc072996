"""Publish the devices that nodes report as ResourceSlices, with a DeviceClass for each resource. Pure.

A DeviceClass that a user created with the same name is left unchanged.
Source: Kubernetes, "Dynamic Resource Allocation". There the drivers do this.
"""

from __future__ import annotations

from collections.abc import Iterator

from orchestr8.api.cluster.node import Node
from orchestr8.api.devices.claims import CELDeviceSelector, DeviceClass, DeviceClassSpec, DeviceSelector
from orchestr8.api.devices.node_devices import DRIVER, attribute_text, class_name, device_name
from orchestr8.api.devices.slices import Device, DeviceAttribute, ResourcePool, ResourceSlice, ResourceSliceSpec
from orchestr8.api.fields import change
from orchestr8.api.meta import ObjectMeta, owner_reference, with_metadata
from orchestr8.api.validation import syntax
from orchestr8.master.controllers import Moment
from orchestr8.store.command import Key
from orchestr8.store.plan import Create, Plan, Remove, Update, Write
from orchestr8.store.view import Change, View

WATCHED_KINDS = ("Node", "ResourceSlice", "DeviceClass")
_CLASSES = Key("DeviceClass", "", "")  # one key for all classes
_MANAGED_LABELS = {"app.kubernetes.io/managed-by": DRIVER}
_SLICE_DEVICES = 128
_POOL_DEVICES_MAX = 32 * _SLICE_DEVICES  # so that one transaction can replace a whole pool


def decide(view: View, key: Key, now: Moment) -> Plan:
    """Reconcile the slices of one node, or all DeviceClasses."""
    writes = tuple(_class_writes(view) if key == _CLASSES else _slice_writes(view, key.name))
    return Plan(writes)


def affected(changed: Change, view: View) -> Iterator[Key]:
    before, after = (side.obj if side is not None else None for side in (changed.before, changed.after))
    match after or before:
        case Node():
            old, new = (each.status.devices if isinstance(each, Node) else {} for each in (before, after))
            if old != new:
                yield from (changed.key, _CLASSES)
        case ResourceSlice(spec=spec) if spec.driver == DRIVER and spec.node_name:
            yield Key("Node", "", spec.node_name)
        case DeviceClass():
            yield _CLASSES


def all_keys(view: View) -> Iterator[Key]:
    yield _CLASSES
    yield from (Key("Node", "", node.metadata.name) for node in view.list(Node) if node.status.devices)
    for each in view.list(ResourceSlice):
        if each.spec.driver == DRIVER and each.spec.node_name:
            yield Key("Node", "", each.spec.node_name)


def _resources(node: Node) -> list[str]:
    """Return the node's resources with valid extended resource names, which need no escaping in CEL expressions."""
    return sorted(name for name in node.status.devices if "/" in name and not syntax.qualified_name(name))


def _slice_writes(view: View, node_name: str) -> Iterator[Write]:
    stored = {
        each.metadata.name: each
        for each in view.list(ResourceSlice)
        if (each.spec.driver, each.spec.node_name) == (DRIVER, node_name)
    }
    node = view.get(Node, "", node_name)
    generation = max((each.spec.pool.generation for each in stored.values()), default=0)
    if {name: each.spec for name, each in stored.items()} == _pool(node, generation):
        return
    desired = _pool(node, generation + 1)
    yield from (Remove(each) for name, each in stored.items() if name not in desired)
    owners = (owner_reference(node),) if node is not None else ()
    for name, spec in desired.items():
        if name in stored:
            yield Update(with_metadata(change(stored[name], spec=spec), owner_references=owners))
        else:
            yield Create(ResourceSlice(metadata=ObjectMeta(name=name, owner_references=owners), spec=spec))


def _pool(node: Node | None, generation: int) -> dict[str, ResourceSliceSpec]:
    """Return the desired slices of a node, by name."""
    if node is None:
        return {}
    name = node.metadata.name
    units = [(resource, unit_id) for resource in _resources(node) for unit_id in node.status.devices[resource]]
    devices = tuple(_device(*unit) for unit in list(dict.fromkeys(units))[:_POOL_DEVICES_MAX])
    parts = [devices[start : start + _SLICE_DEVICES] for start in range(0, len(devices), _SLICE_DEVICES)]
    pool = ResourcePool(name=name, generation=generation, resource_slice_count=len(parts))
    return {
        f"{name}-{index}.{DRIVER}": ResourceSliceSpec(driver=DRIVER, node_name=name, pool=pool, devices=part)
        for index, part in enumerate(parts)
    }


def _device(resource: str, unit_id: str) -> Device:
    values = {"resource": resource, "id": unit_id}
    attributes = {name: DeviceAttribute(string=attribute_text(text)) for name, text in values.items()}
    return Device(name=device_name(resource, unit_id), attributes=attributes)


def _class_writes(view: View) -> Iterator[Write]:
    desired = {class_name(resource): resource for node in view.list(Node) for resource in _resources(node)}
    for each in view.list(DeviceClass):
        if desired.pop(each.metadata.name, None) is None and _MANAGED_LABELS.items() <= each.metadata.labels.items():
            yield Remove(each)
    for name, resource in desired.items():
        text = f'device.driver == "{DRIVER}" && device.attributes["{DRIVER}"].resource == "{attribute_text(resource)}"'
        spec = DeviceClassSpec(selectors=(DeviceSelector(cel=CELDeviceSelector(expression=text)),))
        yield Create(DeviceClass(metadata=ObjectMeta(name=name, labels=_MANAGED_LABELS), spec=spec))
