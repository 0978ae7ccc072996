"""Tests of moving, restoring, undeleting and listing replicated volumes."""

from __future__ import annotations

import datetime as dt

import pytest
from msgspec.structs import replace

from orchestr8.api.storage import volume as storage
from orchestr8.api.storage.layout import layout_of
from orchestr8.api.storage.replication import REPLICATION_FINALIZER, read_replication, with_replication
from orchestr8.api.storage.trash_entry import DELETED, MOVED, TrashEntry, origin_of
from orchestr8.api.storage.trash_messages import TrashItem, TrashSurvey
from orchestr8.errors import BadRequest, Unavailable
from orchestr8.master.operations.progress import Progress
from orchestr8.master.storage.transfer import placement
from orchestr8.master.storage.transfer.manager import VolumeDataManager
from orchestr8.master.storage.trash.undelete import recreated_volume
from tests.support.volumes.objects import claim
from tests.support.volumes.protectable import CLASSES, VOLUME, ProtectableClaim, node


def protected(class_name: str = "disk") -> ProtectableClaim:
    world = ProtectableClaim(class_name)
    world.replicate()
    world.store.put(node("w3"))
    return world


async def restore(world: ProtectableClaim, to: str = "") -> None:
    deps, destination = world.api.deps, placement.destination(world.store.view(), world.volume, to)
    manager, failure = VolumeDataManager(deps.store, deps.sessions, deps.clock, deps.names), None
    async with world.running():
        try:
            await manager.restore_trash(world.volume, destination, "trash-1", Progress())
        except Unavailable as error:
            failure = error
    if failure is not None:
        raise failure


def trashed(world: ProtectableClaim, on: str, reason: str) -> TrashItem:
    entry = TrashEntry(id=f"trash-{on}", origin=origin_of(world.volume, reason), trashed_at=dt.datetime.now(dt.UTC))
    return TrashItem(node=on, entry=entry, remaining_seconds=60)


@pytest.mark.parametrize(("to", "stale"), [("w1", {"w2"}), ("w2", {"w1"}), ("w3", {"w1", "w2"})])
async def test_a_restore_starts_a_new_record_and_retires_the_other_copies(to, stale, autojump_clock):
    world = protected()
    epoch = world.record.epoch
    await restore(world, to)
    assert (world.record.stage, world.record.epoch > epoch) == ("New", True)
    assert (storage.node_of(world.volume), storage.stale_nodes(world.volume)) == (to, stale)


async def test_a_restore_without_the_primary_chooses_a_node_with_drbd(autojump_clock):
    world = protected()
    world.lose_primary_while_degraded()
    world.store.put(node("w3", "100Gi", drbd=False))
    with pytest.raises(BadRequest, match="node w3 cannot replicate volumes"):
        placement.destination(world.store.view(), world.volume, "w3")
    await restore(world)
    assert (storage.node_of(world.volume), world.record.stage) == ("w2", "New")


async def test_a_restore_wins_over_a_failover_while_the_volume_is_locked(autojump_clock):
    world = protected()
    world.on_pod_stopped = world.fail_over
    await restore(world, "w1")
    assert (storage.node_of(world.volume), storage.stale_nodes(world.volume)) == ("w1", {"w2"})


@pytest.mark.parametrize(
    ("to", "fails_over", "is_discarded"), [("w2", False, False), ("w1", True, False), ("w3", False, True)]
)
async def test_a_failed_restore_never_discards_one_of_the_volumes_copies(to, fails_over, is_discarded, autojump_clock):
    world = protected()
    world.failures["volume.undelete"] = Unavailable("the connection was lost")
    if fails_over:
        world.on_pod_stopped = world.fail_over
    with pytest.raises(Unavailable):
        await restore(world, to)
    assert ((to, "volume.remove") in world.calls, world.record.stage) == (is_discarded, "Active")


async def test_a_move_keeps_the_replication_unless_the_new_class_has_none(autojump_clock):
    world = protected("replicated")
    assert (await world.post("move", node="w3", stopPods=True))["isReplicated"]
    world.settle()
    assert world.record.primary == "w3"

    world = protected("replicated")
    assert not (await world.post("move", storageClass="disk", stopPods=True))["isReplicated"]
    assert (world.record, storage.stale_nodes(world.volume)) == (None, {"w2"})
    assert REPLICATION_FINALIZER not in world.volume.metadata.finalizers


async def test_a_move_to_the_secondary_is_unnecessary(autojump_clock):
    world = protected()
    assert "its pods may run there" in (await world.post("move", node="w2", stopPods=True))["error"]
    assert world.store.proposals == 0


async def test_a_move_never_reads_a_copy_that_may_be_outdated(autojump_clock):
    world = protected()
    world.on_pod_stopped = world.fail_over
    assert "has just left node w1" in (await world.post("move", node="w3", stopPods=True))["error"]
    assert ("w1", "volume.read") not in world.calls

    world = protected()
    world.store.put(with_replication(world.volume, replace(world.record, verification=7)))
    assert "which copy is the newest" in (await world.post("move", node="w3", stopPods=True))["error"]


async def test_an_unused_claim_of_a_replicated_class_is_restored_only_on_a_node_with_drbd(autojump_clock):
    world = ProtectableClaim()
    world.store.put(node("w2", drbd=False))
    future = placement.future_volume(claim("new", of="replicated"), CLASSES["replicated"])
    with pytest.raises(BadRequest, match="node w2 cannot replicate volumes"):
        placement.destination(world.store.view(), future, "w2")


@pytest.mark.parametrize(("class_name", "stage"), [("replicated", "New"), ("disk", None)])
async def test_an_undeleted_claim_is_replicated_if_its_class_is(class_name, stage, autojump_clock):
    world = ProtectableClaim(class_name)
    volume = recreated_volume(world.store.view(), world.claim, trashed(world, "w2", DELETED), node("w2"))
    record = read_replication(volume)
    assert (record and record.stage, storage.node_of(volume)) == (stage, "w2")


async def test_revert_never_chooses_the_copy_that_a_secondary_left_behind(autojump_clock):
    world = protected()
    deleted, moved = trashed(world, "w1", DELETED), trashed(world, "w2", MOVED)
    assert TrashSurvey(items=(deleted, moved)).find_deleted(VOLUME, "default", "data") == deleted
    assert TrashSurvey(items=(moved,)).find_deleted(VOLUME, "default", "data") is None


async def test_the_second_copy_takes_up_space_and_is_not_an_orphan(autojump_clock):
    world = protected()
    world.nodes_with_data = {"w1", "w2", "w3"}
    listed, reserved = await world.api.request("GET", "/orchestr8/v1/volumes"), layout_of(world.volume).reserved_bytes
    assert [(each["promisedBytes"], each["strays"]) for each in listed["nodes"]] == [
        (reserved, {}),
        (reserved, {}),
        (0, {VOLUME: 4}),
    ]
    row = listed["volumes"][0]
    assert (row["node"], row["replication"]["state"], row["replication"]["copies"]) == ("w1", "Protected", ["w1", "w2"])
