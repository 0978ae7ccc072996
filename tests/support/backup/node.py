"""A node's backup service on real directories, driven without RPC."""

from __future__ import annotations

from pathlib import Path
from typing import Any

import msgspec
import trio

from orchestr8.api.storage.file_notes import FileNotes
from orchestr8.backup.restic.messages import (
    BackupRecord,
    BackupRequest,
    ListRequest,
    PruneRequest,
    Repository,
    RestoreRequest,
    Retention,
    TrialReport,
    VerifyRequest,
)
from orchestr8.worker.agent.assignments import Assignments
from orchestr8.worker.agent.host.volumes.linux import LinuxVolumes
from orchestr8.worker.agent.storage.backups import VolumeBackupService
from orchestr8.worker.agent.storage.transfer import VolumeReplacer

VOLUME = "pvc-1"


class _Stream:
    def __init__(self) -> None:
        self.last: Any = None

    async def send(self, value: Any) -> None:
        self.last = value
        await trio.lowlevel.checkpoint()

    async def receive(self) -> Any:
        await trio.lowlevel.checkpoint()
        return {"commit": True}


class BackupNode:
    def __init__(self, directory: Path, repository: Repository) -> None:
        self.repository = repository
        self.volumes = LinuxVolumes(directory / "state", directory / "run")
        self.root = Path(self.volumes.root)
        self.root.mkdir(parents=True, exist_ok=True)
        (self.root / ".trash").mkdir(exist_ok=True)
        self._service = VolumeBackupService(
            self.volumes, VolumeReplacer(self.volumes, Assignments, "w1"), plugins=None, find_server=None
        ).service

    async def files(self) -> Path:
        return Path(await self.volumes.ensure_directory(VOLUME, make=True))

    async def back_up(self, **options: Any) -> BackupRecord:
        request = BackupRequest(repository=self.repository, name=VOLUME, volume_uid="uid", **options)
        return msgspec.convert(await self.call("backup.create", request), BackupRecord)

    async def backups(self) -> list[BackupRecord]:
        listed = await self.call("backup.list", ListRequest(repository=self.repository))
        return msgspec.convert(listed, list[BackupRecord])

    async def prune(self, *, last: int) -> None:
        keep = Retention(last=last, daily=0, weekly=0, monthly=0)
        await self.call("backup.prune", PruneRequest(repository=self.repository, volume_uid="uid", keep=keep))

    async def verify(self, backup: BackupRecord, **options: bool) -> TrialReport:
        request = VerifyRequest(repository=self.repository, backup=backup, **options)
        return msgspec.convert(await self.call("backup.verify", request), TrialReport)

    async def restore(self, backup: BackupRecord, **options: Any) -> FileNotes:
        request = RestoreRequest(name=VOLUME, repository=self.repository, backup=backup, **options)
        return msgspec.convert(await self.call("backup.restore", request, "leftOut"), FileNotes)

    async def call(self, method: str, request: msgspec.Struct, field: str = "result") -> Any:
        stream = _Stream()
        await self._service.streams[method](None, msgspec.to_builtins(request), stream)
        return stream.last[field]
