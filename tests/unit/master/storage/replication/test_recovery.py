"""Tests of the route that continues a volume from an outdated copy."""

from __future__ import annotations

import datetime as dt

import pytest
from msgspec.structs import replace

from orchestr8.api.storage import volume as storage
from orchestr8.api.storage.replication import with_replication
from tests.support.volumes.protectable import ProtectableClaim, node


def waiting() -> ProtectableClaim:
    world = ProtectableClaim()
    world.replicate()
    world.lose_primary_while_degraded()
    return world


def unverified() -> ProtectableClaim:
    """Return a restored cluster whose record names w1, which is lost, and w2, which has no copy any more."""
    world = ProtectableClaim()
    world.replicate()
    for each in (node("w1", ready=False), node("w3")):
        world.store.put(each)
    world.store.put(with_replication(world.volume, replace(world.record, verification=7)))
    world.report("w2", epoch=0, disk="Missing", has_data=False, verification=7)
    return world


async def test_without_accepting_the_loss_nothing_changes(autojump_clock):
    world = waiting()
    plan = await world.post("recover")
    assert (plan["node"], plan["otherNodes"], plan["staleSince"]) == ("w2", ["w1"], "2026-01-02T03:04:05Z")
    assert world.store.proposals == 0


async def test_recovery_starts_a_newer_record_from_the_surviving_copy(autojump_clock):
    world = waiting()
    epoch = world.record.epoch
    assert (await world.post("recover", acceptLoss=True))["node"] == "w2"
    assert (world.record.stage, world.record.current, world.record.epoch > epoch) == ("Active", ("w2",), True)
    assert (storage.node_of(world.volume), storage.stale_nodes(world.volume), world.pod) == ("w2", {"w1"}, None)
    assert world.claim.metadata.annotations[storage.SELECTED_NODE] == "w2"


async def test_the_user_chooses_between_a_rewound_copy_and_a_stale_one(autojump_clock):
    world = waiting()
    world.store.put(node("w1"))
    world.report("w1", disk="Outdated", is_rewound=True, rewound_to=dt.datetime(2026, 1, 1, tzinfo=dt.UTC))
    assert (await world.post("recover", acceptLoss=True))["error"].endswith(
        "choose one with --from. The copies are on "
        "w1 (restored from a backup or snapshot, lacks the writes since 2026-01-01 00:00:00 UTC), "
        "w2 (lacks the writes since 2026-01-02 03:04:05 UTC)"
    )
    assert (await world.post("recover", node="w1"))["staleSince"] == "2026-01-01T00:00:00Z"
    assert world.store.proposals == 0


async def test_only_a_waiting_volume_is_recovered(autojump_clock):
    world = ProtectableClaim()
    assert "is not replicated" in (await world.post("recover", acceptLoss=True))["error"]
    world.replicate()
    assert "the volume is Protected" in (await world.post("recover", node="w2", acceptLoss=True))["error"]
    assert world.store.proposals == 0


@pytest.mark.parametrize("named", ["", "w2"])
@pytest.mark.parametrize(
    ("damage", "words"),
    [
        (lambda world: world.store.put(node("w2", ready=False)), "node w2 is not ready"),
        (lambda world: world.report("w2", disk="Missing", has_data=False), "does not have the volume's data"),
        (lambda world: world.report("w2", disk="Inconsistent"), "is incomplete"),
        (lambda world: world.report("w2", disk="Inconsistent", epoch=1), "is incomplete"),
        (lambda world: world.report("w2", epoch=1), "has not reported the present state"),
        (lambda world: world.report("w2", disk="Unknown"), "has not reported the present state"),
    ],
)
async def test_an_unusable_copy_is_refused(damage, words, named, autojump_clock):
    world = waiting()
    damage(world)
    assert words in (await world.post("recover", node=named, acceptLoss=True))["error"]
    assert world.store.proposals == 0


async def test_a_copy_whose_disk_has_failed_is_used_only_if_it_is_named(autojump_clock):
    world = waiting()
    world.report("w2", has_failed=True)
    assert "choose one with --from. The copies are on w2 (disk failed)" in (await world.post("recover"))["error"]
    assert (await world.post("recover", node="w2"))["node"] == "w2"


async def test_no_write_is_given_up_if_the_lost_node_returns_during_the_recovery(autojump_clock):
    world = waiting()
    propose = world.store.propose

    async def propose_and_return(txn):
        world.store.put(node("w1"))
        return await propose(txn)

    world.store.propose = propose_and_return
    assert "node w1 is back" in (await world.post("recover", acceptLoss=True))["error"]
    assert (world.record.primary, storage.stale_nodes(world.volume)) == ("w1", set())


async def test_a_node_outside_the_record_is_used_only_during_a_verification_and_if_it_has_the_data(autojump_clock):
    world = waiting()
    world.store.put(node("w3"))
    world.nodes_with_data = {"w3"}
    assert "node w3 has no copy" in (await world.post("recover", node="w3", acceptLoss=True))["error"]

    world = unverified()
    assert "name another node that has the data with --from" in (await world.post("recover"))["error"]
    assert "node w3 has no copy" in (await world.post("recover", node="w3", acceptLoss=True))["error"]
    world.nodes_with_data = {"w3"}
    assert (await world.post("recover", node="w3", acceptLoss=True))["isVerification"]
    assert (world.record.primary, world.record.verification) == ("w3", 0)
    assert storage.stale_nodes(world.volume) == {"w1", "w2"}
