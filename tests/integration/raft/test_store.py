"""Tests of replicated stores in one process, with real RPC, an in-memory network and disks, and a virtual clock."""

from __future__ import annotations

import itertools

import msgspec
import pytest
import trio
from trio.testing import MockClock

from orchestr8 import limits
from orchestr8.errors import (
    AlreadyExists,
    ConfigError,
    Conflict,
    Expired,
    LimitExceeded,
    NoQuorum,
    OutcomeUnknown,
    TooManyRequests,
    Unavailable,
)
from orchestr8.raft.leadership import Leadership
from orchestr8.raft.membership.members import RaftSettings
from orchestr8.raft.startup import open_store
from orchestr8.raft.write_admission import PAUSING
from orchestr8.rpc.connection import connect
from orchestr8.rpc.service import MASTERS, NODES, RpcService
from orchestr8.store.command import Compare, Key, Put, SwapState, Txn
from tests.simulation.raft.cluster import Cluster, put, running


def has(cluster: Cluster, name: str, what: str) -> bool:
    return cluster.stores[name].view().stored("ConfigMap", "default", what) is not None


def followers(cluster: Cluster) -> list[str]:
    return [name for name in cluster.stores if name != cluster.leader()]


# -- writing -------------------------------------------------------------------------------------------------------
async def test_write_is_visible_locally_at_once_and_on_all_masters_soon(autojump_clock: MockClock) -> None:
    async with running() as cluster:
        for place, name in enumerate(cluster.members, start=1):
            assert await cluster.propose(name, put(f"on-{name}")) == place
            assert has(cluster, name, f"on-{name}")
        await cluster.converge()


async def test_rejected_transaction_raises_the_state_machine_error(autojump_clock: MockClock) -> None:
    async with running() as cluster:
        await cluster.propose("m1", put("a"))
        for name in cluster.members:
            with pytest.raises(Conflict):
                await cluster.propose(name, Txn(f"c-{name}", (Compare(Key("ConfigMap", "default", "a"), 77),), ()))
            with pytest.raises(AlreadyExists):
                await cluster.propose(name, Txn(f"e-{name}", (Compare(Key("ConfigMap", "default", "a"), 0),), ()))


async def test_concurrent_writes_share_log_entries_and_disk_writes(autojump_clock: MockClock) -> None:
    async with running() as cluster:
        leader = await cluster.wait_leader()
        await cluster.converge()
        before, entries = cluster.disks[leader].appends, cluster.stores[leader].status().last_index
        async with trio.open_nursery() as nursery:
            for number in range(400):
                nursery.start_soon(cluster.propose, leader, put(f"n{number}"))
        await cluster.converge()
        assert cluster.stores[leader].revision == 400
        assert cluster.stores[leader].status().last_index - entries <= 8
        assert cluster.disks[leader].appends - before <= 8


async def test_writes_survive_a_leader_failure_transparently(
    autojump_clock: MockClock,
) -> None:
    async with running() as cluster:
        leader = await cluster.wait_leader()
        survivor = followers(cluster)[0]
        await cluster.propose(survivor, put("before"))
        async with trio.open_nursery() as nursery:
            for number in range(20):
                nursery.start_soon(cluster.propose, survivor, put(f"n{number}"))
            await trio.sleep(0.002)
            await cluster.kill(leader)
        assert all(has(cluster, survivor, f"n{number}") for number in range(20))
        assert cluster.stores[survivor].revision == 21, "each write must be applied once"


async def test_write_without_a_majority_fails_by_the_deadline_with_its_outcome(
    autojump_clock: MockClock,
) -> None:
    async with running() as cluster:
        leader = await cluster.wait_leader()
        others = followers(cluster)
        cluster.network.isolate(leader, cluster.members)
        with pytest.raises(OutcomeUnknown):
            await cluster.propose(leader, put("in vain"), seconds=1.0)
        await cluster.kill(others[0])
        await trio.sleep(5.0)
        with pytest.raises(NoQuorum, match=f"{others[1]} cannot reach .*{others[0]}.* orchestr8 master recover"):
            await cluster.propose(others[1], put("nobody leads"), seconds=2.0)


async def test_leader_and_followers_report_time_since_last_contact(autojump_clock: MockClock) -> None:
    async with running() as cluster:
        leader = await cluster.wait_leader()
        await cluster.converge()
        assert all(status.last_contact_seconds < 1 for status in (each.status() for each in cluster.stores.values()))
        cut_off = trio.current_time()
        for name in cluster.members:
            cluster.network.isolate(name, cluster.members)
        await trio.sleep(30.0)
        for store in cluster.stores.values():
            store_status = store.status()
            assert store_status.role != "leader"
            assert store_status.last_contact_seconds == pytest.approx(trio.current_time() - cut_off, abs=0.5)
        await cluster.kill(leader)
        await cluster.start(leader)
        assert cluster.stores[leader].status().last_contact_seconds is None, "no contact since the restart"


async def test_retried_request_is_applied_once(autojump_clock: MockClock) -> None:
    async with running() as cluster:
        first = await cluster.propose("m1", put("a", "x", request_id="same"))
        await cluster.kill(await cluster.wait_leader())
        again = await cluster.propose(next(iter(cluster.stores)), put("a", "x", request_id="same"))
        assert again == first


async def test_proposals_above_the_limit_are_rejected_immediately(autojump_clock: MockClock) -> None:
    async with running() as cluster:
        leader = await cluster.wait_leader()
        cluster.network.isolate(leader, cluster.members)
        refused: list[float] = []

        async def propose(number: int) -> None:
            try:
                await cluster.propose(leader, put(f"n{number}"), seconds=1.0)
            except TooManyRequests:
                refused.append(trio.current_time())
            except OutcomeUnknown:
                pass

        started = trio.current_time()
        async with trio.open_nursery() as nursery:
            for number in range(limits.PROPOSALS_IN_FLIGHT + 5):
                nursery.start_soon(propose, number)
        assert refused == [started] * 5


async def test_oversized_transaction_is_rejected_before_sending(autojump_clock: MockClock) -> None:
    async with running() as cluster:
        body = b'{"metadata":{"name":"a","namespace":"n"},"data":{"x":"%s"}}' % (b"x" * limits.TXN_BYTES)
        with pytest.raises(LimitExceeded):
            await cluster.propose("m1", Txn("big", (), (Put(Key("ConfigMap", "n", "a"), body),)))


async def test_single_master_acknowledges_only_durable_writes(autojump_clock: MockClock) -> None:
    async with running(size=1) as cluster:
        for number in range(20):
            await cluster.propose("m1", put(f"n{number}"))
            if number % 5 == 4:
                await cluster.kill("m1")
                await cluster.start("m1")
        await cluster.wait_leader()
        assert all(has(cluster, "m1", f"n{number}") for number in range(20))


async def test_acknowledged_writes_survive_a_power_cut_of_all_masters(autojump_clock: MockClock) -> None:
    async with running(seed=5) as cluster:
        acknowledged = []

        async def write(name: str, number: int) -> None:
            for step in range(1_000):
                await cluster.propose(name, put(f"{name}-{number}-{step}"), seconds=100.0)
                acknowledged.append(f"{name}-{number}-{step}")

        async with trio.open_nursery() as nursery:
            for name in cluster.members:
                for number in range(4):
                    nursery.start_soon(write, name, number)
            await trio.sleep(4.0)
            nursery.cancel_scope.cancel()
        await cluster.kill(*cluster.members)
        await cluster.start()
        await cluster.converge()
        assert len(acknowledged) > 200
        assert all(has(cluster, "m1", name) for name in acknowledged)


async def test_restore_pauses_user_writes_and_swaps_only_while_paused(autojump_clock: MockClock) -> None:
    async with running() as cluster, trio.open_nursery() as nursery:
        await cluster.propose("m1", put("first"))
        restoring, writing = cluster.stores[followers(cluster)[0]], followers(cluster)[1]
        id = f"{PAUSING}1"
        await restoring.write_pauses.begin(id)
        with pytest.raises(Unavailable, match="being restored"), trio.fail_after(3):
            await cluster.stores[writing].propose(put("early"))
        nursery.start_soon(cluster.propose, writing, put("late"))
        await trio.sleep(3)
        assert not has(cluster, writing, "late")
        controllers = msgspec.structs.replace(put("made"), claim=restoring.status().claim)
        await cluster.propose(writing, controllers)
        with pytest.raises(Conflict, match="ended by"), trio.fail_after(3):  # nothing was staged
            await restoring.propose(SwapState("1", id, 1, ""))
        await restoring.write_pauses.end(id)
        await trio.sleep(1)
        assert has(cluster, writing, "late")
        with pytest.raises(Conflict, match="other clients have written"), trio.fail_after(3):
            await restoring.propose(SwapState("2", id, 1, ""))


async def test_writes_resume_if_the_restoring_master_dies(autojump_clock: MockClock) -> None:
    async with running() as cluster:
        await cluster.propose("m1", put("first"))
        await cluster.stores[followers(cluster)[0]].write_pauses.begin(f"{PAUSING}1")
        with trio.fail_after(limits.RESTORE_PAUSE_SECONDS + 1):
            await cluster.stores[followers(cluster)[1]].propose(put("late"))


# -- reading -------------------------------------------------------------------------------------------------------
async def test_read_barrier_sees_writes_acknowledged_on_another_master(autojump_clock: MockClock) -> None:
    async with running(delay_seconds=(0.001, 0.05)) as cluster:
        for number in range(12):
            writer, reader = f"m{number % 3 + 1}", f"m{(number + 1) % 3 + 1}"
            revision = await cluster.propose(writer, put(f"n{number}"))
            with trio.fail_after(5):
                assert await cluster.stores[reader].read_barrier() >= revision
            assert has(cluster, reader, f"n{number}")


async def test_partitioned_leader_confirms_no_read(autojump_clock: MockClock) -> None:
    async with running() as cluster:
        leader = await cluster.wait_leader()
        cluster.network.isolate(leader, cluster.members)
        with trio.fail_after(1.0), pytest.raises(Unavailable):
            await cluster.stores[leader].read_barrier()


async def test_watch_sees_every_change_once_in_order_across_a_failover(autojump_clock: MockClock) -> None:
    async with running() as cluster:
        await cluster.wait_leader()
        watcher = followers(cluster)[0]
        seen: list[int] = []

        async def watch() -> None:
            async with cluster.stores[watcher].watch(0) as changes:
                async for batch in changes:
                    seen.extend(change.revision for change in batch)

        async with trio.open_nursery() as nursery:
            nursery.start_soon(watch)
            for number in range(10):
                await cluster.propose(watcher, put(f"n{number}"))
            leader = cluster.leader()
            assert leader is not None
            await cluster.kill(leader)
            for number in range(10, 20):
                await cluster.propose(watcher, put(f"n{number}"))
            await trio.sleep(0.1)
            nursery.cancel_scope.cancel()
        assert seen == list(range(1, 21))


async def test_watch_from_a_compacted_revision_expires(
    autojump_clock: MockClock, monkeypatch: pytest.MonkeyPatch
) -> None:
    async with running() as cluster:
        leader = await cluster.wait_leader()
        for number in range(5):
            await cluster.propose(leader, put(f"n{number}"))
        history = cluster.stores[leader]._driver.replica.state._history
        history._evict_oldest()
        with pytest.raises(Expired):
            async with cluster.stores[leader].watch(0) as changes:
                await anext(changes)


# -- leadership ------------------------------------------------------------------------------------------------------
async def test_leader_only_work_stops_with_the_term_and_late_writes_are_rejected(autojump_clock: MockClock) -> None:
    async with running() as cluster:
        events: list[tuple[str, str, int]] = []
        tenures: dict[str, Leadership] = {}

        def lead(name: str) -> None:
            async def work(leadership: Leadership) -> None:
                tenures[name] = leadership
                events.append(("begin", name, leadership.claim))
                try:
                    await trio.sleep_forever()
                finally:
                    events.append(("end", name, leadership.claim))

            nursery.start_soon(cluster.stores[name].while_leading, work)

        async with trio.open_nursery() as nursery:
            for name in cluster.members:
                lead(name)
            leader = await cluster.wait_leader()
            await trio.sleep(0.5)
            await tenures[leader].propose(put("led"))
            cluster.network.isolate(leader, cluster.members)
            await trio.sleep(6.0)
            new = cluster.leader()
            assert new is not None and new != leader
            assert events == [("begin", leader, 1), ("end", leader, 1), ("begin", new, 2)] or events == [
                ("begin", leader, 1),
                ("begin", new, 2),
                ("end", leader, 1),
            ]
            cluster.network.heal()
            await trio.sleep(1.0)
            with pytest.raises(Conflict, match="claim 1"):
                await tenures[leader].propose(put("too late"))
            nursery.cancel_scope.cancel()


async def test_leadership_transfer_barely_delays_writes(autojump_clock: MockClock) -> None:
    async with running() as cluster:
        leader = await cluster.wait_leader()
        writer = followers(cluster)[0]
        times: list[float] = []

        async def write() -> None:
            for number in range(10_000):
                await cluster.propose(writer, put(f"n{number}"))
                times.append(trio.current_time())

        async with trio.open_nursery() as nursery:
            nursery.start_soon(write)
            await trio.sleep(0.5)
            assert await cluster.stores[leader].transfer_leadership()
            await trio.sleep(0.5)
            nursery.cancel_scope.cancel()
        assert not cluster.stores[leader].leads
        assert max(later - earlier for earlier, later in itertools.pairwise(times)) < 0.2


async def test_writes_resume_within_a_second_of_a_leader_crash(autojump_clock: MockClock) -> None:
    for seed in range(5):
        async with running(seed=seed) as cluster:
            leader = await cluster.wait_leader()
            survivor = followers(cluster)[0]
            await cluster.propose(survivor, put("before"))
            await cluster.kill(leader)
            started = trio.current_time()
            await cluster.propose(survivor, put("after"))
            assert trio.current_time() - started < 1.0


async def test_leadership_transfer_fails_without_a_live_follower(autojump_clock: MockClock) -> None:
    async with running() as cluster:
        leader = await cluster.wait_leader()
        await cluster.kill(*followers(cluster))
        assert not await cluster.stores[leader].transfer_leadership()


# -- disks and snapshots ---------------------------------------------------------------------------------------------
async def test_row_22_full_disk_acknowledges_nothing_and_recovers(autojump_clock: MockClock) -> None:
    async with running() as cluster:
        leader = await cluster.wait_leader()
        await cluster.propose(leader, put("before"))
        cluster.disks[leader].full = True
        writer = followers(cluster)[0]
        await cluster.propose(writer, put("during"), seconds=10.0)
        assert cluster.leader() != leader, "leadership moved to a master that can write"
        assert "space" in cluster.stores[leader].status().disk_error
        assert has(cluster, leader, "before"), "the master with the full disk must still serve reads"
        cluster.disks[leader].full = False
        await trio.sleep(2.0)
        await cluster.converge()
        assert cluster.stores[leader].status().disk_error == ""


async def test_single_master_with_a_hung_disk_serves_reads_and_drops_abandoned_writes(
    autojump_clock: MockClock,
) -> None:
    async with running(size=1) as cluster:
        await cluster.wait_leader()
        await cluster.propose("m1", put("before"))
        cluster.disks["m1"].slow_until = trio.current_time() + 3_600.0
        for number in range(50):
            with pytest.raises((OutcomeUnknown, Unavailable)):
                await cluster.propose("m1", put(f"n{number}"), seconds=1.0)
        assert len(cluster.stores["m1"]._driver._proposals) < 5
        with trio.fail_after(1.0):
            assert await cluster.stores["m1"].read_barrier() == 1


async def test_master_that_fell_far_behind_gets_a_snapshot(
    autojump_clock: MockClock, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(limits, "LOG_ENTRIES_BEFORE_SNAPSHOT", 40)
    monkeypatch.setattr(limits, "LOG_ENTRIES_KEPT_AFTER_SNAPSHOT", 5)
    monkeypatch.setattr(limits, "SNAPSHOT_CHUNK_BYTES", 500)
    monkeypatch.setattr(limits, "JOURNAL_SEGMENT_BYTES", 4_000)
    async with running() as cluster:
        leader = await cluster.wait_leader()
        away, writer = followers(cluster)
        await cluster.propose(writer, put("first"))
        await cluster.kill(away)
        for number in range(150):
            await cluster.propose(writer, put(f"n{number}"))
        assert cluster.stores[leader].status().snapshot_index > 40
        assert "wal-0000000000000001" not in cluster.disks[leader].files, "old segments are gone"
        term = cluster.stores[leader].status().term
        await cluster.start(away)
        await cluster.converge()
        assert cluster.stores[away].status().snapshot_index > 40
        assert (cluster.leader(), cluster.stores[leader].status().term) == (leader, term), (
            "the restart caused an election"
        )
        await cluster.kill(*cluster.members)
        await cluster.start()
        await cluster.converge()
        assert all(has(cluster, away, f"n{number}") for number in range(150))


# -- access control --------------------------------------------------------------------------------------------------
@pytest.mark.parametrize(
    ("roles", "identity"), [([NODES], "system:node:m2"), ([MASTERS], "system:master:m9"), ([], "")]
)
async def test_only_members_can_use_raft_methods(roles: list[str], identity: str, autojump_clock: MockClock) -> None:
    async with running() as cluster:
        leader = await cluster.wait_leader()
        stranger = cluster.network.host("stranger", roles, "stranger:1", identity)
        term = cluster.stores[leader].status().term
        async with connect(stranger, cluster.members[leader]) as connection:
            for name, params in (("raft", {}), ("raft.snapshot", {"term": term + 5, "index": 1})):
                with pytest.raises(Exception, match=r"may not use|no member|not a member|gone|closed"):
                    async with connection.stream(name, params) as stream:
                        await stream.send([{"type": "higher_term", "term": term + 5}])
                        await stream.receive()
            for name in ("raft.propose", "raft.barrier"):
                with pytest.raises(Exception, match=r"may not use|not a member"):
                    await connection.call(name, {"commands": [b""]})
        assert cluster.stores[leader].status().term == term


async def test_unknown_member_is_rejected_without_disruption(autojump_clock: MockClock) -> None:
    async with running() as cluster:
        await cluster.kill("m3")
        members, cluster.members = cluster.members, {**cluster.members, "m4": "m4:7443"}
        cluster.disks["m4"] = type(cluster.disks["m3"])(cluster.random)
        await cluster.start("m4")
        cluster.members = members
        await trio.sleep(20.0)
        assert cluster.stores["m4"].status().role != "leader"
        assert cluster.leader() in ("m1", "m2")
        await cluster.propose("m1", put("a"))


async def test_settings_that_omit_this_master_are_rejected(autojump_clock: MockClock) -> None:
    async with running() as cluster:
        host = cluster.network.host("x", [MASTERS], "x:1")
        with pytest.raises(ConfigError, match="not among the members"):
            async with open_store(
                RaftSettings("x", cluster.members), host, cluster.disks["m1"], cluster.random, RpcService()
            ):
                pass


async def test_an_idle_store_writes_nothing(autojump_clock: MockClock) -> None:
    async with running() as cluster:
        await cluster.wait_leader()
        await trio.sleep(limits.AUDIT_SOON_SECONDS + 10)  # wait for the new leader's audit
        before = {name: disk.appends for name, disk in cluster.disks.items()}
        await trio.sleep(3 * limits.AUDIT_SECONDS)
        assert {name: disk.appends for name, disk in cluster.disks.items()} == before


async def test_large_backlog_is_applied_in_bounded_steps(
    autojump_clock: MockClock, monkeypatch: pytest.MonkeyPatch
) -> None:
    async with running() as cluster:
        leader = await cluster.wait_leader()
        for number in range(60):
            await cluster.propose(leader, put(f"n{number}"))
        await cluster.converge()
        await cluster.kill(*cluster.members)
        monkeypatch.setattr(limits, "APPLY_BYTES_IN_TICK", 1)
        await cluster.start()
        while cluster.leader() is None:
            for store in cluster.stores.values():
                before = store.status().applied_index
                store._driver.replica.tick(trio.current_time())
                assert store.status().applied_index <= before + 1, "one tick applied more than one entry"
            await trio.sleep(0.01)
        await cluster.converge()
        assert all(has(cluster, leader, f"n{number}") for number in range(60))


async def test_slow_watcher_holds_one_batch_and_expires_when_history_moves_on(
    autojump_clock: MockClock, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(limits, "WATCH_BUFFER_CHANGES", 4)
    async with running(size=1) as cluster:
        store = cluster.stores[await cluster.wait_leader()]
        for number in range(10):
            await cluster.propose("m1", put(f"n{number}"))
        async with store.watch(0) as changes:
            assert [change.revision for change in await anext(changes)] == [1, 2, 3, 4]
            assert [change.revision for change in await anext(changes)] == [5, 6, 7, 8]
            state = store._driver.replica.state
            state._history = type(state._history)(state.revision)  # discard all older history
            with pytest.raises(Expired):
                await anext(changes)
