"""Tests that a ``disk`` volume holds its size and loses no nested subvolume, on real file systems. They need root."""

from __future__ import annotations

import contextlib
import os
import sqlite3
import subprocess
from collections.abc import Callable, Iterator
from pathlib import Path

import pytest
import trio

from orchestr8.api.storage import layout as layouts
from orchestr8.api.storage.layout import BTRFS, EXT4, OUTDATED_LAYOUT, VolumeLayout
from orchestr8.api.storage.trash_entry import DELETED, REPLACED, TrashOrigin
from orchestr8.doctor.facts import volume_store
from orchestr8.doctor.volume_space import check_volume_space
from orchestr8.limits import MIB
from orchestr8.rpc.methods.volumes import CloneRequest, SnapshotReference, SnapshotRequest
from orchestr8.util.atomic_files import sync_file_system
from orchestr8.worker.agent.host.volumes.base import VolumeFailed
from orchestr8.worker.agent.host.volumes.disks.backing import ImageFile
from orchestr8.worker.agent.host.volumes.disks.disk import VolumeDisk, unmount_below
from orchestr8.worker.agent.host.volumes.disks.space import VolumeSpace
from orchestr8.worker.agent.host.volumes.linux import LinuxVolumes
from tests.support.disks import FullDatabase, keeping, start, unpack_released_volume
from tests.support.units.restrictions import call_restricted

SMALL = VolumeLayout(fs_type=BTRFS, size_bytes=16 * MIB)
PAGE = 4096


@pytest.fixture
def root(tmp_path: Path) -> Iterator[Path]:
    yield tmp_path
    unmount_below(tmp_path)
    for image in list(tmp_path.rglob("*.img")):
        image.unlink()


@pytest.fixture
def btrfs_host(root: Path) -> Path:
    """Return a directory on a small btrfs file system, whose new files are compressed."""
    host, image = root / "host", root / "host.img"
    host.mkdir()
    run("truncate", "--size=768M", image)
    run("mkfs.btrfs", "--quiet", image)
    run("mount", "-o", "loop", image, host)
    run("chattr", "+c", host)
    return host


def run(*command: str | Path) -> str:
    return subprocess.run(command, check=True, capture_output=True, text=True).stdout


def is_nocow(path: Path) -> bool:
    return "C" in run("lsattr", "-d", path).split()[0]


async def create(volumes: LinuxVolumes, layout: VolumeLayout = SMALL, name: str = "pv") -> Path:
    return Path(await volumes.ensure_directory(name, make=True, layout=layout))


async def snapshot(volumes: LinuxVolumes, name: str, *, automatic: bool = True) -> None:
    await volumes.disks.create_snapshot(SnapshotRequest(volume="pv", id=name, automatic=automatic))


async def move(volumes: LinuxVolumes, layout: VolumeLayout = SMALL) -> Path:
    async with volumes.write("pv", layout) as receiver:
        async with volumes.read("pv", lambda notes: None) as chunks:
            async for chunk in chunks:
                await receiver.send(chunk)
        await receiver.finish(TrashOrigin(volume="pv", reason=REPLACED))
    return await create(volumes)


async def until(condition: Callable[[], object]) -> None:
    with trio.fail_after(60):
        while not condition():  # noqa: ASYNC110  (the file system has no event)
            await trio.sleep(0.02)


def overwrite_every_other_page(path: Path, size_bytes: int) -> None:
    with path.open("r+b", buffering=0) as file:
        for offset in range(0, size_bytes, 2 * PAGE):
            os.pwrite(file.fileno(), b"n" * PAGE, offset)
    sync_file_system(path.parent)


@pytest.mark.parametrize("compacts", [True, False])
async def test_full_database_survives_ten_times_its_size_in_updates_only_with_compaction(
    root: Path, monkeypatch: pytest.MonkeyPatch, compacts: bool
) -> None:
    """The upkeep takes turns with the database here. tests/bench/volumes/capacity.py lets them race."""
    monkeypatch.setattr(layouts, "_METADATA_BYTES", 24 * MIB)  # otherwise a small claim has room for a second copy
    volumes, layout = start(root), VolumeLayout(fs_type=BTRFS, size_bytes=64 * MIB)
    files = await create(volumes, layout)
    outcome = contextlib.nullcontext() if compacts else pytest.raises(sqlite3.Error, match=r"full|I/O error")
    with contextlib.closing(FullDatabase(files, layout.size_bytes, 32_000)) as database, outcome:
        for number in range(10):
            if number % 3 == 0:
                await snapshot(volumes, f"a{number}")
            for written_mib, _ in enumerate(database.update()):
                if written_mib % 4 == 0:
                    sync_file_system(files)
                    await volumes.disks.trim_automatic("pv")
                    if compacts:
                        await volumes.disks.compact("pv")
        assert database.is_intact()


async def create_nearly_full(root: Path) -> Path:
    """Create a volume that is 6 MiB above its margin, and 6 MiB below it once half of its table has been copied."""
    files = await create(start(root))
    space = VolumeSpace.of_files(files)
    with (files / "other").open("wb") as other:
        os.posix_fallocate(other.fileno(), 0, space.free_bytes - space.margin_bytes - 30 * MIB)
    (files / "table").write_bytes(b"o" * 24 * MIB)
    return files


async def keep_until_space_is_free(root: Path, files: Path) -> list[object]:
    async with keeping(start(root), SMALL) as sent:
        await until(lambda: sent and not VolumeSpace.measure(VolumeDisk(files.parents[2])).is_low)
    return sent


async def test_worker_warns_of_a_snapshot_that_it_deletes_and_then_frees_the_overwritten_data(root: Path) -> None:
    volumes, files = start(root), await call_restricted(create_nearly_full, root)
    os.mkfifo(files / "pipe")
    await snapshot(volumes, "a1")
    await volumes.disks.trim_automatic("pv")
    assert len(await volumes.disks.list_snapshots("pv")) == 1
    overwrite_every_other_page(files / "table", 24 * MIB)
    before = (files / "table").stat()
    assert VolumeSpace.of_files(files).is_low
    assert await call_restricted(keep_until_space_is_free, root, files) == [("Warning", "SnapshotDeleted")]
    assert (files / "table").read_bytes() == (b"n" * PAGE + b"o" * PAGE) * (12 * MIB // PAGE)
    assert (files / "table").stat().st_mtime_ns == before.st_mtime_ns


async def test_compaction_copies_nothing_that_a_snapshot_holds_and_resumes_when_it_is_deleted(root: Path) -> None:
    volumes, files = start(root), await create_nearly_full(root)
    await snapshot(volumes, "manual", automatic=False)
    overwrite_every_other_page(files / "table", 24 * MIB)
    assert await volumes.disks.wait_until_low_on_space("pv", 0)
    before = VolumeSpace.of_files(files)
    await volumes.disks.compact("pv")
    assert await volumes.disks.trim_automatic("pv") == []
    assert VolumeSpace.of_files(files).free_bytes > before.free_bytes - MIB
    assert not await volumes.disks.wait_until_low_on_space("pv", 0)  # there is nothing more to do for now
    await volumes.disks.delete_snapshot(SnapshotReference(volume="pv", id="manual"))
    await volumes.disks.compact("pv")
    assert not VolumeSpace.of_files(files).is_low


async def test_writes_in_the_page_cache_count_as_used_space(root: Path) -> None:
    volumes = start(root)
    files = await create(volumes)
    space = VolumeSpace.of_files(files)
    (files / "table").write_bytes(bytes(space.free_bytes - space.margin_bytes + 8 * MIB))
    assert await volumes.disks.wait_until_low_on_space("pv", 0)


async def test_released_volume_is_reported_and_every_way_of_filling_one_converts_it(root: Path) -> None:
    unpack_released_volume(root, BTRFS)
    volumes = start(root)
    (row := await create(volumes) / "row").write_text("first")
    run("chattr", "+c", row)  # NOCOW files cannot have this attribute
    async with keeping(volumes, SMALL) as sent:
        await until(lambda: sent)
    assert sent[0] == OUTDATED_LAYOUT
    await snapshot(volumes, "kept", automatic=False)

    files = await move(volumes)
    assert await volumes.disks.has_outdated_layout("pv") is False and is_nocow(files / "row")
    await volumes.disks.clone(CloneRequest(name="clone", layout=SMALL, source="pv", snapshot="kept"))
    cloned = await create(volumes, name="clone") / "row"
    assert cloned.read_text() == "first" and is_nocow(cloned)
    await volumes.fill(str(filled := await create(volumes, name="filled")), str(files), "/")
    assert is_nocow(filled / "row")
    await snapshot(volumes, "a1")
    await volumes.disks.roll_back(SnapshotReference(volume="pv", id="a1"))
    (files / "new").write_text("second")
    assert await volumes.disks.has_outdated_layout("pv") is False and is_nocow(files / "new")


@pytest.mark.parametrize("is_released", [False, True])
async def test_space_is_reserved_on_a_btrfs_host(btrfs_host: Path, is_released: bool) -> None:
    layout = VolumeLayout(fs_type=EXT4, size_bytes=MIB)  # it overwrites the same blocks of the image
    if is_released:
        unpack_released_volume(btrfs_host, EXT4)
    volumes = start(btrfs_host)
    files = await create(volumes, layout)
    assert await volumes.disks.has_outdated_layout("pv") is is_released
    with (files / "table").open("wb", buffering=0) as table:

        def overwrite() -> None:
            os.pwrite(table.fileno(), os.urandom(32 * MIB), 0)
            os.fsync(table.fileno())

        overwrite()
        sync_file_system(btrfs_host)
        with (btrfs_host / "filler").open("wb") as filler:
            for size_bytes in (64 * MIB, MIB):
                with contextlib.suppress(OSError):
                    while True:
                        os.posix_fallocate(filler.fileno(), os.fstat(filler.fileno()).st_size, size_bytes)
        with pytest.raises(OSError, match=r"Input/output|No space") if is_released else contextlib.nullcontext():
            overwrite()


def test_doctor_says_where_space_cannot_be_reserved(root: Path, btrfs_host: Path) -> None:
    def causes(directory: Path) -> list[str]:
        return [each.cause for each in check_volume_space("w1", volume_store(str(directory / "volumes"))).problems]

    run("btrfs", "subvolume", "create", system := btrfs_host / "system")
    assert causes(system) == causes(btrfs_host) == []
    run("btrfs", "subvolume", "snapshot", "-r", system, btrfs_host / "yesterday")
    assert ["has snapshots" in each for each in causes(system)] == [True]
    (other := root / "other").mkdir()
    run("mount", "-t", "ramfs", "none", other)
    assert [f"cannot reserve space for volumes: {other}/volumes is on ramfs" in each for each in causes(other)] == [
        True
    ]


def test_holes_count_against_an_image_only_where_they_can_be_filled(root: Path) -> None:
    """A replica reserves its space again for as long as its size is too small. Like ZFS, ramfs reserves nothing."""
    (other := root / "other").mkdir()
    run("mount", "-t", "ramfs", "none", other)
    for directory, size_bytes in ((root, 0), (other, MIB)):
        run("truncate", "--size=1M", directory / "a.img")
        image = ImageFile(directory / "a.img")
        assert image.size_bytes() == size_bytes
        image.reserve(MIB)
        assert image.size_bytes() == MIB


async def test_nested_subvolume_fails_every_operation_that_would_leave_it_out(root: Path) -> None:
    volumes = start(root)
    files = await create(volumes)
    await snapshot(volumes, "before")
    (files / "lib").mkdir()
    run("btrfs", "subvolume", "create", nested := files / "lib/two\nlines")
    (nested / "row").write_text("first")

    async def back_up() -> None:
        async with volumes.frozen("pv"):
            pass

    for operation in (
        back_up,
        lambda: move(volumes),
        lambda: snapshot(volumes, "automatic"),
        lambda: snapshot(volumes, "manual", automatic=False),
        lambda: volumes.disks.clone(CloneRequest(name="clone", layout=SMALL, source="pv")),
        lambda: volumes.disks.roll_back(SnapshotReference(volume="pv", id="before")),
    ):
        with pytest.raises(VolumeFailed, match=r"'lib/two\\nlines' in the volume is a btrfs subvolume"):
            await operation()
    assert (nested / "row").read_text() == "first" and await volumes.directories() == {"pv"}
    assert {each.name for each in files.parents[1].iterdir()} == {"data", "snapshot-before"}
    await volumes.remove(TrashOrigin(volume="pv", reason=DELETED))
    await volumes.trash.purge((await volumes.trash.entries())[0].id)
    assert list(root.rglob("*.img")) == []


async def test_released_snapshot_that_lacks_a_subvolume_is_not_restored(root: Path) -> None:
    unpack_released_volume(root, BTRFS)
    await create(volumes := start(root))
    disks = volumes.disks
    with pytest.raises(VolumeFailed, match="lacks the data of the btrfs subvolume 'lib'"):
        await disks.roll_back(SnapshotReference(volume="pv", id="old"))
    with pytest.raises(VolumeFailed, match="lacks the data of the btrfs subvolume 'lib'"):
        await disks.clone(CloneRequest(name="clone", layout=SMALL, source="pv", snapshot="old"))


async def test_local_volume_on_a_btrfs_host_includes_its_subvolumes(btrfs_host: Path) -> None:
    volumes, local = start(btrfs_host), VolumeLayout()
    files = await create(volumes, local)
    run("btrfs", "subvolume", "create", files / "lib")
    (files / "lib/table").write_bytes(data := os.urandom(MIB))
    assert await volumes.directory_bytes("pv") >= MIB
    await volumes.disks.clone(CloneRequest(name="clone", layout=local, source="pv"))
    for copy in (await create(volumes, name="clone"), await move(volumes, local)):
        assert (copy / "lib/table").read_bytes() == data
    await volumes.trash.purge((await volumes.trash.entries())[0].id)
    assert run("btrfs", "subvolume", "list", btrfs_host) == ""
