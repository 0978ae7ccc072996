"""Tests of volume holds, the transaction that commits a move, and the volume list."""

from __future__ import annotations

import datetime as dt
from typing import Any

import msgspec
import pytest

from orchestr8.api.cluster.node import Node, NodeCondition
from orchestr8.api.meta import with_metadata
from orchestr8.api.storage import volume as storage
from orchestr8.api.storage.claim import PersistentVolumeClaim
from orchestr8.api.storage.layout import VolumeLayout
from orchestr8.api.storage.volume import NAMESPACE_UID
from orchestr8.errors import BadRequest, Conflict, NotFound
from orchestr8.master.state.batches import TransactionStep
from orchestr8.master.storage import listing
from orchestr8.master.storage.access import lock_steps
from orchestr8.master.storage.provisioning import volume_binding
from orchestr8.master.storage.transfer import placement
from orchestr8.master.storage.transfer.placement import Destination
from orchestr8.rpc.methods.volumes import SpaceReport, TrashSpace, VolumeSpaceUse
from orchestr8.store.command import Key, Txn
from tests.support.controllers.cluster import World
from tests.support.volumes.objects import claim, local_class, node, pod, volume

NOON = dt.datetime(2026, 1, 1, 12, tzinfo=dt.UTC)


def world(*objects: Any) -> World:
    """Create a claim with a directory on w1, and a second node w2."""
    made = World()
    for each in (local_class(mode="Immediate"), node("w1", "9Gi"), claim(size="4Gi")):
        made.put(each)
    made.settle(volume_binding.decide, Key("PersistentVolumeClaim", "", ""))
    for each in (node("w2", "5Gi"), *objects):
        made.put(each)
    return made


def bound_claim(made: World) -> listing.BoundClaim:
    return listing.find(made.view, "default", "data")


def write(made: World, step: TransactionStep | None) -> None:
    assert step is not None
    made.apply(Txn("", step.compares, step.writes))


def busy(made: World) -> str:
    return bound_claim(made).volume.metadata.annotations.get(storage.BUSY, "")


def test_hold_is_exclusive_and_only_its_owner_can_release_it() -> None:
    made = world()
    bound = bound_claim(made)
    write(made, lock_steps.hold_step(made.view, [bound.volume], "move-1", NOON))
    assert busy(made) == "2026-01-01T12:00:30+00:00 move-1"
    write(made, lock_steps.hold_step(made.view, [bound.volume], "move-1", NOON + dt.timedelta(seconds=10)))
    assert busy(made).startswith("2026-01-01T12:00:40")
    with pytest.raises(Conflict, match="busy: move-1"):
        lock_steps.hold_step(made.view, [bound.volume], "restore-2", NOON)
    assert lock_steps.release_step(made.view, [bound.volume], "restore-2") is None
    write(made, lock_steps.release_step(made.view, [bound.volume], "move-1"))
    assert busy(made) == ""


def test_a_moved_volume_changes_its_node_path_and_hold_in_one_write() -> None:
    made = world()
    bound, to = bound_claim(made), made.view.get(Node, "", "w2")
    assert to is not None
    write(made, lock_steps.hold_step(made.view, [bound.volume], "move-1", NOON))
    write(made, placement.commit_step(made.view, [(bound.volume, Destination(to, VolumeLayout()))], "move-1"))
    now = bound_claim(made)
    assert now.node.metadata.name == "w2" and busy(made) == ""
    assert (
        now.volume.metadata.annotations[storage.STALE_ON] == "w1"
        and storage.DIRECTORY_CREATED in now.volume.metadata.annotations
    )
    assert now.claim.metadata.annotations[storage.SELECTED_NODE] == "w2"
    assert placement.is_on(made.view, bound.volume, to)


def test_move_fails_if_its_hold_was_lost() -> None:
    made = world()
    bound, to = bound_claim(made), made.view.get(Node, "", "w2")
    assert to is not None
    with pytest.raises(Conflict, match="was lost before the operation finished"):
        placement.commit_step(made.view, [(bound.volume, Destination(to, VolumeLayout()))], "move-1")


def test_claim_in_use_is_rejected() -> None:
    made = world(pod("user", "data", on="w1", phase="Running"), pod("done", "data", on="w1", phase="Succeeded"))
    with pytest.raises(Conflict, match="in use by user: stop the workload first"):
        lock_steps.check_unused(made.view, [bound_claim(made).volume])
    made.put(pod("user", "data", on="w1", phase="Failed"))
    lock_steps.check_unused(made.view, [bound_claim(made).volume])


def test_target_must_be_another_ready_node_with_free_space() -> None:
    made = world()
    bound = bound_claim(made)
    assert placement.move_destination(made.view, bound, "w2", "").node.metadata.name == "w2"
    with pytest.raises(BadRequest, match="is already on node w1"):
        placement.move_destination(made.view, bound, "w1", "")
    with pytest.raises(NotFound):
        placement.move_destination(made.view, bound, "w3", "")
    made.put(node("w2", "3Gi"))
    with pytest.raises(BadRequest, match="not have enough free space"):
        placement.move_destination(made.view, bound, "w2", "")
    made.put(with_metadata(node("w2"), annotations={}))
    with pytest.raises(BadRequest, match="has not reported any disk space"):
        placement.move_destination(made.view, bound, "w2", "")
    silent = NodeCondition(type="Ready", status="Unknown")
    unready = msgspec.structs.replace(
        node("w2"), status=msgspec.structs.replace(node("w2").status, conditions=(silent,))
    )
    made.put(unready)
    with pytest.raises(BadRequest, match="not ready"):
        placement.move_destination(made.view, bound, "w2", "")


def test_only_claims_with_local_volumes_can_be_used() -> None:
    made = world(claim("unbound"), volume("theirs"), claim("theirs", of=""))
    made.settle(volume_binding.decide, Key("PersistentVolumeClaim", "", ""))
    with pytest.raises(NotFound):
        listing.find(made.view, "default", "none")
    made.put(msgspec.structs.replace(claim("lone"), status=PersistentVolumeClaim().status))
    with pytest.raises(BadRequest, match="has no volume yet"):
        listing.find(made.view, "default", "lone")
    with pytest.raises(BadRequest, match="use the tools of its storage system"):
        listing.find(made.view, "default", "theirs")
    made.remove(made.view.get(Node, "", "w1"))
    with pytest.raises(BadRequest, match="no longer in the cluster"):
        bound_claim(made)


def test_list_shows_nodes_usage_and_stray_directories() -> None:
    made = world(pod("user", "data", on="w1", phase="Running"), volume("theirs"))
    name = bound_claim(made).volume.metadata.name
    used: dict[str, Any] = {
        "w1": SpaceReport(volumes={name: VolumeSpaceUse(4096), "old": VolumeSpaceUse(7)}),
        "w2": "no answer",
    }
    listed = {entry.volume: entry for entry in listing.volume_rows(made.view, used, NOON)}
    assert (listed[name].node, listed[name].used_bytes, listed[name].pods) == ("w1", 4096, ("user",))
    assert listed[name].capacity_bytes == 4 << 30
    assert listed["theirs"].used_bytes is None
    rooms = {room.node: room for room in listing.node_disk_rows(made.view, used)}
    assert rooms["w1"].promised_bytes == 4 << 30 and rooms["w1"].strays == {"old": 7}
    assert rooms["w2"].problem == "no answer"
    assert (listed[name].allocated_bytes, rooms["w1"].volume_bytes, rooms["w1"].free_bytes) == (None, None, None)


def test_volume_costs_all_its_copies_and_the_trash_of_its_claim_in_this_namespace() -> None:
    made = world()
    own = bound_claim(made).volume
    name = own.metadata.name
    made.put(with_metadata(own, annotations=own.metadata.annotations | {NAMESPACE_UID: "present"}))
    trash = [
        TrashSpace(name, "", "", 1),
        TrashSpace("deleted", "present", "data", 2),
        TrashSpace("of-earlier-namespace", "earlier", "data", 4),
        TrashSpace("neighbour", "present", "other", 8),
    ]
    used = {
        "w1": SpaceReport(volumes={name: VolumeSpaceUse(50, 20, 100)}, trash=trash, free_bytes=900),
        "w2": SpaceReport(volumes={name: VolumeSpaceUse(0, 0, 100)}, trash=[TrashSpace(name, "present", "data", 16)]),
    }
    (row,) = listing.volume_rows(made.view, used, NOON)
    assert (row.used_bytes, row.snapshot_bytes, row.allocated_bytes, row.trash_bytes) == (50, 20, 200, 19)
    first = listing.node_disk_rows(made.view, used)[0]
    assert (first.volume_bytes, first.trash_bytes, first.free_bytes) == (100, 15, 900)
