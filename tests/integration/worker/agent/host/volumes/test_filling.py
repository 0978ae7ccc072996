"""Tests that a pod which fills its volume keeps its way back, and is not starved for it. They need root."""

from __future__ import annotations

import errno
from collections.abc import Iterator
from pathlib import Path

import pytest
import trio

from orchestr8.api.storage.layout import BTRFS, VolumeLayout
from orchestr8.limits import MIB
from orchestr8.rpc.methods.volumes import GrowRequest, SnapshotReference, SnapshotRequest
from orchestr8.util.atomic_files import sync_file_system
from orchestr8.worker.agent.host.volumes.disks.disk import unmount_below
from orchestr8.worker.agent.host.volumes.disks.space import VolumeSpace
from orchestr8.worker.agent.host.volumes.disks.trimming import HOLD_SECONDS, SnapshotTrimmer
from tests.support.disks import keeping, start

LAYOUT = VolumeLayout(fs_type=BTRFS, size_bytes=16 * MIB)  # 274 MiB with its metadata, and low below 55 MiB


class Volume:
    """The upkeep takes turns with the writes, and ``seconds`` is its clock."""

    def __init__(self, root: Path) -> None:
        self.volumes, self.files, self.seconds = start(root), root, 0.0
        self.disks = self.volumes.disks
        self.disks._trimmers["pv"] = SnapshotTrimmer(lambda: self.seconds)

    async def write(self, name: str, mib: int, mode: str = "ab") -> bool:
        """Return whether there was enough space."""
        try:
            with (self.files / name).open(mode, buffering=0) as file:
                for number in range(mib):
                    file.write(bytes(MIB))
                    if number % 8 == 7:
                        await self.keep()
        except OSError as error:
            assert error.errno == errno.ENOSPC
            return False
        finally:
            await self.keep()
        return True

    async def keep(self) -> None:
        sync_file_system(self.files)
        await self.disks.trim_automatic("pv")
        await self.disks.compact("pv")

    async def tick(self) -> str:
        await self.disks.take_periodic("pv")
        return (await self.snapshots())[-1]

    async def take_point(self, name: str, **note: str) -> None:
        await self.disks.create_snapshot(SnapshotRequest(volume="pv", id=name, automatic=True, note=note))

    async def snapshots(self) -> list[str]:
        return [each.id for each in await self.disks.list_snapshots("pv")]

    async def delete_a_file(self, mib: int) -> str:
        """Return the only snapshot that has the file. There are older and newer ones."""
        await self.tick()
        await self.take_point("release", scope="app/shop")
        await self.write("photos", mib)
        before = await self.tick()
        (self.files / "photos").unlink()
        await self.tick()
        return before


@pytest.fixture
def root(tmp_path: Path) -> Iterator[Path]:
    yield tmp_path
    unmount_below(tmp_path)
    for image in list(tmp_path.rglob("*.img")):
        image.unlink()


@pytest.fixture
async def volume(root: Path) -> Volume:
    made = Volume(root)
    made.files = Path(await made.volumes.ensure_directory("pv", make=True, layout=LAYOUT))
    return made


@pytest.mark.parametrize("mib", [1, 100, 180])
async def test_deleted_file_returns_after_dd_has_filled_the_volume(volume: Volume, mib: int) -> None:
    before = await volume.delete_a_file(mib)
    all_snapshots = await volume.snapshots()
    async with keeping(volume.volumes, LAYOUT) as sent:
        command = ["dd", "if=/dev/zero", f"of={volume.files}/junk", "bs=1M"]
        assert b"No space left" in (await trio.run_process(command, capture_stderr=True, check=False)).stderr
        with trio.fail_after(60):
            while ("Warning", "SnapshotsHeld") not in sent:  # noqa: ASYNC110  (the list has no event)
                await trio.sleep(0.02)
    await volume.keep()
    assert set(all_snapshots) <= set(await volume.snapshots())

    await volume.take_point("undo", scope="app/shop", restores=before)
    await volume.disks.roll_back(SnapshotReference(volume="pv", id=before))
    assert [(each.name, each.stat().st_size) for each in volume.files.iterdir()] == [("photos", mib * MIB)]
    await volume.keep()
    assert not VolumeSpace.of_files(volume.files).is_low and {"release", before} <= set(await volume.snapshots())


async def test_slow_filling_beside_overwriting_and_a_release_keeps_the_way_back(volume: Volume) -> None:
    await volume.write("table", 4)
    before = await volume.delete_a_file(30)
    while await volume.write("log", 16):
        await volume.write("table", 1, "r+b")
        if not VolumeSpace.of_files(volume.files).is_running_out:
            await volume.take_point(f"after-{await volume.tick()}", scope="app/blog")
    assert {"release", before} <= set(await volume.snapshots())


async def test_several_deletions_and_a_snapshot_of_uncommitted_filling_keep_the_way_back(volume: Volume) -> None:
    for name in "abc":
        await volume.write(name, 50)
        before = await volume.tick()
    for name in "abc":
        (volume.files / name).unlink()
        await volume.tick()
    (volume.files / "junk").write_bytes(bytes(70 * MIB))
    await volume.tick()
    assert not await volume.write("junk", 300) and before in await volume.snapshots()


async def test_hold_ends_if_that_makes_room_and_retries_start_no_other(volume: Volume) -> None:
    before = await volume.delete_a_file(120)
    assert not await volume.write("new", 150)
    volume.seconds += HOLD_SECONDS - 1
    (volume.files / "new").unlink()
    await volume.keep()
    assert not await volume.write("new", 150) and before in await volume.snapshots()

    volume.seconds += 1
    for _ in range(2):
        (volume.files / "new").unlink()
        assert await volume.write("new", 150)
        await volume.tick()

    await volume.disks.grow(GrowRequest(name="pv", layout=VolumeLayout(fs_type=BTRFS, size_bytes=32 * MIB)))
    (volume.files / "new").unlink()
    assert not await volume.write("junk", 300) and volume.disks.holds_snapshots("pv")


async def test_hold_lasts_a_week_while_the_files_alone_fill_the_volume(volume: Volume) -> None:
    before = await volume.delete_a_file(1)
    assert not await volume.write("junk", 300)
    for days, is_kept in ((1, True), (6.9, True), (7, False)):
        volume.seconds = days * 86_400
        await volume.keep()
        assert (before in await volume.snapshots()) == is_kept


async def test_pod_that_regularly_replaces_a_large_file_never_waits(volume: Volume) -> None:
    for _ in range(8):
        assert await volume.write("dump.new", 56)
        (volume.files / "dump.new").replace(volume.files / "dump")
        await volume.tick()


async def test_pod_that_overwrites_a_file_that_has_just_grown_never_waits(volume: Volume) -> None:
    await volume.tick()
    await volume.write("table", 170)
    await volume.tick()
    await volume.write("table", 8)
    assert await volume.write("table", 178, "r+b")
