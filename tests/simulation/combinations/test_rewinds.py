"""Rewinds of sites that receive requests, or that follow a branch."""

from __future__ import annotations

import pytest
import trio

from tests.simulation.combinations.actions import push
from tests.simulation.combinations.rewinds import take_snapshots
from tests.simulation.combinations.run import check
from tests.simulation.combinations.scenario import Scenario

pytestmark = pytest.mark.slow


@pytest.mark.parametrize(
    "scenario",
    [
        "seed=1 copy=2 shop=job; 0s rewind adds 5 shop; 4s move shop",
        "seed=1 copy=2; 0s rewind nothing 20 shop; 4s upgrade-database",
    ],
)
def test_no_request_fails(scenario):
    assert "app/shop rewound" in check(Scenario.parse(scenario)).story.text()


def test_branch_of_a_deleted_application_returns_paused(perform):
    async def story(owner):
        cluster = owner.cluster
        await trio.sleep(15)
        await owner.wait_for_operations()
        await trio.sleep(1)
        await take_snapshots(owner)
        at, version = owner.world.clock.now().isoformat(), owner.version("shop")
        await cluster.run("delete app/shop")
        assert "source sync shop" in await cluster.run(f"rollback app/shop --at {at} --yes")
        await push(owner, "good")
        assert owner.version("shop") is version and "Paused" in await cluster.run("source list")
        await cluster.run("source sync shop")
        assert await owner.wait_until(lambda: owner.version("shop") is owner.images.newest("shop"), 60)

    perform(story, then="; 0s push good")


def test_cancelled_rewind_loses_no_write():
    scenario = Scenario.parse("seed=1 copy=2; 0s rewind nothing 5 shop; 6s edit wiki; 12w cancel oldest cancel")
    assert "its data are as before" in check(scenario).story.text()
