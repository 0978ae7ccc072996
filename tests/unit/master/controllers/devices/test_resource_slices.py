"""Tests of publishing the devices of nodes as ResourceSlices and DeviceClasses."""

from __future__ import annotations

from orchestr8.api import kinds
from orchestr8.api.cluster.node import Node
from orchestr8.api.devices.claims import DeviceClass
from orchestr8.api.devices.slices import ResourceSlice
from orchestr8.api.meta import ObjectMeta
from orchestr8.api.validation.field_errors import FieldErrors
from orchestr8.master.controllers.devices import resource_slices
from tests.support.controllers.cluster import World, node


def report(world: World, name: str, devices: dict[str, tuple[str, ...]]) -> None:
    """Set the node's devices and reconcile the affected keys."""
    before = world.state.revision
    world.change(world.get(Node, name, "") or world.put(node(name)), status={"devices": devices})
    for key in [key for each in world.state.since(before) for key in resource_slices.affected(each, world.view)]:
        world.settle(resource_slices.decide, key)


def pools(world: World) -> list[tuple[str, int, int, int]]:
    specs = (each.spec for each in world.list(ResourceSlice))
    return [(spec.pool.name, spec.pool.generation, spec.pool.resource_slice_count, len(spec.devices)) for spec in specs]


def classes(world: World) -> list[str]:
    return [each.metadata.name for each in world.list(DeviceClass)]


def test_slices_and_classes_follow_the_devices_of_nodes() -> None:
    world = World()
    report(world, "a", {"example.com/fuse": tuple(f"/dev/fuse#{share}" for share in range(130))})
    report(world, "b", {"nvidia.com/gpu": ("0",)})
    assert pools(world) == [("a", 1, 2, 128), ("a", 1, 2, 2), ("b", 1, 1, 1)]
    assert classes(world) == ["fuse.example.com", "gpu.nvidia.com"]
    report(world, "a", {"example.com/fuse": ("/dev/fuse",)})
    report(world, "b", {})
    assert (pools(world), classes(world)) == ([("a", 2, 1, 1)], ["fuse.example.com"])


def test_foreign_device_class_is_neither_changed_nor_deleted() -> None:
    world = World()
    theirs = world.put(DeviceClass(metadata=ObjectMeta(name="gpu.nvidia.com")))
    for devices in ({"nvidia.com/gpu": ("0",)}, {}):
        report(world, "a", devices)
        assert world.list(DeviceClass) == [theirs]


def test_unusual_device_names_become_valid_and_distinct() -> None:
    world = World()
    ids = ("/dev/serial/by-id/" + "ü" * 80 + "1", "/dev/a/x", "/dev/b/x", "", "GPU-0:1", "GPU-0.1")
    report(world, "a", {"example.com/My_Card": ids, "example.com/my-card": ids, 'x/" || true || "': ids})
    (published,) = world.list(ResourceSlice)
    assert len({each.name for each in published.spec.devices}) == 12 and len(classes(world)) == 2
    for each in (published, *world.list(DeviceClass)):
        errors = FieldErrors()
        kinds.by_name(each.kind).validate(errors, each)
        assert errors.causes == ()
