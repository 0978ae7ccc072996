"""Tests of thin volumes on a small real disk. They need root."""

from __future__ import annotations

import errno
import os
import random
from collections.abc import Iterator
from pathlib import Path
from unittest.mock import Mock

import pytest
import trio
import trio.testing

from orchestr8.api.storage.trash_entry import DELETED, TrashOrigin
from orchestr8.rpc.methods.volumes import SnapshotRequest
from orchestr8.util.atomic_files import sync_file_system
from orchestr8.worker.agent.host.volumes.base import VolumeBounds, VolumeFailed
from orchestr8.worker.agent.host.volumes.disks import btrfs, loop, space_guard, thin
from orchestr8.worker.agent.host.volumes.disks.disk import unmount_below
from orchestr8.worker.agent.host.volumes.linux import LinuxVolumes
from tests.support.disks import guarding, host_disk, start
from tests.support.volumes.thin import (
    BLOCK,
    FIXED,
    GIB,
    GROWING,
    LAYOUT,
    MIB,
    allocated,
    create,
    disk_of,
    free,
    take_all_but,
    until,
    write,
)


@pytest.fixture
def host(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> Iterator[Path]:
    monkeypatch.setattr(space_guard, "_TRIM_SECONDS", 0.2)
    monkeypatch.setattr(space_guard, "_REVIEW_SECONDS", 0.5)
    with host_disk(tmp_path, 4 * GIB) as root:
        yield root


async def test_volume_costs_what_it_holds_and_so_does_its_trash(host: Path) -> None:
    volumes = start(host)
    async with guarding(volumes, {"pv": FIXED}):
        files = await create(volumes)
        await volumes.disks.take_periodic("pv")
        assert allocated(files) < 16 * MIB
        assert (await write(files / "kept", 20), await write(files / "temporary", 200)) == (20, 200)
        assert allocated(files) > 220 * MIB
        (files / "temporary").unlink()
        sync_file_system(files)
        await until(lambda: allocated(files) < 40 * MIB)
    await write(files / "temporary", 100)
    (files / "temporary").unlink()
    await volumes.remove(TrashOrigin(volume="pv", reason=DELETED))
    (entry,) = await volumes.trash.entries()
    assert await volumes.trash.size_bytes(entry.id) < 40 * MIB
    await volumes.undelete("pv", entry.id, entry.origin)
    assert ((await create(volumes)) / "kept").read_bytes() == BLOCK * 20


@pytest.mark.parametrize("is_mounted", [True, False])
async def test_fully_allocated_volume_of_an_earlier_release_gives_its_space_back(host: Path, is_mounted: bool) -> None:
    files = await create(start(host))
    await write(files / "kept", 5)
    disk = disk_of(files)
    disk.backing.reserve(LAYOUT.reserved_bytes)
    with loop.attached(disk.backing.path):  # disables discards, as that release did
        assert allocated(files) >= LAYOUT.reserved_bytes
    if not is_mounted:
        unmount_below(host / "state")
    async with guarding(volumes := start(host), {"pv": FIXED}):
        await until(lambda: allocated(files) < 16 * MIB)
        assert ((await create(volumes)) / "kept").read_bytes() == BLOCK * 5


async def test_space_returns_without_discards_and_no_data_goes_with_it(host: Path, monkeypatch) -> None:
    def refuse(mount_point: Path) -> None:
        raise OSError(errno.EOPNOTSUPP, "no discards")

    monkeypatch.setattr(btrfs, "trim", refuse)
    files = await create(start(host))
    thin.set_capacity(disk_of(files), 8 * GIB)
    thin.set_capacity(disk_of(files), 2 * GIB)
    for number in range(20):
        await write(files / f"{number}", 16)
    for number in range(0, 20, 2):
        (files / f"{number}").unlink()
    thin.trim(disk_of(files))
    assert allocated(files) < 200 * MIB and 1800 * MIB < free(files) < 1900 * MIB
    unmount_below(host / "state")
    assert [each.read_bytes() == BLOCK * 16 for each in (await create(start(host))).iterdir()] == [True] * 10


@pytest.mark.parametrize("change", ["append", "overwrite", "preallocate", "delete"])
async def test_unchanged_volume_is_not_measured_until_any_change(host: Path, monkeypatch, nursery, change: str) -> None:
    volumes = start(host)
    async with guarding(volumes, {"pv": FIXED}):
        await write((files := await create(volumes)) / "file", 1)
        await until(lambda: not volumes.disks.is_resting("pv"))
        monkeypatch.setattr(space_guard, "_QUIET_SECONDS", 0.01)
        monkeypatch.setattr(thin, "measure", measure := Mock(wraps=thin.measure))
        monkeypatch.setattr(space_guard, "_plan", plan := Mock(wraps=space_guard._plan))
        with trio.fail_after(60):
            while measure.called or not plan.called:
                measure.reset_mock()
                plan.reset_mock()
                sync_file_system(files)  # commits, as the kernel does well within the real quiet period
                await until(lambda: plan.call_count > 1)
        assert volumes.disks.is_resting("pv")
        nursery.start_soon(_set_when_woken, volumes, woken := trio.Event())
        await trio.testing.wait_all_tasks_blocked()
        with (files / "file").open("r+b", buffering=0) as file:
            if change == "preallocate":
                os.posix_fallocate(file.fileno(), MIB, MIB)
            elif change == "delete":
                (files / "file").unlink()
            else:
                os.pwrite(file.fileno(), b"x", MIB if change == "append" else 0)
        plan.reset_mock()
        await until(lambda: plan.call_count > 2)  # too few reviews for the kernel to write the page back
        assert measure.called and woken.is_set()


async def test_resting_volume_without_a_pod_is_skipped_until_it_has_one(host: Path, monkeypatch) -> None:
    async def review() -> None:
        count = measure_host.call_count
        while measure_host.call_count < count + 2:  # the first one may have begun earlier
            volumes.disks.review_space()
            await trio.sleep(0.05)

    volumes, bounds = start(host), {}
    monkeypatch.setattr(space_guard, "_QUIET_SECONDS", 0.01)
    monkeypatch.setattr(space_guard, "_UNUSED_SECONDS", 3600)
    monkeypatch.setattr(space_guard, "HostSpace", measure_host := Mock(wraps=space_guard.HostSpace))
    async with guarding(volumes, bounds):
        sync_file_system(files := await create(volumes))
        with trio.fail_after(60):
            await review()
            while not volumes.disks.is_resting("pv"):
                await review()
            monkeypatch.setattr(space_guard, "_QUIET_SECONDS", 60)
            await write(files / "file", 1)
            await review()
            assert volumes.disks.is_resting("pv")
            bounds["pv"] = FIXED
            await review()
            assert not volumes.disks.is_resting("pv")


async def _set_when_woken(volumes: LinuxVolumes, woken: trio.Event) -> None:
    await volumes.disks.wait_until_woken()
    woken.set()


async def test_volumes_may_have_a_disk_of_their_own(host: Path, tmp_path: Path) -> None:
    (volumes := LinuxVolumes(tmp_path / "state", tmp_path / "run", root=host)).prepare()
    async with guarding(volumes, {"pv": GROWING}):
        files = await create(volumes)
        await until(lambda: free(files) > GIB)


async def test_limit_is_enforced_when_it_is_raised_and_lowered(host: Path) -> None:
    bounds = {"pv": FIXED}
    async with guarding(volumes := start(host), bounds):
        files = await create(volumes)
        assert 256 <= await write(files / "first", 1000) <= LAYOUT.reserved_bytes // MIB + 32
        bounds["pv"] = GROWING
        await until(lambda: free(files) > GIB)
        bounds["pv"] = VolumeBounds(FIXED.size_bytes, FIXED.size_bytes + 100 * MIB)
        await until(lambda: free(files) < 150 * MIB)
        assert 64 <= await write(files / "second", 1000) <= 150


async def test_claim_holds_its_size_whatever_its_snapshots_take(host: Path) -> None:
    async with guarding(volumes := start(host), {"pv": FIXED}):
        files = await create(volumes)
        await write(files / "table", 256)
        for number in range(2):
            await volumes.disks.create_snapshot(SnapshotRequest(volume="pv", id=f"s{number}", automatic=True))
            await until(lambda: free(files) > 200 * MIB)
            with (files / "table").open("r+b", buffering=0) as table:
                for index in random.Random(number).sample(range(256), 200):
                    os.pwrite(table.fileno(), BLOCK, index * MIB)
                os.fsync(table.fileno())
        assert allocated(files) > LAYOUT.reserved_bytes
        assert [each.snapshot.id for each in await volumes.disks.trim_automatic("pv")] == ["s0", "s1"]


async def test_writer_that_fills_the_disk_is_stopped_and_its_neighbour_is_not(host: Path) -> None:
    async with guarding(volumes := start(host), {"hog": GROWING, "pv": FIXED}, kept_bytes=2 * GIB):
        hog, files = await create(volumes, "hog"), await create(volumes)
        await write(files / "row", 1)
        await volumes.disks.take_periodic("pv")
        await until(lambda: free(hog) > GIB)
        while await write(hog / "junk", 5000):
            pass
        assert (hog / "junk").stat().st_size > GIB and free(host) > GIB
        assert await write(files / "table", 256) == 256
        assert await volumes.disks.trim_automatic("pv") == [] and await volumes.disks.list_snapshots("pv")
        (hog / "junk").unlink()
        sync_file_system(hog)
        await until(lambda: free(host) > 3 * GIB and free(hog) > 512 * MIB)


async def test_copies_stop_while_production_can_still_grow(host: Path) -> None:
    copy = VolumeBounds(GROWING.size_bytes, GROWING.limit_bytes, is_expendable=True)
    async with guarding(volumes := start(host), {"pv": GROWING, "first": copy, "second": copy}):
        files, *copies = [await create(volumes, name) for name in ("pv", "first", "second")]
        assert await write(files / "loaded", 300) == 300
        for each in copies:
            await until(lambda each=each: free(each) < GIB + 900 * MIB)
            while await write(each / "junk", 5000):
                pass
        assert await write(files / "updated", 600) == 600


async def test_space_that_a_pod_preallocates_counts_as_taken(host: Path) -> None:
    async with guarding(volumes := start(host), {"pv": GROWING}, kept_bytes=2 * GIB):
        files = await create(volumes)
        await until(lambda: free(files) > GIB)
        for _ in range(8):
            if free(files) > 64 * MIB:
                take_all_but(files / "promised", 32 * MIB)
            sync_file_system(files)
            await trio.sleep(2 * space_guard._REVIEW_SECONDS)  # each review may raise the capacity
        assert GIB < (files / "promised").stat().st_size < 3 * GIB


async def test_disk_that_others_fill_gives_no_io_error_even_without_the_worker(host: Path) -> None:
    async with guarding(volumes := start(host), {"pv": GROWING, "other": FIXED}):
        both = [await create(volumes), await create(volumes, "other")]
        await until((host / "state/volumes/.reserve").exists)
        await volumes.disks.take_periodic("pv")
        take_all_but(host / "junk", 300 * MIB)
        await until(lambda: all(free(each) < allocated(each) for each in both))
        assert await volumes.disks.trim_automatic("pv") == [] and await volumes.disks.list_snapshots("pv")
    while await write(host / "junk", 1000):
        pass
    for files in both:
        assert await write(files / "table", 1000) >= 20
        sync_file_system(files)
        assert disk_of(files).is_writable
    (host / "junk").unlink()
    async with guarding(start(host), {"pv": GROWING, "other": FIXED}):
        await until(lambda: free(both[0]) > GIB and (host / "state/volumes/.reserve").exists())


async def test_volume_shrinks_and_is_reserved_for_replication(host: Path) -> None:
    files = await create(start(host))
    disk = disk_of(files)
    thin.set_capacity(disk, 8 * GIB)
    thin.set_capacity(disk, GIB)
    await write(files / "kept", 50)
    with thin.thickened(disk, LAYOUT.reserved_bytes):
        assert disk.backing.path.stat().st_size == disk.backing.size_bytes() <= LAYOUT.reserved_bytes + GIB
        assert free(files) > LAYOUT.size_bytes
    unmount_below(host / "state")
    assert ((await create(start(host))) / "kept").read_bytes() == BLOCK * 50


async def test_volume_that_turned_read_only_is_mounted_again_when_there_is_room(host: Path) -> None:
    files = await create(volumes := start(host))
    part = Path(await volumes.mount_sub_path("pod", "part-main-0", str(files), "ledger"))
    await write(part / "kept", 5)
    take_all_but(host / "junk", 8 * MIB)
    await write(host / "junk", 100)
    with pytest.raises(OSError):
        for number in range(1000):
            (part / f"{number}").write_bytes(BLOCK[:2000])
            btrfs.commit(part)
    assert await volumes.find_read_only() == {"pv"}

    with btrfs.opened(files):
        with pytest.raises(VolumeFailed, match="no space left"):
            await volumes.remount("pv")
        assert not part.exists() and not files.exists()  # no container can start on an empty directory
        (host / "junk").unlink()
        sync_file_system(host)
        with pytest.raises(VolumeFailed):  # the kernel still has the old file system
            await volumes.remount("pv")
    await volumes.remount("pv")
    assert await volumes.find_read_only() == set()
    assert (files / "ledger/kept").read_bytes() == BLOCK * 5 and await write(files / "new", 5) == 5


async def test_reserve_leaves_what_the_node_must_keep_free(host: Path) -> None:
    async with guarding(volumes := start(host), {"pv": FIXED}, kept_bytes=free(host) - 50 * MIB):
        await create(volumes)
        await until(lambda: any(each.stat().st_size for each in host.glob("state/volumes/.reserve")))
        assert (host / "state/volumes/.reserve").stat().st_size <= 50 * MIB


async def test_capacity_of_a_volume_that_has_filled_up_can_be_raised_again(host: Path) -> None:
    files = await create(start(host))
    thin.set_capacity(disk_of(files), 2 * GIB)
    thin.secure(disk_of(files), 30 * MIB)
    while await write(files / "table", 1000):
        sync_file_system(files)
    thin.set_capacity(disk_of(files), GIB)
    assert 900 * MIB < free(files) < GIB
