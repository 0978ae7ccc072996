"""Tests of the class ``disk`` with real loop devices, btrfs and ext4. They need root."""

from __future__ import annotations

import errno
import itertools
import os
import subprocess
import tarfile
from collections.abc import Iterator
from pathlib import Path

import pytest
import trio

from orchestr8.api.storage.layout import BTRFS, BTRFS_FEATURE, DISK_FEATURE, EXT4, VolumeLayout
from orchestr8.api.storage.trash_entry import DELETED, REPLACED, TrashOrigin
from orchestr8.config import WorkerSection, WorkerSettings
from orchestr8.errors import Unavailable
from orchestr8.rpc.methods.volumes import CloneRequest, GrowRequest, SnapshotGroup, SnapshotReference, SnapshotRequest
from orchestr8.util.atomic_files import sync_file_system
from orchestr8.worker import removal
from orchestr8.worker.agent.host.volumes import kernel
from orchestr8.worker.agent.host.volumes.base import VolumeFailed
from orchestr8.worker.agent.host.volumes.disks import snapshots
from orchestr8.worker.agent.host.volumes.disks.disk import REPLICA_RECORD, VolumeDisk, unmount_below
from orchestr8.worker.agent.host.volumes.disks.retention import POINTS_PER_SCOPE
from orchestr8.worker.agent.host.volumes.linux import LinuxVolumes
from tests.support.disks import start

MIB = 1 << 20
SMALL = VolumeLayout(fs_type=BTRFS, size_bytes=16 * MIB)


@pytest.fixture
def volumes(tmp_path: Path) -> Iterator[LinuxVolumes]:
    yield start(tmp_path)
    unmount_below(tmp_path)
    for image in list(tmp_path.rglob("*.img")):
        image.unlink()


async def create(volumes: LinuxVolumes, layout: VolumeLayout = SMALL, name: str = "pv") -> Path:
    files = Path(await volumes.ensure_directory(name, make=True, layout=layout))
    (files / "row").write_text("first")
    return files


async def row(volumes: LinuxVolumes, name: str = "pv") -> str:
    return Path(await volumes.ensure_directory(name, make=False), "row").read_text()


async def snapshot_ids(volumes: LinuxVolumes, name: str = "pv") -> list[str]:
    return [each.id for each in await volumes.disks.list_snapshots(name)]


async def trim(volumes: LinuxVolumes) -> list[tuple[str, bool]]:
    return [(each.snapshot.id, each.for_space) for each in await volumes.disks.trim_automatic("pv")]


def allocate(path: Path, size_bytes: int) -> None:
    with path.open("wb") as file:
        os.posix_fallocate(file.fileno(), 0, size_bytes)


def subvolumes(files: Path) -> set[str]:
    return {entry.name for entry in files.parent.parent.iterdir()}


@pytest.mark.parametrize("fs_type", [BTRFS, EXT4])
@pytest.mark.parametrize("size_bytes", [MIB, 1024 * MIB])
async def test_requested_size_is_usable_and_limited_and_only_ext4_reserves_it(
    volumes: LinuxVolumes, tmp_path: Path, fs_type: str, size_bytes: int
) -> None:
    assert {DISK_FEATURE, BTRFS_FEATURE} <= set(await volumes.features())
    layout = VolumeLayout(fs_type=fs_type, size_bytes=size_bytes)
    files = await create(volumes, layout)
    allocate(files / "all", size_bytes)
    subprocess.run(["fstrim", files], check=False, capture_output=True)
    (image,) = tmp_path.glob("state/volumes/pv/*/*.img")
    allocated_bytes = image.stat().st_blocks * 512
    assert allocated_bytes >= layout.reserved_bytes if fs_type == EXT4 else allocated_bytes < 16 * MIB
    with pytest.raises(OSError, match=os.strerror(errno.ENOSPC)):
        allocate(files / "more", layout.reserved_bytes - size_bytes)


async def test_volume_grows_while_mounted_and_never_shrinks(volumes: LinuxVolumes) -> None:
    files = await create(volumes)
    for size_bytes in (600 * MIB, MIB):
        await volumes.disks.grow(GrowRequest(name="pv", layout=VolumeLayout(fs_type=BTRFS, size_bytes=size_bytes)))
    allocate(files / "all", 600 * MIB)


async def test_reserved_volume_larger_than_the_host_changes_nothing(volumes: LinuxVolumes) -> None:
    huge = VolumeLayout(fs_type=EXT4, size_bytes=1 << 50)
    with pytest.raises(VolumeFailed, match="cannot reserve"):
        await create(volumes, huge)
    assert await volumes.directories() == frozenset()
    await create(volumes, VolumeLayout(fs_type=EXT4, size_bytes=MIB))
    with pytest.raises(VolumeFailed, match="cannot reserve"):
        await volumes.disks.grow(GrowRequest(name="pv", layout=huge))
    assert await row(volumes) == "first"


async def test_restart_mounts_again_reuses_a_busy_device_and_never_formats(
    volumes: LinuxVolumes, tmp_path: Path
) -> None:
    files = await create(volumes)
    with (files / "row").open("a", buffering=1) as container:
        unmount_below(tmp_path)
        assert not files.exists()
        assert await start(tmp_path).ensure_directory("pv", make=True, layout=SMALL) == str(files)
        container.write(" and more\n")
        assert await row(volumes) == "first and more\n"
    unmount_below(tmp_path)
    (image,) = tmp_path.glob("state/volumes/pv/*/*.img")
    image.rename(image.with_name("lost.img"))
    with pytest.raises(VolumeFailed):
        await start(tmp_path).ensure_directory("pv", make=True, layout=SMALL)


async def test_rollback_keeps_all_snapshots_and_can_be_undone(volumes: LinuxVolumes) -> None:
    files = await create(volumes)
    before = await volumes.disks.create_snapshot(SnapshotRequest(volume="pv", id="before", note={"image": "v1"}))
    (files / "row").write_text("second")
    assert await volumes.disks.create_snapshot(SnapshotRequest(volume="pv", id="before")) == before
    await volumes.disks.create_snapshot(SnapshotRequest(volume="pv", id="after"))
    for snapshot_id, expected in (("before", "first"), ("after", "second")):
        await volumes.disks.roll_back(SnapshotReference(volume="pv", id=snapshot_id))
        assert await row(volumes) == expected
        (files / "row").write_text("writable")
    for snapshot_id in ("missing", "../data", ""):
        with pytest.raises(VolumeFailed, match="snapshot"):
            await volumes.disks.roll_back(SnapshotReference(volume="pv", id=snapshot_id))
    assert await snapshot_ids(volumes) == ["before", "after"]
    assert subvolumes(files) == {"data", "snapshot-before", "snapshot-after"}


async def test_backup_sees_one_instant_and_a_restart_removes_its_snapshot(
    volumes: LinuxVolumes, tmp_path: Path
) -> None:
    files = await create(volumes)
    async with volumes.frozen("pv") as frozen:
        (files / "row").write_text("second")
        assert frozen.is_snapshot and Path(frozen.path, "row").read_text() == "first"
        start(tmp_path)
        assert subvolumes(files) == {"data"}


async def archived_row(volumes: LinuxVolumes, version: str) -> str:
    """Copy a version to another volume, as a rewind does between nodes."""
    async with volumes.read("pv", lambda notes: None, version) as chunks:
        archive = b"".join([chunk async for chunk in chunks])
    async with volumes.write("copy", VolumeLayout()) as receiver:
        await receiver.send(archive)
        await receiver.finish(TrashOrigin(volume="copy", reason=REPLACED))
    return await row(volumes, "copy")


async def test_snapshot_is_read_from_its_volume_and_from_the_trash(volumes: LinuxVolumes, tmp_path: Path) -> None:
    files = await create(volumes)
    await volumes.disks.create_snapshot(SnapshotRequest(volume="pv", id="before"))
    (files / "row").write_text("second")
    assert [await archived_row(volumes, each) for each in ("before", "")] == ["first", "second"]
    assert await row(volumes) == "second" and await snapshot_ids(volumes) == ["before"]
    await volumes.remove(TrashOrigin(volume="pv", reason=DELETED, layout=SMALL))
    assert await archived_row(volumes, "before") == "first"
    assert kernel.mounted_below(tmp_path) == []
    with pytest.raises(VolumeFailed):
        await archived_row(volumes, "missing")


@pytest.mark.parametrize("layout", [VolumeLayout(), SMALL, VolumeLayout(fs_type=EXT4, size_bytes=MIB)])
async def test_trash_entry_is_read_and_stays_whole(volumes: LinuxVolumes, tmp_path: Path, layout: VolumeLayout) -> None:
    await create(volumes, layout)
    await volumes.remove(TrashOrigin(volume="pv", reason=DELETED, layout=layout))
    (entry,) = await volumes.trash.entries()
    (await create(volumes, VolumeLayout()) / "row").write_text("successor")
    assert await archived_row(volumes, entry.id) == "first"
    assert await row(volumes) == "successor" and kernel.mounted_below(tmp_path) == []
    await volumes.undelete("pv", entry.id, TrashOrigin(volume="pv", reason=REPLACED))
    assert await row(volumes) == "first"
    with pytest.raises(VolumeFailed):
        await archived_row(volumes, entry.id)


async def test_archive_that_does_not_fit_is_refused_before_its_end(volumes: LinuxVolumes) -> None:
    await create(volumes)
    member = tarfile.TarInfo("large")
    member.size = 4 * SMALL.reserved_bytes
    async with volumes.write("pv", SMALL) as receiver:
        await receiver.send(member.tobuf())
        with pytest.raises(VolumeFailed, match="does not fit"):
            for _ in range(member.size // MIB):
                await receiver.send(b"x" * MIB)
    assert await row(volumes) == "first"


async def test_archives_convert_between_the_classes(volumes: LinuxVolumes, tmp_path: Path) -> None:
    await create(volumes, VolumeLayout())
    for layout in (SMALL, VolumeLayout(fs_type=EXT4, size_bytes=MIB), VolumeLayout()):
        async with volumes.read("pv", lambda notes: None) as chunks:
            archive = b"".join([chunk async for chunk in chunks])
        async with volumes.write("pv", layout) as receiver:
            await receiver.send(archive)
            await receiver.finish(TrashOrigin(volume="pv", reason=REPLACED))
        assert await row(volumes) == "first"
        assert len(kernel.mounted_below(tmp_path)) == bool(layout.fs_type)
    async with volumes.stage("pv", SMALL):
        pass
    assert kernel.mounted_below(tmp_path) == []
    await volumes.undelete("pv", (await volumes.trash.entries())[1].id, TrashOrigin(volume="pv", reason=REPLACED))
    assert await row(volumes) == "first" and len(kernel.mounted_below(tmp_path)) == 1
    for entry in await volumes.trash.entries():
        await volumes.trash.purge(entry.id)
    assert len(list(tmp_path.rglob("*.img"))) == 1


async def test_snapshot_in_the_trash_can_be_cloned_and_deleted(volumes: LinuxVolumes, tmp_path: Path) -> None:
    files = await create(volumes)
    await volumes.disks.create_snapshot(SnapshotRequest(volume="pv", id="kept"))
    (files / "row").write_text("second")
    await volumes.disks.clone(CloneRequest(name="live", layout=VolumeLayout(), source="pv"))
    await volumes.remove(TrashOrigin(volume="pv", reason=DELETED))
    assert kernel.mounted_below(tmp_path) == [] and await snapshot_ids(volumes, "") == ["kept"]
    await volumes.disks.clone(CloneRequest(name="old", layout=SMALL, source="pv", snapshot="kept"))
    await volumes.disks.clone(CloneRequest(name="old", layout=SMALL, source="live"))  # it exists, so nothing changes
    assert (await row(volumes, "live"), await row(volumes, "old")) == ("second", "first")
    for _ in range(2):
        await volumes.disks.delete_snapshot(SnapshotReference(volume="pv", id="kept"))
    assert await snapshot_ids(volumes, "") == [] and len(kernel.mounted_below(tmp_path)) == 1
    with pytest.raises(VolumeFailed, match="is not on this node"):
        await volumes.disks.clone(CloneRequest(name="late", layout=SMALL, source="pv", snapshot="kept"))
    assert await volumes.directories() == {"live", "old"}


async def test_files_of_a_pod_cannot_make_a_directory_pass_for_a_disk(volumes: LinuxVolumes) -> None:
    files = await create(volumes, VolumeLayout())
    (files / "disk.json").write_text('{"fsType": "btrfs", "id": "a"}')
    (files / "snapshots").mkdir()
    (files / "snapshots/a").write_text("not a marker")
    assert await row(volumes) == "first" and await snapshot_ids(volumes, "") == []


async def test_oldest_automatic_snapshots_go_when_too_many_or_the_volume_is_nearly_full(volumes: LinuxVolumes) -> None:
    files, disks = await create(volumes), volumes.disks
    await disks.create_snapshot(SnapshotRequest(volume="pv", id="manual"))
    for number in range(POINTS_PER_SCOPE + 1):
        if number == 2:
            allocate(files / "big", os.statvfs(files).f_bavail * 4096 - 16 * MIB)
        await disks.create_snapshot(SnapshotRequest(volume="pv", id=f"a{number}", automatic=True))
        (files / "big").unlink(missing_ok=True)
    assert await trim(volumes) == [("a0", False), ("a1", True), ("a2", True)]
    for number in range(3):
        await disks.create_snapshot(SnapshotRequest(volume="pv", id=f"b{number}", automatic=True))
        request = SnapshotRequest(volume="pv", id=f"undo{number}", automatic=True, note={"restores": "a3"})
        await disks.create_snapshot(request)
    assert await trim(volumes) == [("a4", False)]
    assert (await snapshot_ids(volumes))[:2] == ["manual", "a3"]


async def test_leaving_unmounts_disks_and_only_purging_deletes_them(volumes: LinuxVolumes, tmp_path: Path) -> None:
    settings = WorkerSettings(worker=WorkerSection(data_dir=str(tmp_path / "state"), run_dir=str(tmp_path / "run")))
    await create(volumes, name="deleted")
    await volumes.remove(TrashOrigin(volume="deleted", reason=DELETED))
    await create(volumes)
    assert removal.mounted_by_others(settings, (tmp_path,)) == []
    removal.unmount(settings)
    assert kernel.mounted_below(tmp_path) == [] and await row(volumes) == "first"
    removal.remove_disks(settings)
    assert kernel.mounted_below(tmp_path) == [] and list(tmp_path.rglob("*.img")) == []


async def test_empty_volume_is_filled_from_an_image(volumes: LinuxVolumes, tmp_path: Path) -> None:
    await trio.Path(tmp_path / "image/data").mkdir(parents=True)
    await trio.Path(tmp_path / "image/data/row").write_text("from the image")
    path = await volumes.ensure_directory("pv", make=True, layout=SMALL)
    assert await volumes.may_fill(path)
    await volumes.fill(path, str(tmp_path / "image"), "/data")
    assert await row(volumes) == "from the image"


async def test_snapshots_travel_inside_a_file_system_that_has_been_replicated(volumes: LinuxVolumes) -> None:
    generation = (await create(volumes)).parents[2]
    for name in ("before", "deleted"):
        await volumes.disks.create_snapshot(SnapshotRequest(volume="pv", id=name))
    snapshots.share_markers(VolumeDisk(generation))
    (stale := generation / "stale").write_bytes((generation / "snapshots/deleted").read_bytes())
    await volumes.disks.create_snapshot(SnapshotRequest(volume="pv", id="after"))
    await volumes.disks.delete_snapshot(SnapshotReference(volume="pv", id="deleted"))
    unmount_below(generation)
    # Another node's markers: it has missed the new snapshots, and the deletion.
    snapshots.forget_markers(VolumeDisk(generation))
    stale.rename(generation / "snapshots/deleted")

    assert await row(volumes) == "first"
    assert await snapshot_ids(volumes) == ["before", "after"]
    await volumes.disks.roll_back(SnapshotReference(volume="pv", id="before"))


async def test_an_unfinished_copy_cannot_replace_a_volumes_data(volumes: LinuxVolumes) -> None:
    VolumeDisk((await create(volumes, name="copy")).parents[2]).mark_incomplete()
    await volumes.remove(TrashOrigin(volume="copy", reason=DELETED))
    (entry,) = await volumes.trash.entries()
    await create(volumes)
    with pytest.raises(VolumeFailed, match="rebuild did not finish"):
        await volumes.undelete("pv", entry.id, TrashOrigin(volume="pv", reason=REPLACED))
    assert await row(volumes) == "first"


async def test_a_copy_that_is_not_mounted_refuses_every_operation(volumes: LinuxVolumes) -> None:
    generation = (await create(volumes)).parents[2]
    unmount_below(generation)
    (generation / REPLICA_RECORD).touch()
    for operation in (
        lambda: row(volumes),
        lambda: snapshot_ids(volumes),
        lambda: volumes.disks.delete_snapshot(SnapshotReference(volume="pv", id="elsewhere")),
    ):
        with pytest.raises(VolumeFailed, match="not the primary"):
            await operation()


async def test_rollback_to_the_last_periodic_snapshot_is_a_change(volumes: LinuxVolumes) -> None:
    files, disks = await create(volumes), volumes.disks
    await disks.take_periodic("pv")
    (periodic,) = await snapshot_ids(volumes)
    (files / "row").write_text("discarded")
    await disks.create_snapshot(SnapshotRequest(volume="pv", id="undo", automatic=True))
    await disks.roll_back(SnapshotReference(volume="pv", id=periodic))
    await disks.take_periodic("pv")
    await disks.roll_back(SnapshotReference(volume="pv", id=(await snapshot_ids(volumes))[-1]))
    assert await row(volumes) == "first"


async def test_periodic_snapshots_follow_changes_and_give_way_first(volumes: LinuxVolumes) -> None:
    async def count_after_tick() -> int:
        await disks.take_periodic("pv")
        return sum(each.is_periodic for each in await disks.list_snapshots("pv"))

    files, disks = await create(volumes), volumes.disks
    await disks.create_snapshot(SnapshotRequest(volume="pv", id="release", automatic=True))
    assert (await count_after_tick(), await row(volumes), await count_after_tick()) == (1, "first", 1)
    (files / "row").write_text("second")
    assert (await count_after_tick(), await count_after_tick()) == (2, 2)
    await disks.roll_back(SnapshotReference(volume="pv", id="release"))
    assert (await count_after_tick(), await count_after_tick()) == (3, 3)

    await volumes.remove(origin := TrashOrigin(volume="pv", reason=DELETED))
    (entry,) = await volumes.trash.entries()
    assert len(await disks.list_trashed_snapshots(entry.id)) == 4
    await volumes.undelete("pv", entry.id, origin)
    files = Path(await volumes.ensure_directory("pv", make=False))
    assert (await count_after_tick(), await count_after_tick()) == (4, 4)

    (files / "old").write_bytes(bytes(os.statvfs(files).f_bavail * 2048))
    sync_file_system(files)
    assert await count_after_tick() == 5
    with (files / "old").open("r+b") as old:
        old.write(bytes(os.statvfs(files).f_bavail * 4096 - 32 * MIB))
    sync_file_system(files)
    assert await trim(volumes) == [] and await snapshot_ids(volumes) == ["release"]


@pytest.mark.parametrize("lost_at", [0, 1, 2, 3])
async def test_group_leaves_out_a_missing_volume_and_leaves_nothing_if_its_master_is_lost(
    volumes: LinuxVolumes, lost_at: int
) -> None:
    async def keep_step() -> None:
        if next(steps) == lost_at:
            raise Unavailable("the master is gone")
        await trio.lowlevel.checkpoint()

    steps, top = itertools.count(1), (await create(volumes)).resolve().parents[1]
    await create(volumes, name="other")
    group = SnapshotGroup([SnapshotRequest(volume=name, id="point") for name in ("pv", "missing", "other")])
    if lost_at:
        with pytest.raises(Unavailable):
            await volumes.disks.create_together(group, keep_step)
        assert await snapshot_ids(volumes, "") == [] and [each.name for each in top.iterdir()] == ["data"]
    for _ in range(2):
        assert sorted(await volumes.disks.create_together(group, keep_step)) == ["other", "pv"]
    assert await snapshot_ids(volumes, "") == ["point", "point"]
