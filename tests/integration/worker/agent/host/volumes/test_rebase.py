"""Tests of restores that share the unchanged blocks of the data that they replace. They need root."""

from __future__ import annotations

import os
from collections.abc import Iterator
from pathlib import Path

import pytest
import trio

from orchestr8.api.storage.layout import EXT4, VolumeLayout
from orchestr8.api.storage.trash_entry import DELETED, REPLACED, TrashOrigin
from orchestr8.rpc.methods.volumes import CloneRequest, RebaseRequest, SnapshotReference, SnapshotRequest
from orchestr8.util.atomic_files import sync_file_system
from orchestr8.worker.agent.host.volumes.base import VolumeFailed
from orchestr8.worker.agent.host.volumes.disks import btrfs, rebase
from orchestr8.worker.agent.host.volumes.linux import LinuxVolumes
from tests.support.disks import host_disk, start
from tests.support.volumes.file_trees import describe_tree
from tests.support.volumes.thin import GIB, LAYOUT, MIB, allocated, create, disk_of

ORIGIN = TrashOrigin(volume="pv", reason=REPLACED)


@pytest.fixture
def host(tmp_path: Path) -> Iterator[Path]:
    with host_disk(tmp_path, 4 * GIB) as root:
        yield root


@pytest.fixture
def volumes(host: Path) -> LinuxVolumes:
    return start(host)


async def fetch(volumes: LinuxVolumes, table: bytes) -> str:
    """Put earlier data in the trash, as a rewind does, and return its entry."""
    (await create(volumes, "fetched") / "table").write_bytes(table)
    await volumes.remove(TrashOrigin(volume="fetched", reason=DELETED))
    return (await volumes.trash.entries())[-1].id


async def fetch_with_a_difference(volumes: LinuxVolumes, mib: int = 8) -> tuple[Path, str, bytes]:
    files, earlier = await create(volumes), os.urandom(mib * MIB)
    (files / "table").write_bytes(earlier[:MIB] + os.urandom(MIB) + earlier[2 * MIB :])
    (files / "later").write_text("written since")
    sync_file_system(files)
    return files, await fetch(volumes, earlier), earlier


async def read_files(volumes: LinuxVolumes, name: str = "pv") -> dict[str, bytes]:
    return {each.name: each.read_bytes() for each in Path(await volumes.ensure_directory(name, make=False)).iterdir()}


async def list_snapshots(volumes: LinuxVolumes) -> list[str]:
    return [each.id for each in await volumes.disks.list_snapshots("pv")]


def temporary(files: Path) -> list[str]:
    return [each.name for each in disk_of(files).mount_point.glob("temporary-*")]


async def test_restore_costs_what_differs_and_its_point_undoes_it(volumes: LinuxVolumes) -> None:
    files, entry, earlier = await fetch_with_a_difference(volumes, 62)
    present, before_bytes = describe_tree(files), allocated(files)

    await volumes.disks.rebase(RebaseRequest("pv", entry))
    assert describe_tree(files) == present
    await volumes.disks.create_snapshot(SnapshotRequest(volume="pv", id="undo", automatic=True))
    await volumes.undelete("pv", entry, ORIGIN)

    assert await read_files(volumes) == {"table": earlier}
    assert allocated(files) - before_bytes < 4 * MIB
    assert (await volumes.trash.entries(), temporary(files), await list_snapshots(volumes)) == ([], [], ["undo"])
    with btrfs.opened(files / "table") as table:
        assert btrfs.is_nocow(table)
    await volumes.disks.roll_back(SnapshotReference(volume="pv", id="undo"))
    assert describe_tree(files) == present


@pytest.mark.parametrize("has_point", [False, True])
async def test_writes_that_no_point_has_get_one(volumes: LinuxVolumes, has_point: bool) -> None:
    files, entry, _ = await fetch_with_a_difference(volumes)
    await volumes.disks.rebase(RebaseRequest("pv", entry))
    if has_point:
        await volumes.disks.create_snapshot(SnapshotRequest(volume="pv", id="too-early", automatic=True))
    (files / "last").write_text("written last")
    present = await read_files(volumes)

    await volumes.undelete("pv", entry, ORIGIN)
    await volumes.disks.roll_back(SnapshotReference(volume="pv", id=f"before-{entry}"))
    assert await read_files(volumes) == present


async def test_next_periodic_snapshot_and_next_copy_have_the_restored_data(volumes: LinuxVolumes) -> None:
    _, entry, earlier = await fetch_with_a_difference(volumes, 70)
    await volumes.disks.clone(CloneRequest(name="first", layout=LAYOUT, source="pv"))
    await volumes.disks.rebase(RebaseRequest("pv", entry))
    await volumes.disks.take_periodic("pv")
    await volumes.undelete("pv", entry, ORIGIN)
    await volumes.disks.take_periodic("pv")

    newest = (await volumes.disks.list_snapshots("pv"))[-1]
    await volumes.disks.clone(CloneRequest(name="second", layout=LAYOUT, source="pv", snapshot=newest.id))
    assert newest.is_periodic and await read_files(volumes, "second") == {"table": earlier}


async def test_data_that_would_crowd_the_volume_is_exchanged_whole(volumes: LinuxVolumes) -> None:
    files, earlier = await create(volumes), os.urandom(150 * MIB)
    (files / "table").write_bytes(present := os.urandom(150 * MIB))
    entry = await fetch(volumes, earlier)

    with pytest.raises(VolumeFailed, match="too little space for the data that differs"):
        await volumes.disks.rebase(RebaseRequest("pv", entry))
    assert not temporary(files)
    await volumes.undelete("pv", entry, ORIGIN)
    assert await read_files(volumes) == {"table": earlier}
    (replaced,) = await volumes.trash.entries()
    await volumes.undelete("pv", replaced.id, ORIGIN)
    assert await read_files(volumes) == {"table": present}


async def test_restarted_worker_exchanges_the_data_whole(host: Path, volumes: LinuxVolumes) -> None:
    files, entry, earlier = await fetch_with_a_difference(volumes)
    await volumes.disks.rebase(RebaseRequest("pv", entry))

    restarted = start(host)
    assert not temporary(files)
    await restarted.undelete("pv", entry, ORIGIN)
    assert await read_files(restarted) == {"table": earlier}
    assert [each.origin for each in await restarted.trash.entries()] == [ORIGIN]


async def test_rebuilt_files_stay_only_as_long_as_their_entry(volumes: LinuxVolumes) -> None:
    files, entry, _ = await fetch_with_a_difference(volumes)
    await volumes.disks.rebase(RebaseRequest("pv", entry))
    await volumes.disks.trim_automatic("pv")
    assert temporary(files) == [f"temporary-{entry}"]
    await volumes.trash.purge(entry)
    await volumes.disks.trim_automatic("pv")
    assert not temporary(files)


async def test_cancelled_attempt_leaves_nothing(volumes: LinuxVolumes, monkeypatch: pytest.MonkeyPatch) -> None:
    files, entry, _ = await fetch_with_a_difference(volumes)
    with trio.CancelScope() as scope:
        monkeypatch.setattr(rebase, "_share_blocks", lambda *_: trio.from_thread.run_sync(scope.cancel))
        await volumes.disks.rebase(RebaseRequest("pv", entry))
    assert scope.cancelled_caught and not temporary(files)


async def test_volume_without_snapshots_is_refused(volumes: LinuxVolumes) -> None:
    await volumes.ensure_directory("pv", make=True, layout=VolumeLayout(fs_type=EXT4, size_bytes=32 * MIB))
    with pytest.raises(VolumeFailed, match="only a thin volume"):
        await volumes.disks.rebase(RebaseRequest("pv", await fetch(volumes, b"earlier")))


async def test_every_file_of_several_batches_gets_its_contents(volumes: LinuxVolumes) -> None:
    files, fetched = await create(volumes), await create(volumes, "fetched")
    for number in range(100):
        (files / f"{number}").write_bytes(b"present" * number)
        (fetched / f"{number}").write_bytes(os.urandom(100 * number))
        (fetched / f"link-{number}").hardlink_to(fetched / f"{number // 2}")
    earlier = await read_files(volumes, "fetched")
    await volumes.remove(TrashOrigin(volume="fetched", reason=DELETED))
    (entry,) = await volumes.trash.entries()

    await volumes.disks.rebase(RebaseRequest("pv", entry.id))
    await volumes.undelete("pv", entry.id, ORIGIN)
    assert await read_files(volumes) == earlier and not await volumes.trash.entries()
