"""Periodic snapshots do not keep a backlog of WAL after its upload. The tests need root."""

from __future__ import annotations

import datetime as dt
import json
from pathlib import Path
from types import SimpleNamespace
from typing import Any

import msgspec
import pytest

from orchestr8.api.meta import ObjectMeta
from orchestr8.api.storage.backup_status import BACKUP_STATUS, ArchiveStatus, VolumeBackupStatus
from orchestr8.api.storage.layout import BTRFS, VolumeLayout
from orchestr8.api.storage.volume import PersistentVolume
from orchestr8.limits import MIB
from orchestr8.rpc.methods.volumes import SnapshotRequest
from orchestr8.worker.agent.host.volumes.disks.disk import unmount_below
from orchestr8.worker.agent.storage.disk_keeper import DiskKeeper
from tests.support.disks import start

PAST, FUTURE = (dt.datetime(year, 1, 1, tzinfo=dt.UTC) for year in (2000, 3000))
ARCHIVED = ArchiveStatus(ranges=((PAST, PAST),))


@pytest.mark.parametrize(
    ("archive", "uploaded", "is_deleted"),
    [
        (ARCHIVED, range(1, 30), True),
        (ARCHIVED, range(1, 20), False),  # a part is still waiting
        (ARCHIVED, range(15, 30), False),  # the archive has a gap
        (ArchiveStatus(ranges=((FUTURE, FUTURE),)), range(1, 30), False),  # no base is old enough
        (None, range(1, 30), False),  # any pod can create such files
    ],
)
async def test_only_a_backlog_that_the_archive_has_is_released(
    tmp_path: Path, request: pytest.FixtureRequest, archive: ArchiveStatus | None, uploaded: range, is_deleted: bool
) -> None:
    def spool(numbers: range) -> None:
        for each in wal.glob("0*"):
            each.unlink()
        for number in numbers:
            (wal / f"00000001{number:016X}").touch()

    request.addfinalizer(lambda: unmount_below(tmp_path))
    volumes, layout = start(tmp_path), VolumeLayout(fs_type=BTRFS, size_bytes=256 * MIB)
    (wal := Path(await volumes.ensure_directory("pv", make=True, layout=layout), "wal")).mkdir()
    for name, numbers in {
        "periodic-few": range(2, 4),
        "periodic-backlog": range(10, 25),
        "release": range(10, 25),
    }.items():
        spool(numbers)
        await volumes.disks.create_snapshot(SnapshotRequest(volume="pv", id=name, automatic=True))
    spool(range(0))
    (wal / "position").write_text(json.dumps({"repository": "r", "start": uploaded.start, "next": uploaded.stop}))

    status = msgspec.json.encode(VolumeBackupStatus(archive=archive)).decode()
    volume = PersistentVolume(metadata=ObjectMeta(name="pv", annotations={BACKUP_STATUS: status}))
    context: Any = SimpleNamespace(host=SimpleNamespace(volumes=volumes))
    await DiskKeeper(context)._snapshot_if_due(volume)

    *earlier, present = (each.id for each in await volumes.disks.list_snapshots("pv"))
    assert earlier == ["periodic-few", *([] if is_deleted else ["periodic-backlog"]), "release"]
    assert present.startswith("periodic-")
