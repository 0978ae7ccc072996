"""Tests of full and slow disks: the disk reserve, its use, and what a master reports."""

from __future__ import annotations

from pathlib import Path

import pytest
import trio
from trio.testing import MockClock

from orchestr8 import limits
from orchestr8.errors import StorageFull
from orchestr8.raft.files.disk import DirectoryDisk, DiskSpace
from orchestr8.raft.health.disk_reserve import RESERVE, ReserveDecision, decide, reserve_bytes
from orchestr8.raft.health.stats import SyncLatency
from orchestr8.store.command import Delete, Key, Txn
from tests.simulation.raft.cluster import Cluster, put, running
from tests.simulation.raft.disk import SimDisk

TOTAL = 2_000_000
WANTED = reserve_bytes(TOTAL)


def test_reserve_is_a_twentieth_of_the_disk_up_to_a_limit() -> None:
    assert reserve_bytes(1 << 40) == limits.DISK_RESERVE_BYTES
    assert WANTED == 98_304 and reserve_bytes(10_000) == 0


@pytest.mark.parametrize(
    ("free", "reserved", "short", "refused", "course"),
    [
        (TOTAL // 2, False, False, False, ReserveDecision(low_on_space=False, make_reserve=True)),
        (TOTAL // 2, True, False, False, ReserveDecision(low_on_space=False)),
        (WANTED, False, False, False, ReserveDecision(low_on_space=False)),  # enough space to write, not to reserve
        (WANTED // 5, True, False, False, ReserveDecision(low_on_space=True, remove_reserve=True)),
        (WANTED // 5, False, False, False, ReserveDecision(low_on_space=True)),
        (
            TOTAL // 2,
            True,
            False,
            True,
            ReserveDecision(low_on_space=True, remove_reserve=True),
        ),  # a failed write overrides the free space (there may be a quota)
        (
            WANTED + WANTED // 4,
            False,
            True,
            False,
            ReserveDecision(low_on_space=True),
        ),  # the space freed by releasing the reserve does not count as recovery
        (WANTED + WANTED // 2, False, True, False, ReserveDecision(low_on_space=False, make_reserve=True)),
    ],
)
def test_when_the_reserve_is_created_and_released(
    free: int, reserved: bool, short: bool, refused: bool, course: ReserveDecision
) -> None:
    assert decide(DiskSpace(TOTAL, free), reserved=reserved, short=short, refused=refused) == course


@pytest.fixture
def small_disks(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(SimDisk, "size_bytes", TOTAL)


def fill(cluster: Cluster, *names: str, leave: int = 0) -> None:
    for name in names:
        disk = cluster.disks[name]
        disk.other_bytes += disk._free() - leave


def remove(name: str) -> Txn:
    return Txn(f"remove {name}", (), (Delete(Key("ConfigMap", "default", name)),))


async def until(cluster: Cluster, holds: object, seconds: float = 30.0) -> None:
    with trio.fail_after(seconds):
        while not holds():  # type: ignore[operator]  # noqa: ASYNC110 - time is virtual
            await trio.sleep(0.05)


@pytest.mark.usefixtures("small_disks")
async def test_leader_low_on_space_hands_over_and_recovers(autojump_clock: MockClock) -> None:
    async with running() as cluster:
        leader = await cluster.wait_leader()
        await until(cluster, lambda: all(RESERVE in disk.files for disk in cluster.disks.values()))
        await cluster.propose(leader, put("before"))
        fill(cluster, leader)
        started = trio.current_time()
        await until(cluster, lambda: cluster.leader() not in (leader, None), seconds=7.0)
        stats = cluster.stores[leader].status().stats
        assert stats is not None and stats.low_on_space and not stats.has_reserve
        assert RESERVE not in cluster.disks[leader].files
        for number in range(20):
            await cluster.propose(leader, put(f"during{number}"))  # through the new leader
        await cluster.converge()
        assert trio.current_time() - started < 30.0
        cluster.disks[leader].other_bytes = 0
        await until(cluster, lambda: RESERVE in cluster.disks[leader].files)
        stats = cluster.stores[leader].status().stats
        assert stats is not None and not stats.low_on_space


@pytest.mark.usefixtures("small_disks")
async def test_full_disks_allow_deletes_and_reject_other_writes(autojump_clock: MockClock) -> None:
    async with running() as cluster:
        leader = await cluster.wait_leader()
        await until(cluster, lambda: all(RESERVE in disk.files for disk in cluster.disks.values()))
        for number in range(10):
            await cluster.propose(leader, put(f"n{number}"))
        fill(cluster, *cluster.members)
        await until(
            cluster, lambda: any(store.disk_reserve.refusal_reason for store in cluster.stores.values() if store.leads)
        )
        leader = await cluster.wait_leader()
        for name in cluster.members:  # from every master
            with pytest.raises(
                StorageFull, match="no space left on the disks of m1, m2, m3: only deletes are accepted"
            ):
                await cluster.propose(name, put("more"))
            with pytest.raises(StorageFull):
                await cluster.propose(name, put("n1", "changed"))
        for number, name in enumerate(cluster.members):
            await cluster.propose(name, remove(f"n{number}"))
        await cluster.converge()
        view = cluster.stores[leader].view()
        assert len(view.stored_list("ConfigMap")) == 7, "reads go on"
        for disk in cluster.disks.values():
            disk.other_bytes = 0
        await until(cluster, lambda: not cluster.stores[cluster.leader() or leader].disk_reserve.refusal_reason)
        await cluster.propose(leader, put("more"))


@pytest.mark.usefixtures("small_disks")
async def test_object_marked_for_deletion_can_be_updated_on_a_full_disk(autojump_clock: MockClock) -> None:
    async with running(size=1) as cluster:
        await cluster.wait_leader()
        await cluster.propose("m1", put("a"))
        fill(cluster, "m1")
        await until(cluster, lambda: cluster.stores["m1"].disk_reserve.low_on_space)
        marked = put("a", "last words")
        body = marked.writes[0].data.replace(  # type: ignore[union-attr]
            b'"metadata": {', b'"metadata": {"deletionTimestamp": "2026-11-24T10:00:00Z", '
        )
        await cluster.propose("m1", Txn("r", (), (type(marked.writes[0])(marked.writes[0].key, body),)))
        with pytest.raises(StorageFull):
            await cluster.propose("m1", put("b"))


@pytest.mark.usefixtures("small_disks")
async def test_writes_resume_once_a_majority_has_space(autojump_clock: MockClock) -> None:
    async with running() as cluster:
        leader = await cluster.wait_leader()
        fill(cluster, *(name for name in cluster.members if name != leader))
        await until(cluster, lambda: bool(cluster.stores[leader].disk_reserve.refusal_reason))
        with pytest.raises(StorageFull):
            await cluster.propose(leader, put("a"))
        cluster.disks[next(name for name in cluster.members if name != leader)].other_bytes = 0
        await until(cluster, lambda: not cluster.stores[leader].disk_reserve.refusal_reason)
        await cluster.propose(leader, put("a"))


@pytest.mark.usefixtures("small_disks")
async def test_master_low_on_space_compacts_its_log(autojump_clock: MockClock, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(limits, "JOURNAL_SEGMENT_BYTES", 4_000)
    async with running(size=1) as cluster:
        await cluster.wait_leader()
        for number in range(100):
            await cluster.propose("m1", put("same", "x" * 900 + str(number), f"r{number}"))
        disk = cluster.disks["m1"]
        before = sum(len(data) for name, data in disk.files.items() if name.startswith("wal-"))
        fill(cluster, "m1", leave=1_000)
        await until(cluster, lambda: sum(len(data) for n, data in disk.files.items() if n.startswith("wal-")) < 10_000)
        assert before > 80_000


async def test_follower_with_a_full_disk_buffers_a_bounded_amount(
    autojump_clock: MockClock, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(limits, "LOG_BYTES_UNSAFE", 20_000)
    async with running() as cluster:
        leader = await cluster.wait_leader()
        stuck = next(name for name in cluster.members if name != leader)
        cluster.disks[stuck].full = True
        for number in range(200):
            await cluster.propose(leader, put("same", "x" * 900 + str(number), f"r{number}"))
        assert cluster.stores[stuck]._driver.replica.journal.bytes_pending < 40_000
        assert (cluster.leader(), cluster.stores[leader].status().role) == (leader, "leader")
        cluster.disks[stuck].full = False
        await cluster.converge()


async def test_slow_disk_neither_deposes_a_leader_nor_delays_the_quorum(
    autojump_clock: MockClock,
) -> None:
    async with running() as cluster:
        leader = await cluster.wait_leader()
        term = cluster.stores[leader].status().term
        follower = next(name for name in cluster.members if name != leader)
        cluster.disks[follower].sync_seconds = (0.5, 0.5)
        started = trio.current_time()
        for number in range(30):
            await cluster.propose(leader, put(f"quick{number}"))
        assert trio.current_time() - started < 1.0, "a quorum without the slow one"
        cluster.disks[leader].sync_seconds = (0.5, 0.5)
        for number in range(30):
            await cluster.propose(leader, put(f"slow{number}"))
        assert (cluster.leader(), cluster.stores[leader].status().term) == (leader, term)
        stats = cluster.stores[leader].status().stats
        assert stats is not None and stats.sync_p99_seconds is not None and stats.sync_p99_seconds >= 0.5


def test_sync_p99_covers_one_minute_and_needs_enough_samples() -> None:
    timings = SyncLatency()
    for number in range(19):
        timings.add(0.2, number)
    assert timings.recent_p99_seconds(20.0) is None
    timings.add(0.2, 20.0)
    assert timings.recent_p99_seconds(20.0) == 0.2
    assert timings.recent_p99_seconds(70.0) is None
    assert timings.counts[7] == 20 and timings.sum_seconds == pytest.approx(4.0)


async def test_real_disk_allocates_the_reserve(tmp_path: Path) -> None:
    async with DirectoryDisk(tmp_path / "raft") as disk:
        await disk.allocate(RESERVE, 1 << 20)
        assert (tmp_path / "raft" / RESERVE).stat().st_blocks * 512 >= 1 << 20
        space = await disk.space()
        assert 0 < space.free_bytes <= space.total_bytes
        with pytest.raises(OSError, match=r"space|large"):
            await disk.allocate("more", 1 << 62)
        assert await disk.names() == [RESERVE]
        with pytest.raises(OSError, match="stop"):
            await disk.replace("half", _breaks_off())
        assert await disk.names() == [RESERVE], "half a file would keep a full disk full"


def _breaks_off():  # type: ignore[no-untyped-def]
    yield b"first"
    raise OSError("stop")
