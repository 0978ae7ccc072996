"""Which pods are asked to copy their database, and what a worker's answer is worth."""

from __future__ import annotations

import datetime as dt
from typing import Any

import msgspec
import pytest

from orchestr8.api.pods.pod import Pod
from orchestr8.api.storage.claim import PersistentVolumeClaim
from orchestr8.api.storage.volume import DISK_PROVISIONER, PROVISIONED_BY, PersistentVolume
from orchestr8.applications.databases.objects import ENGINE_LABEL, DatabaseRequest, database_objects
from orchestr8.backup.restic.messages import BackupMode, CreatedBackup
from orchestr8.master.storage.backups.database_server import backup_mode, with_doubt

_DATA = {"name": "data", "mountPath": "/data"}


def mode_of(fs_type: str = "ext4", phase: str = "Running", mounts: Any = (_DATA,), **spec: Any) -> BackupMode | None:
    _, claim, _, _, deployment = database_objects(DatabaseRequest(engine="postgres", name="db"), {}, "secret")
    pod = deployment["spec"]["template"] | {"status": {"phase": phase}}
    pod["spec"]["containers"][0]["volumeMounts"] = mounts
    claim["spec"] |= spec
    volume = {
        "metadata": {"annotations": {PROVISIONED_BY: DISK_PROVISIONER}},
        "spec": {"local": {"path": "/volume", "fsType": fs_type}},
    }
    convert = msgspec.convert
    return backup_mode(convert(claim, PersistentVolumeClaim), convert(volume, PersistentVolume), convert(pod, Pod))


def test_running_server_without_snapshots_copies_itself() -> None:
    assert "pg_basebackup" in mode_of(mounts=[_DATA, {"name": "shm", "mountPath": "/database"}]).script


@pytest.mark.parametrize(
    "change",
    [
        {"fs_type": "btrfs"},
        {"phase": "Pending"},
        {"accessModes": ["ReadWriteMany"]},
        {"mounts": [_DATA | {"subPath": "part"}]},
        {"mounts": [_DATA | {"name": "shm"}]},
        {"mounts": [_DATA, {"name": "shm", "mountPath": "/data/postgres"}]},
    ],
)
def test_server_is_not_asked_unless_its_copy_would_be_the_volume(change: dict[str, Any]) -> None:
    assert mode_of(**change) is None


@pytest.mark.parametrize(
    ("answer", "is_doubtful"),
    [
        ({"isLiveCopy": True}, True),  # of a worker of 0.3.0
        ({"isLiveCopy": True, "isDatabase": True}, False),
        ({"modeObstacle": ""}, False),
        ({}, False),
    ],
)
def test_live_copy_of_an_older_worker_does_not_count(answer: dict[str, Any], is_doubtful: bool) -> None:
    backup = msgspec.convert({"id": "1", "at": dt.datetime.now(dt.UTC)} | answer, CreatedBackup)
    for labels, expected in (({ENGINE_LABEL: "valkey"}, is_doubtful), ({}, False)):
        claim = msgspec.convert({"metadata": {"labels": labels}}, PersistentVolumeClaim)
        assert bool(with_doubt(claim, backup).changed) == expected
