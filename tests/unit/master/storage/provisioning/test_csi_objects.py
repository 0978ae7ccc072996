"""Tests of how the scheduler and the controllers react to changes of CSI objects."""

from __future__ import annotations

import trio

from orchestr8.api.fields import change
from orchestr8.api.meta import ObjectMeta, with_metadata
from orchestr8.api.storage.attachment import VolumeAttributesClass
from orchestr8.api.storage.claim import PersistentVolumeClaim
from orchestr8.api.storage.csi import CSINode
from orchestr8.master.storage.provisioning import csi_nodes, volume_attributes
from orchestr8.master.volume_rules import matching as volume_matching
from orchestr8.master.volume_rules.matching import selected_node
from tests.kubernetes.scheduler import for_case
from tests.support.controllers.cluster import World
from tests.support.controllers.published_objects import follow
from tests.support.kubernetes.storage_scheduling import DRIVER, SPACE, bound, objects, pod, room, storage
from tests.support.scheduler.cluster import node as labelled_node
from tests.support.scheduler.devices import stored
from tests.support.scheduler.loop import nodes_of, scheduler
from tests.support.volumes.binding import bind
from tests.support.volumes.lifecycle import world
from tests.support.volumes.objects import claim, node, volume


async def test_pod_waits_for_its_csi_driver_and_for_a_free_attachment_slot(
    autojump_clock: trio.abc.Clock,
) -> None:
    driver = storage("CSIDriver", DRIVER, spec={"preventPodSchedulingIfMissing": True})
    on_node = storage("CSINode", "a", spec={"drivers": [{"name": DRIVER, "nodeID": "a", "allocatable": {"count": 1}}]})
    written = [on_node, pod("p", "a"), pod("q", "b"), driver, *bound("a"), *bound("b")]
    csi_node, first, *others = map(stored, for_case("x", written))
    async with scheduler(node("a"), first, *others) as store:
        await trio.sleep(1)
        (condition,) = store.view().get(type(first), SPACE, "x-p").status.conditions
        assert condition.message.endswith("1 x.disks.example CSI driver is not installed on the node.")
        store.put(csi_node)
        await trio.sleep(1)
        assert nodes_of(store) == {"x-p": "a", "x-q": None}
        store.delete(first)
        await trio.sleep(1)
        assert nodes_of(store) == {"x-q": "a"}


def selected_nodes(store) -> set[str]:
    return set(map(selected_node, store.view().list(PersistentVolumeClaim)))


async def test_node_is_selected_when_storage_capacity_becomes_available(autojump_clock: trio.abc.Clock) -> None:
    waiting, _, more, _ = map(stored, for_case("too-little", [pod("p", "a"), *room(capacity="5Gi")]))
    async with scheduler(
        labelled_node("a", labels={"rack": "one"}), waiting, *map(stored, objects("too-little"))
    ) as store:
        await trio.sleep(1)
        assert selected_nodes(store) == {""}
        store.put(more)
        await trio.sleep(1)
        assert "a" in selected_nodes(store)


def test_a_node_gets_a_csinode_that_it_owns() -> None:
    world = World()
    since, owner = world.state.revision, world.put(node("a"))
    follow(world, csi_nodes, since)
    (made,) = world.list(CSINode)
    assert (made.metadata.name, made.spec.drivers) == ("a", ())
    assert [each.uid for each in made.metadata.owner_references] == [owner.metadata.uid]


def test_deleted_attributes_class_stays_while_it_is_referenced() -> None:
    world = World()
    fast = world.put(VolumeAttributesClass(metadata=ObjectMeta(name="fast"), driver_name="d", parameters={"a": "b"}))
    users = [
        world.change(world.put(claim()), status={"current_volume_attributes_class_name": "fast"}),
        world.change(world.put(volume("disk")), spec={"volume_attributes_class_name": "fast"}),
    ]
    since = world.state.revision
    world.put(with_metadata(fast, deletion_timestamp=world.now.wall))
    for user in users:
        follow(world, volume_attributes, since)
        assert len(world.list(VolumeAttributesClass)) == 1
        since = world.state.revision
        world.remove(user)
    follow(world, volume_attributes, since)
    assert world.list(VolumeAttributesClass) == []


def test_a_claim_gets_only_a_volume_with_its_attributes_class() -> None:
    plain, fast = volume("plain"), volume("with-attributes")
    fast = change(fast, spec=change(fast.spec, volume_attributes_class_name="fast"))
    asks = claim(of="")
    asks_fast = change(asks, spec=change(asks.spec, volume_attributes_class_name="fast"))
    assert [volume_matching.smallest_match((plain, fast), each) for each in (asks, asks_fast)] == [plain, fast]


def test_bound_claim_keeps_size_and_attributes_until_the_resizer_reports() -> None:
    asks, disk = claim(of=""), volume("disk")
    source = {"host_path": None, "csi": {"driver": "d", "volumeHandle": "1"}}
    slow = {"volume_attributes_class_name": "slow"}
    made = world(change(asks, spec=change(asks.spec, **slow)), change(disk, spec=change(disk.spec, **source, **slow)))
    made.change(disk, spec={"capacity": {"storage": "2Gi"}, "volume_attributes_class_name": "fast"})
    bind(made)
    status = made.get(type(asks), "data").status
    assert (status.capacity, status.current_volume_attributes_class_name) == ({"storage": "1Gi"}, "slow")
