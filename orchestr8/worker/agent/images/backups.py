"""Serves the streams of backup/restic/image_messages.py, by running restic on this node's image blobs.

Every node can rewrite the repository. A restore therefore takes only the expected files from it, and the blob store
verifies their digests.
"""

from __future__ import annotations

import contextlib
import os
from collections.abc import AsyncIterator, Callable, Sequence
from pathlib import Path

import trio

from orchestr8.api.images.loaded_image import ImageBlob
from orchestr8.backup.restic import image_messages as image_rpc
from orchestr8.backup.restic.image_messages import ImageBackupRequest, ImagePruneRequest
from orchestr8.backup.restic.messages import Repository
from orchestr8.backup.restic.program import remove_abandoned_files
from orchestr8.backup.restic.runner import Restic, open_restic
from orchestr8.errors import BadRequest, NotFound, Unavailable
from orchestr8.rpc.service import RpcService
from orchestr8.util.confinement import ConfinedDirectory
from orchestr8.worker.agent.host.blobs import BlobStore

_CHUNK_BYTES = 4 << 20
_FILES = "files"


class ImageBackupService:
    """Serves one request at a time. ``on_restored`` is called when an image's blobs are back."""

    def __init__(self, blobs: BlobStore, work_directory: Path, on_restored: Callable[[], None]) -> None:
        self._blobs = blobs
        self._work_directory = work_directory
        self._on_restored = on_restored
        self._lock = trio.Lock()
        self.service = RpcService(
            image_rpc.IMAGE_BACKUP_CREATE.answered_by(self.back_up),
            image_rpc.IMAGE_BACKUP_RESTORE.answered_by(self.restore),
            image_rpc.IMAGE_BACKUP_PRUNE.answered_by(self.prune),
        )

    async def back_up(self, request: ImageBackupRequest) -> None:
        digests = {blob.digest for blob in request.blobs}
        async with self._turn(request.repository) as restic, self._blobs.staging(digests) as directory:
            await restic.back_up(directory, volume_uid=request.blobs[0].digest, is_trusted=True)
            # A backup reuses stored data without reading it, so it succeeds even if the target has lost that data.
            await restic.check(with_cache=True)

    async def restore(self, request: ImageBackupRequest) -> None:
        missing = [blob for blob in dict.fromkeys(request.blobs) if not (await self._blobs.stat(blob.digest)).complete]
        if missing:
            async with self._turn(request.repository) as restic, self._blobs.staging(()) as directory:
                backups = [each for each in await restic.list_backups() if each.volume_uid == request.blobs[0].digest]
                if not backups:
                    raise NotFound("the target has no backup of it")
                await restic.restore_files(backups[-1].id, [_file_name(blob) for blob in missing], directory / _FILES)
                await self._import_blobs(directory, missing)
        self._on_restored()

    async def prune(self, request: ImagePruneRequest) -> list[str]:
        async with self._turn(request.repository) as restic:
            await restic.prune_except(request.keep, request.cutoff)
            return sorted({each.volume_uid for each in await restic.list_backups()}.intersection(request.keep))

    async def _import_blobs(self, directory: Path, blobs: Sequence[ImageBlob]) -> None:
        pending = {f"{_FILES}/{_file_name(blob)}": blob for blob in blobs}
        with ConfinedDirectory(directory) as restored:
            for entry in restored.walk():
                if (blob := pending.pop(entry.relative_path, None)) is not None:
                    with entry.open_file() as descriptor:
                        await self._import_blob(descriptor, blob)
        if pending:
            raise BadRequest(f"its backup lacks the blob {pending[min(pending)].digest}")

    async def _import_blob(self, descriptor: int, blob: ImageBlob) -> None:
        if os.fstat(descriptor).st_size != blob.size_bytes:
            raise BadRequest(f"the blob {blob.digest} has the wrong size in its backup")
        stored = await self._blobs.stat(blob.digest)
        while not stored.complete:
            chunk = await trio.to_thread.run_sync(os.pread, descriptor, _CHUNK_BYTES, stored.here_bytes)
            stored = await self._blobs.append(blob.digest, stored.here_bytes, chunk, blob.size_bytes)

    @contextlib.asynccontextmanager
    async def _turn(self, repository: Repository) -> AsyncIterator[Restic]:
        async with self._lock:
            await trio.to_thread.run_sync(remove_abandoned_files, self._work_directory)
            try:
                async with open_restic(repository, self._work_directory) as restic:
                    yield restic
            except OSError as error:
                raise Unavailable(f"cannot copy the image's blobs: {error}") from error


def _file_name(blob: ImageBlob) -> str:
    return blob.digest.partition(":")[2]
