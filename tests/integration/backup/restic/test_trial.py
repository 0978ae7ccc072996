"""A node's trial restores of databases and sparse files, under the restrictions of the worker's unit."""

from __future__ import annotations

import os
import sqlite3
import stat
import subprocess
from collections.abc import Iterator
from pathlib import Path
from unittest.mock import AsyncMock

import msgspec
import pytest

from orchestr8.api.storage.layout import BTRFS, VolumeLayout
from orchestr8.backup.restic import runner
from orchestr8.backup.restic.address import parse_address
from orchestr8.backup.restic.messages import BackupRecord, Repository
from orchestr8.backup.restic.output import ResticFailed
from orchestr8.backup.restic.survey import VolumeSurvey
from tests.support.backup.databases import ADD_ROWS, create_database, create_torn_database, open_database
from tests.support.backup.node import VOLUME, BackupNode
from tests.support.units.restrictions import call_restricted

MIB = 1 << 20


def node_in(directory: Path, target: Path) -> BackupNode:
    (target / "cluster").mkdir(exist_ok=True)
    return BackupNode(directory, Repository(address=f"file://{target}", path="v", password="p4"))


async def back_up_during_commit(node: BackupNode, path: Path) -> BackupRecord:
    original = VolumeSurvey.changed_files

    def commit_first(survey: VolumeSurvey, **options: bool) -> object:
        writer = sqlite3.connect(path, isolation_level=None)
        writer.execute(ADD_ROWS)
        writer.close()
        return original(survey, **options)

    with pytest.MonkeyPatch.context() as patch:
        patch.setattr(VolumeSurvey, "changed_files", commit_first)
        patch.setattr(runner, "at_one_instant", AsyncMock(return_value=None))  # as if the writer could not be paused
        return await node.back_up()


async def damage_a_database(directory: Path) -> None:
    node = node_in(directory, directory)
    files = await node.files()
    with open_database(files / "app.db"):  # an open connection keeps the WAL
        sound = await back_up_during_commit(node, files / "app.db")
    assert sound.changed.describe() == "app.db-wal (SQLite)"
    assert (await node.verify(sound)).sound_count == 1

    (files / "app.db").unlink()
    create_torn_database(files / "app.db")
    create_database(files / "other.db")
    torn = await node.back_up()
    with pytest.raises(ResticFailed, match=rf"backup {torn.id} has a corrupt database: app.db \("):
        await node.verify(torn, has_backup_command=True)  # the live copy is not to blame
    with pytest.raises(ResticFailed, match="write a copy that is named after it"):
        await node.verify(msgspec.structs.replace(torn, changed=sound.changed), has_backup_command=True)
    (files / "other.db").rename(files / "app.db.bak")
    torn = await node.back_up()
    report = await node.verify(msgspec.structs.replace(torn, changed=sound.changed), has_backup_command=True)
    assert (report.sound_count, report.corrupt.count) == (1, 1)

    await node.prune(last=1)
    assert await node.backups() == [sound, msgspec.structs.replace(torn, corrupt=report.corrupt)]


async def test_corrupt_database_fails_the_trial_and_never_displaces_a_sound_one(tmp_path: Path) -> None:
    await call_restricted(damage_a_database, tmp_path)


@pytest.fixture
def small_disk(tmp_path: Path) -> Iterator[Path]:
    (tmp_path / "disk").mkdir()
    subprocess.run(["mount", "-t", "tmpfs", "-o", "size=16m", "tmpfs", tmp_path / "disk"], check=True)
    yield tmp_path / "disk"
    subprocess.run(["umount", "--lazy", tmp_path / "disk"], check=True)


async def test_backup_that_does_not_fit_is_streamed_and_its_databases_checked(small_disk: Path, tmp_path: Path) -> None:
    node = node_in(small_disk, tmp_path)
    files = await node.files()
    create_database(files / "app.db")
    create_database(files / "large.db")
    os.truncate(files / "large.db", 32 * MIB)
    os.mknod(files / "null", stat.S_IFCHR, os.makedev(1, 3))
    (files / "tagged").touch()
    report = await node.verify(await node.back_up())
    assert (report.sound_count, report.unchecked.describe()) == (1, "large.db (the node has too little space)")

    create_torn_database(files / "small.db")
    os.setxattr(files / "tagged", "trusted.a=b", b"tar cannot hold this name")
    with pytest.raises(ResticFailed, match=r"has a corrupt database: small.db \("):
        await node.verify(await node.back_up())


async def test_sparse_file_is_restored_into_a_smaller_disk_claim(tmp_path: Path) -> None:
    node = node_in(tmp_path, tmp_path)
    files = await node.files()
    with (files / "image").open("wb") as image:
        image.seek(400 * MIB)
        image.write(b"end")
    os.mknod(files / "null", stat.S_IFCHR, os.makedev(1, 3))
    backup = await node.back_up()
    assert backup.size_bytes - backup.hole_bytes == MIB + 3
    try:
        left_out = await node.restore(backup, layout=VolumeLayout(fs_type=BTRFS, size_bytes=16 * MIB))
        restored = await node.files()
        usage = os.statvfs(restored)
        assert usage.f_blocks * usage.f_frsize < 400 * MIB
        with (restored / "image").open("rb") as image:
            assert os.pread(image.fileno(), 10, 400 * MIB) == b"end"
        assert left_out.describe() == "null (device or special file)"
    finally:
        for line in reversed(Path("/proc/mounts").read_text().splitlines()):
            if line.split()[1].startswith(f"{node.root / VOLUME}/"):
                subprocess.run(["umount", line.split()[1]], check=True)


async def test_backup_fails_if_the_target_has_lost_the_data_that_it_reuses(tmp_path: Path) -> None:
    node = node_in(tmp_path, tmp_path)
    ((await node.files()) / "file").write_bytes(os.urandom(1 << 20))
    await node.back_up()
    repository = Path(parse_address(node.repository.address).restic_location(node.repository.path))
    os.truncate(max(repository.glob("data/*/*"), key=os.path.getsize), 1_000)
    with pytest.raises(ResticFailed, match="To start a new one, rename its directory"):
        await node.back_up()
    repository.rename(tmp_path / "damaged")
    await node.verify(await node.back_up())
