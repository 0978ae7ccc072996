"""Uploads the WAL of this node's PostgreSQL volumes when the leader asks, and adds it to restored backups."""

from __future__ import annotations

import datetime as dt
import hashlib
import weakref
from collections.abc import Callable
from contextlib import AbstractAsyncContextManager, suppress
from pathlib import Path
from typing import NamedTuple

import trio
from msgspec.structs import replace

from orchestr8.backup.restic.messages import (
    SEGMENT_BYTES,
    BackupRecord,
    Repository,
    WalBase,
    WalState,
    WalUpload,
    WalUploadRequest,
    wal_repository,
)
from orchestr8.backup.restic.runner import Restic
from orchestr8.backup.wal.archive import save_upload
from orchestr8.backup.wal.files import REPLAY, WalBatch, WalFiles
from orchestr8.worker.agent.host.volumes.base import VolumeHost, volume_failures

_UPLOADS_MAX, _TAILS_MAX = 4, 1_000
_STOP_SECONDS, _POLL_SECONDS = 5.0, 0.02


class _Tail(NamedTuple):
    """An upload of only the unfinished segment. This is kept in memory, where a pod cannot change it."""

    upload: WalUpload
    digest: bytes


class WalUploader:
    def __init__(
        self,
        volumes: VolumeHost,
        turn: Callable[[trio.CapacityLimiter, Repository], AbstractAsyncContextManager[Restic]],
    ) -> None:
        self._volumes, self._turn = volumes, turn
        self._limiter = trio.CapacityLimiter(_UPLOADS_MAX)
        self._locks = weakref.WeakValueDictionary[str, trio.Lock]()
        self._tails: dict[str, _Tail] = {}

    async def upload(self, request: WalUploadRequest) -> WalState:
        """Upload one batch, if the WAL has changed. Raises VolumeFailed or ResticFailed."""
        if request.is_stopping:
            await self._wait_for_stop(request.volume)
        async with self._locks.setdefault(request.volume, trio.Lock()):
            with volume_failures():
                with suppress(FileNotFoundError):  # a segment was recycled, or the volume was replaced
                    return await self._upload_once(request)
                return await self._upload_once(request)

    async def _wait_for_stop(self, volume: str) -> None:
        with volume_failures(), trio.move_on_after(_STOP_SECONDS):
            files = await self._open_files(volume)
            while await trio.to_thread.run_sync(files.has_open_run):  # noqa: ASYNC110 - the pod sends no event
                await trio.sleep(_POLL_SECONDS)

    async def _open_files(self, volume: str) -> WalFiles:
        return await trio.to_thread.run_sync(WalFiles, Path(await self._volumes.ensure_directory(volume, make=False)))

    async def _upload_once(self, request: WalUploadRequest) -> WalState:
        files = await self._open_files(request.volume)
        if request.repository is None:
            await trio.to_thread.run_sync(files.stop_archiving)
            return WalState()
        repository = wal_repository(request.repository)
        key = hashlib.sha256(f"{repository.address} {repository.path}".encode()).hexdigest()
        awaits_flush = await trio.to_thread.run_sync(files.awaits_flush)
        if (batch := await trio.to_thread.run_sync(files.next_batch, key)) is None:
            return WalState()
        head = batch.position.head
        if batch.fingerprint != batch.position.fingerprint:
            async with self._turn(self._limiter, repository) as restic:
                head = await self._save(restic, files, batch)
            await trio.to_thread.run_sync(files.record_upload, batch, head)
        state = WalState(epoch=f"{batch.runs[-1].start}/{batch.position.start:x}"[:40], has_lost_wal=batch.has_lost_wal)
        if not batch.is_current:
            return replace(state, behind_since=dt.datetime.fromtimestamp(batch.runs[-1].end, dt.UTC))
        if awaits_flush:
            await trio.to_thread.run_sync(files.remove, "flush")
        return replace(state, head=head)

    async def _save(self, restic: Restic, files: WalFiles, batch: WalBatch) -> str:
        def digest(upload: WalUpload) -> bytes:
            with (directory / Path(batch.paths[0]).name).open("rb") as file:
                return hashlib.sha256(file.read(upload.position - upload.first * SEGMENT_BYTES)).digest()

        directory = restic.private_directory / "wal"
        stored = batch.position
        now = dt.datetime.now(dt.UTC)
        await trio.Path(directory).mkdir()
        position = await trio.to_thread.run_sync(files.copy_batch, batch, directory)
        upload = WalUpload(at=now, parent=stored.parent, first=stored.next, position=position, runs=batch.runs)
        tail = self._tails.pop(stored.repository, None)
        if tail and _extends(upload, tail.upload) and await trio.to_thread.run_sync(digest, tail.upload) == tail.digest:
            upload = replace(upload, replaces=tail.upload.id)
        upload = replace(upload, id=await save_upload(restic, upload, directory))
        if len(self._tails) >= _TAILS_MAX:
            self._tails.clear()
        if batch.is_current and len(batch.paths) == 1:
            self._tails[stored.repository] = _Tail(upload, await trio.to_thread.run_sync(digest, upload))
        return upload.id

    async def add_to_base(self, repository: Repository, backup: BackupRecord, directory: Path) -> None:
        """Prepare a restored base backup for the server's start."""
        if backup.base is None:
            return
        with volume_failures():
            files = await trio.to_thread.run_sync(WalFiles, directory)
            await trio.to_thread.run_sync(files.begin_restore, backup)
            if (replay := backup.replay) is not None:
                async with self._turn(trio.CapacityLimiter(1), wal_repository(repository)) as restic:
                    for upload in replay.uploads:  # each one completes the last segment of the one before
                        await restic.restore_files(upload, (), directory / REPLAY)
                await trio.to_thread.run_sync(files.finish_replay, backup.base.position, replay.position, replay.until)


async def read_base(snapshot: Path) -> WalBase | None:
    with suppress(OSError):  # it is still a complete backup
        return await trio.to_thread.run_sync(lambda: WalFiles(snapshot).read_base())
    return None


def _extends(new: WalUpload, old: WalUpload) -> bool:
    *earlier, run = new.runs
    *old_earlier, old_run = old.runs
    is_same_run = (earlier, run.start) == (old_earlier, old_run.start) and not old_run.has_stopped
    return is_same_run and run.end >= old_run.end and (new.parent, new.first) == (old.parent, old.first)
