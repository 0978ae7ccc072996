"""Tests of recovering a cluster from one master's data: the data survives, and old members are excluded."""

from __future__ import annotations

import contextlib
import itertools
from collections.abc import Awaitable, Callable, Iterator

import pytest
import trio
from trio.testing import MockClock

from orchestr8.errors import ConfigError, Conflict, MasterReplaced, NoQuorum, NotFound
from orchestr8.master.status.report import one_line, quorum_problem
from orchestr8.raft.files.disk import SyncFailed
from orchestr8.raft.membership.lost_quorum import check_lost, continue_as_only_voter, read_surviving_copy
from orchestr8.raft.membership.members import AddMember, DemoteMember
from orchestr8.raft.membership.replaced import REPLACED
from tests.simulation.raft.cluster import Cluster, put, running
from tests.simulation.raft.disk import SimDisk


async def found_anew(cluster: Cluster, name: str, *lost: str) -> None:
    copy = await read_surviving_copy(cluster.decrypted(name), name, cluster.members)
    await continue_as_only_voter(cluster.decrypted(name), copy, cluster.members[name], lost, cluster.random)


async def all_down(cluster: Cluster, writes: int = 20) -> None:
    for number in range(writes):
        await cluster.propose("m1", put(f"n{number}"))
    await cluster.converge()
    await cluster.kill("m1", "m2", "m3")


async def survived_by_m1(cluster: Cluster) -> None:
    """Let m1 continue alone from its copy, with m2 and m3 down and their data untouched."""
    await all_down(cluster)
    await found_anew(cluster, "m1", "m2", "m3")
    await cluster.start("m1")
    await cluster.wait_leader()


async def test_survivor_leads_alone_with_all_its_data(autojump_clock: MockClock) -> None:
    async with running() as cluster:
        await survived_by_m1(cluster)
        assert await cluster.propose("m1", put("after"))
        view = cluster.stores["m1"].view()
        names = {each.key.name for each in view.stored_list("ConfigMap", "default")}
        assert names == {"after", *(f"n{number}" for number in range(20))}
        members = cluster.stores["m1"].members()
        assert (members.epoch, members.voters, members.learners) == (1, ("m1",), ())


async def test_returning_old_members_do_not_disrupt_the_new_cluster(autojump_clock: MockClock) -> None:
    async with running() as cluster:
        await survived_by_m1(cluster)
        before = cluster.stores["m1"].status()
        for name in ("m2", "m3"):
            with trio.fail_after(5):
                await cluster.start(name)
        await trio.sleep(30)
        now = cluster.stores["m1"].status()
        assert (now.term, now.leader) == (before.term, "m1")
        assert await cluster.propose("m1", put("after"))


async def test_replaced_masters_report_it_and_cannot_form_a_quorum_or_recover(autojump_clock: MockClock) -> None:
    async with running() as cluster:
        await survived_by_m1(cluster)
        await cluster.start("m2", "m3")
        await trio.sleep(10)
        for name in ("m2", "m3"):
            with pytest.raises(MasterReplaced, match=f"master {name} was replaced.* m1 runs that cluster .epoch 1"):
                await cluster.propose(name, put("lost"))
            status = cluster.stores[name].status()
            problem = quorum_problem(status)
            assert problem is not None and problem.reason == "MasterReplaced" and "master recover" not in problem.text()
            assert "was replaced" in one_line(status, cluster.stores[name].view())

        await cluster.kill("m1", "m2", "m3")
        with pytest.raises(Conflict, match="master m2 was replaced"):
            await found_anew(cluster, "m2", "m1", "m3")
        await cluster.start("m2")
        assert cluster.stores["m2"].why_replaced(), "it remembers that while the newer cluster is down"

        await cluster.start("m1")
        await cluster.stores["m1"].change_members(AddMember("m2", cluster.members["m2"]))
        with trio.fail_after(60):
            while "m2" not in cluster.stores["m1"].members().voters:  # noqa: ASYNC110 - time is virtual
                await trio.sleep(0.1)
        assert not cluster.stores["m2"].why_replaced() and REPLACED not in cluster.disks["m2"].files


@pytest.mark.parametrize("is_learner", [False, True])
async def test_a_lagging_survivor_names_the_master_with_the_longer_log(
    autojump_clock: MockClock, is_learner: bool
) -> None:
    async with running(size=5) as cluster:
        if is_learner:
            await cluster.stores["m1"].change_members(DemoteMember("m2"))
        await cluster.converge()
        await cluster.kill("m2")
        await cluster.propose("m1", put("missed"), seconds=20)
        await cluster.kill("m3", "m4", "m5")
        await trio.sleep(10)
        await cluster.start("m2")
        for name, host in (("m2", "m1, which has a longer log than m2"), ("m1", "m1")):
            advice = f"on {host}: systemctl stop orchestr8-master && orchestr8 master recover"
            with pytest.raises(NoQuorum, match=advice):
                await cluster.propose(name, put("refused"))
            problem = quorum_problem(cluster.stores[name].status())
            assert problem is not None and advice in problem.remedy
        await cluster.kill("m1")
        with pytest.raises(NoQuorum, match="on m2: systemctl stop"):
            await cluster.propose("m2", put("refused"))


async def test_readded_old_member_rejoins_with_a_fresh_copy(autojump_clock: MockClock) -> None:
    async with running() as cluster:
        await survived_by_m1(cluster)
        with trio.fail_after(5):
            await cluster.stores["m1"].change_members(AddMember("m2", cluster.members["m2"]))
        await cluster.start("m2")
        with trio.fail_after(60):
            while "m2" not in cluster.stores["m1"].members().voters:  # noqa: ASYNC110 - time is virtual
                await trio.sleep(0.1)
        await cluster.propose("m2", put("after"))
        assert cluster.stores["m1"].digest() == cluster.stores["m2"].digest()


async def test_second_survivor_rejoins_as_a_voter_automatically(autojump_clock: MockClock) -> None:
    async with running(size=5) as cluster:
        await cluster.propose("m1", put("a"))
        await cluster.converge()
        await cluster.kill(*cluster.members)
        await found_anew(cluster, "m1", "m3", "m4", "m5")
        await cluster.start("m1", "m2")
        with trio.fail_after(60):
            while cluster.stores["m1"].members().voters != ("m1", "m2"):  # noqa: ASYNC110 - time is virtual
                await trio.sleep(0.1)
        await cluster.propose("m2", put("b"))


async def test_full_disk_leaves_the_old_cluster_intact(autojump_clock: MockClock) -> None:
    async with running() as cluster:
        await all_down(cluster)
        disk = cluster.disks["m1"]
        copy = await read_surviving_copy(cluster.decrypted("m1"), "m1", cluster.members)
        before = dict(disk.files)
        disk.full = True
        with pytest.raises(OSError) as caught:
            await continue_as_only_voter(
                cluster.decrypted("m1"), copy, cluster.members["m1"], ["m2", "m3"], cluster.random
            )
        assert not isinstance(caught.value, SyncFailed)
        disk.full = False
        assert {name for name in disk.files if not name.endswith(".new")} == set(before)
        await cluster.start()
        await cluster.wait_leader()
        await cluster.propose("m2", put("goes on"))


async def test_empty_directory_cannot_be_recovered(autojump_clock: MockClock) -> None:
    async with running() as cluster:
        await cluster.kill("m1")
        cluster.disks["m1"].files.clear()
        with pytest.raises(ConfigError, match="has no copy"):
            await read_surviving_copy(cluster.decrypted("m1"), "m1", cluster.members)


async def test_lost_masters_must_be_members_and_a_majority(
    autojump_clock: MockClock,
) -> None:
    async with running() as cluster:
        await all_down(cluster, writes=1)
        copy = await read_surviving_copy(cluster.decrypted("m1"), "m1", cluster.members)
        check_lost(copy, ["m2", "m3"])
        for lost in ([], ["m3"]):
            with pytest.raises(Conflict, match=r"are a majority.*orchestr8 master remove"):
                check_lost(copy, lost)
        for lost in (["m2", "m9"], ["m1", "m2", "m3"]):
            with pytest.raises(NotFound, match="the other masters are: m2, m3"):
                check_lost(copy, lost)


class PowerCut(Exception):
    """Simulates a power cut: nothing more is written to the disk."""


@contextlib.contextmanager
def power_cut_after(disk: SimDisk, changes: int) -> Iterator[None]:
    """Make the writing methods of ``disk`` raise PowerCut after ``changes`` calls."""
    done = itertools.count()
    verbs = {name: getattr(disk, name) for name in ("replace", "rename", "remove")}

    def cut(verb: Callable[..., Awaitable[None]]) -> Callable[..., Awaitable[None]]:
        async def call(*arguments: object) -> None:
            if next(done) >= changes:
                raise PowerCut
            await verb(*arguments)

        return call

    for name, verb in verbs.items():
        setattr(disk, name, cut(verb))
    with contextlib.suppress(PowerCut):
        yield
    for name, verb in verbs.items():
        setattr(disk, name, verb)


@pytest.mark.slow
@pytest.mark.parametrize("changes", range(16))
async def test_a_power_cut_leaves_the_old_cluster_or_the_new(autojump_clock: MockClock, changes: int) -> None:
    async with running() as cluster:
        await all_down(cluster)
        with power_cut_after(cluster.disks["m1"], changes):
            await found_anew(cluster, "m1", "m2", "m3")
        await cluster.start("m1", "m2", "m3")
        await cluster.propose("m1", put("after"), seconds=20.0)
        assert cluster.stores["m1"].members().voters in (("m1",), ("m1", "m2", "m3"))
        assert len(cluster.stores["m1"].view().stored_list("ConfigMap")) == 21
