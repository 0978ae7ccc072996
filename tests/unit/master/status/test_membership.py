"""Tests of admitting and listing masters, on real stores."""

from __future__ import annotations

import pytest
import trio
from trio.testing import MockClock

from orchestr8.errors import Conflict
from orchestr8.master.status.membership import MasterMembership
from orchestr8.raft.membership.members import INVITED, Member
from tests.simulation.raft.cluster import Cluster, running


def of(cluster: Cluster, name: str) -> MasterMembership:
    store = cluster.stores[name]
    return MasterMembership(store, store.status)


@pytest.mark.parametrize("held", [False, True])
async def test_a_new_master_is_admitted_as_a_learner_by_any_other(autojump_clock: MockClock, held: bool) -> None:
    async with running() as cluster:
        await cluster.wait_leader()
        for name in cluster.members:
            with trio.fail_after(5):
                members = await of(cluster, name).admit("m4", "m4:7443", held=held)
            assert members == {**cluster.members, "m4": "m4:7443"}
        assert cluster.stores["m1"].members().members["m4"] == Member(INVITED, "m4:7443", voter=False, held=held)


async def test_invited_master_can_change_its_address(autojump_clock: MockClock) -> None:
    async with running() as cluster:
        await cluster.wait_leader()
        with trio.fail_after(5):
            await of(cluster, "m1").admit("m4", "m4:7443", held=False)
            assert (await of(cluster, "m2").admit("m4", "elsewhere:7443", held=False))["m4"] == "elsewhere:7443"


async def test_returning_member_keeps_its_address(autojump_clock: MockClock) -> None:
    async with running() as cluster:
        await cluster.wait_leader()
        before = cluster.stores["m1"].members()
        for address in ("m3:7443", "elsewhere:7443", ""):
            assert await of(cluster, "m1").admit("m3", address, held=False) == cluster.members
        assert cluster.stores["m1"].members() == before


async def test_address_of_another_master_is_rejected(autojump_clock: MockClock) -> None:
    async with running() as cluster:
        await cluster.wait_leader()
        with trio.fail_after(5), pytest.raises(Conflict, match="m3:7443 is the address of master m3"):
            await of(cluster, "m1").admit("m4", "m3:7443", held=False)


async def test_membership_change_notifies_followers_and_changes_the_fingerprint(autojump_clock: MockClock) -> None:
    async with running() as cluster, trio.open_nursery() as nursery:
        await cluster.wait_leader()
        seen: list[tuple[set[str], set[str]]] = []
        masters = of(cluster, "m1")
        before = masters.fingerprint()
        nursery.start_soon(masters.follow, lambda addresses, voters: seen.append((set(addresses), set(voters))))
        await trio.sleep(1)
        with trio.fail_after(5):
            await of(cluster, "m2").admit("m4", "m4:7443", held=False)
        await trio.sleep(1)
        three = {"m1", "m2", "m3"}
        assert seen == [(three, three), (three, three)], "workers learn of m4 only once it has joined"
        assert masters.fingerprint() != before
        nursery.cancel_scope.cancel()


async def test_list_works_without_a_leader(autojump_clock: MockClock) -> None:
    async with running() as cluster:
        await cluster.wait_leader()
        await cluster.converge()
        await cluster.kill("m2", "m3")
        await trio.sleep(5)
        with trio.fail_after(2):
            listed = await of(cluster, "m1").describe()
        assert not listed["quorum"] and {each["name"] for each in listed["masters"]} == {"m1", "m2", "m3"}
        assert listed["ageSeconds"] > 3
