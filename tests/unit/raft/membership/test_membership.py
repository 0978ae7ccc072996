"""Tests of members that join, leave, move or lose their data, using full stores on an in-memory network and disks."""

from __future__ import annotations

import contextlib
import errno
from collections.abc import Callable

import pytest
import trio
from trio.testing import MockClock

from orchestr8 import limits
from orchestr8.errors import AlreadyExists, Conflict, CorruptState, NotFound, OutcomeUnknown
from orchestr8.raft.files.disk import SyncFailed
from orchestr8.raft.membership.members import AddMember, DemoteMember, MoveMember, PromoteMember, RemoveMember
from orchestr8.raft.store import ReplicatedStore
from tests.simulation.raft.cluster import Cluster, put, running
from tests.simulation.raft.disk import SimDisk


def followers(cluster: Cluster) -> list[str]:
    return [name for name in cluster.stores if name != cluster.leader()]


def has_new_id(store: ReplicatedStore, name: str) -> bool:
    member = store.members().members.get(name)  # a follower may not have learnt yet that it was added again
    return member is not None and member.id != ""


def votes_again(store: ReplicatedStore, name: str) -> bool:
    return has_new_id(store, name) and store.members().members[name].voter


def voters(cluster: Cluster) -> set[tuple[str, ...]]:
    """Return the voters as the running masters see them."""
    return {store.members().voters for store in cluster.stores.values()}


async def until(holds: Callable[..., bool], seconds: float = 60.0) -> None:
    with trio.fail_after(seconds):
        while not holds():  # noqa: ASYNC110 - time is virtual
            await trio.sleep(0.05)


async def until_back(cluster: Cluster, name: str) -> None:
    """Wait until all masters, ``name`` included, know it as a voter with a new id."""
    await until(lambda: name in cluster.stores and all(votes_again(store, name) for store in cluster.stores.values()))


async def add_m4(cluster: Cluster) -> None:
    """Add a fourth host, configured like a joining master: it knows the addresses of the others."""
    await cluster.stores["m1"].change_members(AddMember("m4", "m4:7443"))
    cluster.members["m4"] = "m4:7443"
    cluster.disks["m4"] = SimDisk(cluster.random)
    await cluster.start("m4")


# -- changes ---------------------------------------------------------------------------------------------------
async def test_new_master_is_a_learner_until_it_has_caught_up(autojump_clock: MockClock) -> None:
    async with running() as cluster:
        for number in range(20):
            await cluster.propose("m1", put(f"n{number}"))
        await add_m4(cluster)
        await until(lambda: voters(cluster) == {("m1", "m2", "m3", "m4")})
        await cluster.propose("m4", put("from-m4"))
        await cluster.converge()


async def test_held_learner_stays_a_learner_until_promoted(autojump_clock: MockClock) -> None:
    async with running() as cluster:
        await cluster.stores["m2"].change_members(DemoteMember("m3"))
        await trio.sleep(30.0)
        assert voters(cluster) == {("m1", "m2")}
        await cluster.propose("m3", put("a"))
        await cluster.stores["m3"].change_members(PromoteMember("m3"))
        await until(lambda: voters(cluster) == {("m1", "m2", "m3")})


async def test_a_leader_that_is_removed_hands_over_first(autojump_clock: MockClock) -> None:
    async with running() as cluster:
        leader = await cluster.wait_leader()
        other = followers(cluster)[0]
        await cluster.stores[leader].change_members(RemoveMember(leader))
        rest = tuple(sorted(set(cluster.members) - {leader}))
        assert cluster.stores[other].members().voters == rest
        assert cluster.leader() in rest
        term = cluster.stores[other].status().term
        await trio.sleep(60.0)
        assert cluster.stores[other].status().term == term, "the removed master disturbs nobody"
        assert cluster.stores[leader].status().role == "removed"
        await cluster.propose(other, put("a"))


async def test_returning_removed_master_does_not_disrupt_the_cluster(autojump_clock: MockClock) -> None:
    async with running() as cluster:
        leader = await cluster.wait_leader()
        gone, other = followers(cluster)
        await cluster.kill(gone)
        await cluster.stores[other].change_members(RemoveMember(gone))
        term = cluster.stores[leader].status().term
        await cluster.start(gone)
        await trio.sleep(60.0)
        assert (cluster.leader(), cluster.stores[leader].status().term) == (leader, term)
        assert cluster.stores[gone].status().role != "leader"


async def test_readded_master_takes_a_fresh_copy_automatically(autojump_clock: MockClock) -> None:
    async with running() as cluster:
        leader = await cluster.wait_leader()
        gone, other = followers(cluster)
        await cluster.propose(gone, put("a"))
        await cluster.stores[leader].change_members(RemoveMember(gone))
        await cluster.propose(other, put("b"))
        await cluster.stores[leader].change_members(AddMember(gone, cluster.members[gone]))
        await until_back(cluster, gone)
        await cluster.propose(gone, put("c"))
        await cluster.converge()


async def test_change_that_would_lose_the_quorum_is_rejected(autojump_clock: MockClock) -> None:
    async with running() as cluster:
        leader = await cluster.wait_leader()
        gone, other = followers(cluster)
        await cluster.kill(gone)
        await until(lambda: gone not in cluster.stores[leader].status().connected)
        for change in (RemoveMember(other), DemoteMember(other)):
            with pytest.raises(Conflict, match="not a majority"):
                await cluster.stores[leader].change_members(change)
        with pytest.raises(NotFound, match="m7"):
            await cluster.stores[other].change_members(RemoveMember("m7"))
        with pytest.raises(AlreadyExists):
            await cluster.stores[other].change_members(AddMember(leader, "m9:7443"))
        with pytest.raises(Conflict, match="address of master"):
            await cluster.stores[other].change_members(AddMember("m9", f"{leader}:7443"))
        await cluster.stores[leader].change_members(RemoveMember(gone))
        await cluster.propose(other, put("a"))


async def test_a_dead_master_is_replaced_by_a_new_host(autojump_clock: MockClock) -> None:
    async with running() as cluster:
        await cluster.propose("m1", put("a"))
        await cluster.kill("m3")
        await cluster.stores["m1"].change_members(RemoveMember("m3"))
        await add_m4(cluster)
        await until(lambda: voters(cluster) == {("m1", "m2", "m4")})
        await cluster.kill("m2")
        await cluster.propose("m4", put("b"))


async def test_membership_survives_a_snapshot_and_a_full_restart(
    autojump_clock: MockClock, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(limits, "LOG_ENTRIES_BEFORE_SNAPSHOT", 40)
    monkeypatch.setattr(limits, "LOG_ENTRIES_KEPT_AFTER_SNAPSHOT", 5)
    async with running() as cluster:
        await add_m4(cluster)
        await until(lambda: voters(cluster) == {("m1", "m2", "m3", "m4")})
        for number in range(100):
            await cluster.propose("m1", put(f"n{number}"))
        await cluster.stores["m1"].change_members(RemoveMember("m2"))
        await cluster.kill(*cluster.stores)
        del cluster.members["m2"]
        await cluster.start()
        await cluster.propose("m4", put("after"), seconds=20.0)
        await until(lambda: voters(cluster) == {("m1", "m3", "m4")})
        await cluster.converge()


async def test_all_addresses_can_change_one_at_a_time(autojump_clock: MockClock) -> None:
    async with running() as cluster:
        stores = cluster.stores
        for name in ("m1", "m2", "m3"):
            await cluster.kill(name)
            cluster.members = {**cluster.members, name: f"{name}-new:7443"}
            await cluster.start(name)
            await cluster.propose(name, put(f"by-{name}"), seconds=20.0)
            await until(
                lambda at=f"{name}-new:7443": all(at in s.members().addresses.values() for s in stores.values())
            )
        await cluster.converge()


async def test_all_addresses_can_change_at_once_through_the_settings(autojump_clock: MockClock) -> None:
    """Workers and clients get the addresses from the log, so it must be updated, even for a master that starts late."""
    async with running() as cluster:
        await cluster.propose("m1", put("a"))
        await cluster.kill(*cluster.members)
        cluster.members = {name: f"{name}-new:7443" for name in cluster.members}
        await cluster.start("m1", "m2")
        await cluster.propose("m1", put("b"), seconds=20.0)
        await trio.sleep(20.0)
        await cluster.start("m3")
        await until(lambda: all(store.members().addresses == cluster.members for store in cluster.stores.values()))
        await cluster.converge()


async def test_address_can_be_changed_manually(autojump_clock: MockClock) -> None:
    async with running() as cluster:
        await cluster.wait_leader()
        asked, moved = followers(cluster)
        await cluster.stores[asked].change_members(MoveMember(moved, "elsewhere:7443"))
        await cluster.propose(moved, put("a"))
        await cluster.converge()
        assert {store.members().addresses[moved] for store in cluster.stores.values()} == {"elsewhere:7443"}


async def test_leader_refuses_an_address_that_its_settings_would_override(autojump_clock: MockClock) -> None:
    async with running() as cluster:
        leader = await cluster.wait_leader()
        with pytest.raises(Conflict, match=f"{leader} is running at {leader}:7443: set master.address"):
            await cluster.stores[followers(cluster)[0]].change_members(MoveMember(leader, "elsewhere:7443"))
        assert cluster.stores[leader].members().addresses == cluster.members


async def test_membership_change_is_atomic_when_the_leader_dies(autojump_clock: MockClock) -> None:
    async with running() as cluster:
        leader = await cluster.wait_leader()
        other = followers(cluster)[0]
        async with trio.open_nursery() as nursery:

            async def change() -> None:
                with trio.move_on_after(20.0), contextlib.suppress(OutcomeUnknown):
                    await cluster.stores[other].change_members(AddMember("m4", "m4:7443"))

            nursery.start_soon(change)
            await trio.sleep(0.004)
            await cluster.kill(leader)
        await cluster.start(leader)
        await cluster.propose(leader, put("a"), seconds=20.0)
        await cluster.converge()
        seen = {tuple(sorted(store.members().members)) for store in cluster.stores.values()}
        assert seen in ({("m1", "m2", "m3")}, {("m1", "m2", "m3", "m4")})


# -- masters that lost their data --------------------------------------------------------------------------------
def fail_once(disk: SimDisk) -> None:
    """Make the disk's next fsync fail. Later ones succeed, as they can on real disks."""
    works = disk.append

    async def fails(*_: object) -> None:
        disk.append = works  # type: ignore[method-assign]
        raise SyncFailed(errno.EIO, "fdatasync failed")

    disk.append = fails  # type: ignore[method-assign]


async def test_failed_fsync_stops_a_single_master_with_the_reason(autojump_clock: MockClock) -> None:
    with pytest.RaisesGroup(
        pytest.RaisesExc(CorruptState, match=r"cannot be trusted .*fdatasync failed"),
        flatten_subgroups=True,
        allow_unwrapped=True,
    ):
        async with running(size=1) as cluster:
            await cluster.wait_leader()
            fail_once(cluster.disks["m1"])
            await cluster.propose("m1", put("a"))


@pytest.mark.parametrize("which", ["leader", "follower"])
async def test_master_rejoins_with_a_new_id_and_copy_after_a_failed_fsync(
    autojump_clock: MockClock, which: str
) -> None:
    async with running() as cluster:
        leader = await cluster.wait_leader()
        hit = leader if which == "leader" else followers(cluster)[0]
        other = next(name for name in cluster.members if name not in (hit, leader))
        await cluster.propose(other, put("before"))
        fail_once(cluster.disks[hit])
        await cluster.propose(other, put("during"), seconds=20.0)
        await until_back(cluster, hit)
        await cluster.propose(hit, put("after"))
        await cluster.converge()
        assert len(cluster.stores[hit].view().stored_list("ConfigMap")) == 3


@pytest.mark.parametrize("which", ["leader", "follower"])
async def test_wiped_master_does_not_vote_under_its_old_id(autojump_clock: MockClock, which: str) -> None:
    async with running() as cluster:
        leader = await cluster.wait_leader()
        hit = leader if which == "leader" else followers(cluster)[0]
        await cluster.propose(hit, put("before"))
        await cluster.kill(hit)
        cluster.disks[hit].files.clear()
        await cluster.start(hit)
        await until_back(cluster, hit)
        await cluster.propose(hit, put("after"))
        await cluster.converge()


async def test_wiped_master_waits_while_no_peer_is_reachable(
    autojump_clock: MockClock,
) -> None:
    async with running() as cluster:
        await cluster.propose("m1", put("before"))
        await cluster.kill("m1", "m2", "m3")
        cluster.disks["m1"].files.clear()
        await cluster.start("m1")
        await trio.sleep(60.0)
        assert (cluster.stores["m1"].status().term, cluster.leader()) == (0, None)
        await cluster.start("m2", "m3")
        await until(lambda: all(has_new_id(store, "m1") for store in cluster.stores.values()))
        await cluster.converge()
        assert len(cluster.stores["m1"].view().stored_list("ConfigMap")) == 1
