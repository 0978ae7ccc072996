"""Tests of the warning about a volume's outdated layout, and of the move that converts it."""

from __future__ import annotations

import pytest

from orchestr8.api.storage import volume as storage
from orchestr8.api.storage.layout import CURRENT_LAYOUT, OUTDATED_LAYOUT
from orchestr8.master.explain.claims import explain_claim
from orchestr8.master.nodes.reports import volume_report_step
from orchestr8.master.status.problems.listing import state_problems
from orchestr8.rpc.methods.nodes import VolumeDirectoryReport
from orchestr8.store.command import Txn
from tests.support.volumes.protectable import VOLUME, ProtectableClaim

COMMAND = "orchestr8 volume move data -n default --convert --stop-pods"


def report(world: ProtectableClaim, name: str, what: str) -> bool:
    """Send a node's report, and return whether it changed the volume."""
    step = volume_report_step(world.store.view(), name, VolumeDirectoryReport(VOLUME, world.volume.metadata.uid, what))
    if step is not None:
        world.store.commit(Txn("", (), step.writes))
    return step is not None


def is_warned(world: ProtectableClaim) -> bool:
    view, now = world.store.view(), world.api.deps.clock.now()
    in_status = any(each.remedy.startswith(COMMAND) for each in state_problems(view, now))
    assert (COMMAND in explain_claim(view, "default", "data", now)["text"]) == in_status
    return in_status


async def test_only_the_nodes_that_store_a_volume_raise_and_withdraw_its_warning():
    world = ProtectableClaim()
    assert not report(world, "w2", OUTDATED_LAYOUT) and not is_warned(world)
    world.replicate()
    assert report(world, "w2", OUTDATED_LAYOUT) and not report(world, "w2", OUTDATED_LAYOUT)
    assert not report(world, "w1", CURRENT_LAYOUT) and is_warned(world)
    assert report(world, "w2", CURRENT_LAYOUT) and not is_warned(world)


@pytest.mark.parametrize("is_replicated", [False, True])
async def test_a_move_in_place_converts_an_outdated_volume(is_replicated, autojump_clock):
    world = ProtectableClaim()
    if is_replicated:
        world.replicate()
    assert "needs no conversion" in (await world.post("move", stopPods=True))["error"]
    report(world, "w1", OUTDATED_LAYOUT)
    assert is_warned(world) and world.calls == []
    assert await world.post("move", stopPods=True) == {"bytes": 4, "node": "w1", "isReplicated": is_replicated}
    assert world.calls == [("w1", "volume.read"), ("w1", "volume.write")] and not is_warned(world)
    assert storage.stale_nodes(world.volume) == ({"w2"} if is_replicated else set())
