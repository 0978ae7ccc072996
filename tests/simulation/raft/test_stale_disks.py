"""Tests of masters whose disk was rolled back, for example to a virtual machine snapshot."""

from __future__ import annotations

import pytest
import trio
from trio.testing import MockClock

from orchestr8 import limits
from orchestr8.raft.files.journal import PREFIX
from orchestr8.raft.membership.founding import KEPT
from tests.simulation.raft.cluster import Cluster, put, running
from tests.support.seeds import seeds


async def _write(cluster: Cluster, name: str, first: int, count: int) -> None:
    for number in range(first, first + count):
        await cluster.propose(name, put(f"w{number}"))


async def _disk(cluster: Cluster, *names: str) -> dict[str, dict[str, bytes]]:
    """Stop the masters in ``names``, copy their disks, restart them, and return the copies."""
    await cluster.converge()  # a master that has not received anything yet would leave an empty copy
    await cluster.kill(*names, tear=False)
    copies = {name: dict(cluster.disks[name].files) for name in names}
    await cluster.start(*names)
    await cluster.converge()
    return copies


def _writes(cluster: Cluster, name: str) -> int:
    return len(cluster.stores[name].view().stored_list("ConfigMap", "default"))


@pytest.mark.parametrize("seed", seeds(8))
async def test_rolled_back_master_does_not_elect_a_leader_that_lacks_writes(
    autojump_clock: MockClock, seed: int
) -> None:
    async with running(seed=seed) as cluster:
        await _write(cluster, await cluster.wait_leader(), 0, 5)
        leader = await cluster.wait_leader()
        old, behind = (name for name in cluster.members if name != leader)
        copies = await _disk(cluster, old)
        leader = await cluster.wait_leader()
        await cluster.kill(behind)
        await _write(cluster, leader, 5, 20)

        await cluster.kill(old)
        cluster.disks[old].files = copies[old]
        await cluster.start(old)
        with trio.fail_after(5):
            while not cluster.stores[old].status().stale_disks:  # noqa: ASYNC110 - time is virtual
                await trio.sleep(0.0005)
        await cluster.kill(leader)
        await cluster.start(behind)
        await trio.sleep(20)
        (stale_disk,) = cluster.stores[old].status().stale_disks
        assert (stale_disk.name, stale_disk.is_behind) == (old, True)
        assert cluster.leader() is None, "it would lack what was acknowledged"

        await cluster.start(leader)
        await cluster.wait_leader()
        await cluster.converge()
        assert [_writes(cluster, name) for name in cluster.members] == [25] * 3
        await trio.sleep(6)
        for name in cluster.members:
            (stale_disk,) = cluster.stores[name].status().stale_disks
            assert (stale_disk.name, stale_disk.is_behind) == (old, False)


@pytest.mark.parametrize(("new_writes", "is_compacted"), [(1, False), (30, False), (1, True)])
@pytest.mark.parametrize("is_leader", [True, False], ids=["new term", "reused term"])
async def test_log_with_writes_lost_by_the_majority_is_preserved(
    autojump_clock: MockClock, monkeypatch, is_leader, new_writes, is_compacted
) -> None:
    if is_compacted:
        monkeypatch.setattr(limits, "LOG_ENTRIES_BEFORE_SNAPSHOT", 20)
        monkeypatch.setattr(limits, "LOG_ENTRIES_KEPT_AFTER_SNAPSHOT", 1)
    async with running() as cluster:
        await _write(cluster, await cluster.wait_leader(), 0, 5)
        leader = await cluster.wait_leader()
        newest = next(name for name in cluster.members if (name == leader) == is_leader)
        old = [name for name in cluster.members if name != newest]
        copies = await _disk(cluster, *old)
        await _write(cluster, newest, 5, 20)
        await trio.sleep(2)  # let it record the commit index
        cluster.disks[newest].write_back()
        await cluster.kill(*cluster.members, tear=False)
        held = dict(cluster.disks[newest].files)
        for name in old:
            cluster.disks[name].files = copies[name]
        await cluster.start(*old)
        await _write(cluster, old[0], 100, new_writes)
        cluster.launch(newest)
        await trio.sleep(5)
        await cluster.converge()
        assert [_writes(cluster, name) for name in cluster.members] == [5 + new_writes] * 3
        assert [name for name, store in cluster.stores.items() if store.status().has_kept_log] == [newest]
        kept = {name: data for name, data in cluster.disks[newest].files.items() if name.startswith(KEPT)}
        journals = [name for name in held if name.startswith(PREFIX)]
        assert journals
        for name in journals:
            (kept_data,) = (data for each, data in kept.items() if each.endswith(name))
            assert kept_data.startswith(held[name]), "it was cut"
