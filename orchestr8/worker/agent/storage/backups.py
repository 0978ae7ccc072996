"""Serves the backup streams of backup/restic/messages.py by running restic on this node's volumes.

Backups, prunes and verifications take turns, so that they leave the node to its pods. Restores and lists have turns of
their own, because somebody is waiting for them, and so do continuous backups.
"""

from __future__ import annotations

import contextlib
import functools
import weakref
from collections.abc import AsyncIterator, Awaitable, Callable
from pathlib import Path
from typing import TypeVar

import msgspec
import trio

from orchestr8.api.storage.file_notes import FileNotes
from orchestr8.backup.restic import group_messages as group_rpc
from orchestr8.backup.restic import messages as restic_rpc
from orchestr8.backup.restic.group_messages import GroupOrder, GroupReport
from orchestr8.backup.restic.messages import (
    BackupRecord,
    BackupRequest,
    CreatedBackup,
    ListRequest,
    PruneRequest,
    RefillRequest,
    Repository,
    ResticResponse,
    RestoreConsent,
    RestoreRequest,
    RestoreUpdate,
    TrialReport,
    VerifyRequest,
)
from orchestr8.backup.restic.output import ResticFailed
from orchestr8.backup.restic.program import remove_abandoned_files, trim_cache
from orchestr8.backup.restic.runner import Restic, open_restic
from orchestr8.backup.restic.saving import OnProgress
from orchestr8.backup.restic.trial import try_restore
from orchestr8.backup.wal.archive import list_uploads
from orchestr8.errors import BadRequest, Unavailable
from orchestr8.rpc.methods import Received, ReplyStream, Sent, TypedStream
from orchestr8.rpc.service import RpcService
from orchestr8.util.trees import remove_tree
from orchestr8.worker.agent.host.volumes import freezer
from orchestr8.worker.agent.host.volumes.base import FrozenFiles, VolumeHost, volume_failures
from orchestr8.worker.agent.plugins.manager import PluginManager
from orchestr8.worker.agent.storage.csi_data import mounted_files, replacing_files
from orchestr8.worker.agent.storage.group_backups import back_up_group, read_versions
from orchestr8.worker.agent.storage.server_copy import FindServer, ModeUnusable, save_copy
from orchestr8.worker.agent.storage.transfer import VolumeReplacer, reporting_failures
from orchestr8.worker.agent.storage.wal import WalUploader, read_base

T = TypeVar("T")

_PROGRESS_SECONDS = 1.0
_RESTORES_MAX, _LISTS_MAX, _GROUPS_MAX = 2, 4, 8
_STEP_SECONDS = 6 * 3_600.0  # another node may have much to upload
_PAGE_UPLOADS = 500


class VolumeBackupService:
    """Serves the backup streams."""

    def __init__(
        self, volumes: VolumeHost, replacer: VolumeReplacer, plugins: PluginManager, find_server: FindServer
    ) -> None:
        self._find_server = find_server
        self._plugins = plugins
        self._volumes = volumes
        self._replacer = replacer
        self._work_directory = Path(volumes.root, ".restic")
        self._trial = self._work_directory / "trial"
        self._background = trio.CapacityLimiter(1)
        self._restores = trio.CapacityLimiter(_RESTORES_MAX)
        self._lists = trio.CapacityLimiter(_LISTS_MAX)
        self._groups = trio.CapacityLimiter(_GROUPS_MAX)
        # A prune locks its repository, which would fail a continuous backup.
        self._repository_locks = weakref.WeakValueDictionary[str, trio.Lock]()
        self._cleaning = trio.Lock()
        self._is_clean = False
        self._wal = WalUploader(volumes, self._turn)
        self.service = RpcService(
            restic_rpc.BACKUP_CREATE.streamed_by(self._create),
            restic_rpc.BACKUP_LIST.answered_by(self._list),
            restic_rpc.BACKUP_PRUNE.streamed_by(self._prune),
            restic_rpc.BACKUP_CHECK.streamed_by(self._check),
            group_rpc.BACKUP_VERSIONS.answered_by(functools.partial(read_versions, volumes)),
            group_rpc.BACKUP_GROUP.streamed_by(self._back_up_group),
            restic_rpc.BACKUP_VERIFY.streamed_by(self._verify),
            restic_rpc.BACKUP_RESTORE.streamed_by(self._restore),
            restic_rpc.BACKUP_REFILL.streamed_by(self._refill),
            restic_rpc.WAL_UPLOAD.streamed_by(self._upload_wal),
            restic_rpc.WAL_LIST.streamed_by(self._list_wal),
            restic_rpc.WAL_PRUNE.streamed_by(self._prune_wal),
        )

    async def _create(self, request: BackupRequest, stream: ReplyStream[ResticResponse[CreatedBackup]]) -> None:
        async def work(on_progress: OnProgress) -> CreatedBackup:
            async with self._turn(self._background, request.repository) as restic:
                await trio.to_thread.run_sync(trim_cache, self._work_directory)
                async with self._files_to_back_up(request) as files:
                    backup, obstacle = await self._save(restic, request, files, on_progress)
                # A backup reuses stored data without reading it, so it succeeds even if the target has lost that data.
                await restic.check(with_cache=True)
                return CreatedBackup(**msgspec.structs.asdict(backup), mode_obstacle=obstacle)

        await stream.send(ResticResponse(result=await _with_progress(stream, ResticResponse, work)))

    async def _save(
        self, restic: Restic, request: BackupRequest, files: FrozenFiles, on_progress: OnProgress
    ) -> tuple[BackupRecord, str | None]:
        """Return the backup and its ``mode_obstacle``."""
        path, obstacle = Path(files.path), None
        save = functools.partial(
            restic.back_up, volume_uid=request.volume_uid, is_manual=request.is_manual, on_progress=on_progress
        )
        if request.mode is not None and not files.is_snapshot:
            try:
                server = await self._find_server(request.mode)
                return await save_copy(
                    server, request.mode, path, lambda copy, guard, at: save(copy, guard=guard, taken_at=at)
                ), ""
            except ModeUnusable as error:
                obstacle = error.message
        # Other nodes can write to an NFS or CSI volume, and this node may not see that at once.
        is_shared = bool(request.export or request.mounted_by) and request.server is None
        pause = functools.partial(freezer.paused, files.path, Path(self._volumes.root))
        backup = await save(
            path,
            is_live_copy=not files.is_snapshot,
            is_database=request.is_database,
            base=await read_base(path) if files.is_snapshot else None,
            pause=None if files.is_snapshot or is_shared else pause,
        )
        return backup, obstacle

    @contextlib.asynccontextmanager
    async def _files_to_back_up(self, request: BackupRequest) -> AsyncIterator[FrozenFiles]:
        if request.mounted_by:
            async with mounted_files(self._plugins, request.mounted_by, request.name) as path:
                yield FrozenFiles(path=str(path))
        elif request.export and request.server:
            # Each NFS mount has its own cache, so only the server's mount shows its writes at once.
            yield FrozenFiles(path=await self._volumes.find_share(request.server.pod_uid, request.server.volume))
        else:
            async with self._volumes.opened(request.export) as volumes, volumes.frozen(request.name) as files:
                yield files

    async def _list(self, params: ListRequest) -> ResticResponse[list[BackupRecord]]:
        async with self._turn(self._lists, params.repository) as restic:
            return ResticResponse(result=await restic.list_backups())

    async def _check(self, request: ListRequest, stream: ReplyStream[ResticResponse[list[BackupRecord]]]) -> None:
        async def work(on_progress: OnProgress) -> list[BackupRecord]:
            async with self._turn(self._background, request.repository) as restic:
                await trio.to_thread.run_sync(trim_cache, self._work_directory)
                await restic.check(with_cache=True)
                return await restic.list_backups()

        await stream.send(ResticResponse(result=await _with_progress(stream, ResticResponse, work)))

    async def _back_up_group(
        self, request: group_rpc.GroupRequest, stream: TypedStream[ResticResponse[GroupReport], GroupOrder]
    ) -> None:
        async def keep_step(report: GroupReport) -> GroupOrder:
            with trio.move_on_after(_STEP_SECONDS), contextlib.suppress(trio.EndOfChannel):
                await stream.send(ResticResponse(result=report))
                return await stream.receive()
            raise Unavailable("the master has abandoned the backup")

        async def work(on_progress: OnProgress) -> GroupReport:
            async with self._groups:
                return await back_up_group(self._volumes, request.members, self._alone_in, keep_step)

        await stream.send(ResticResponse(result=await _with_progress(stream, ResticResponse, work)))

    async def _prune(self, request: PruneRequest, stream: ReplyStream[ResticResponse[dict[str, None]]]) -> None:
        async def work(on_progress: OnProgress) -> list[BackupRecord]:
            async with self._background, self._alone_in(request.repository) as restic:
                return await restic.prune(request.volume_uid, request.keep, request.newest)

        deleted = await _with_progress(stream, ResticResponse, work)
        await stream.send(ResticResponse(result=dict.fromkeys(each.id for each in deleted)))

    async def _verify(self, request: VerifyRequest, stream: ReplyStream[ResticResponse[TrialReport]]) -> None:
        async def work(on_progress: OnProgress) -> TrialReport:
            async with self._turn(self._background, request.repository) as restic:
                try:
                    with volume_failures():
                        return await try_restore(restic, request.backup, self._trial, on_progress)
                finally:
                    await self._remove_trial()

        report = await _with_progress(stream, ResticResponse, work)
        if report.corrupt and not _is_replaced_by_dump(request, report):
            advice = "" if request.backup.has_changed_database else ". Repair or delete it in the volume"
            if request.has_backup_command and request.backup.has_changed_database:
                advice = ". Let the backup command write a copy that is named after it, such as app.db.bak for app.db"
            raise ResticFailed(
                f"backup {request.backup.id} has a corrupt database: {report.corrupt.describe()}{advice}"
            )
        await stream.send(ResticResponse(result=report))

    async def _restore(self, request: RestoreRequest, stream: TypedStream[RestoreUpdate, RestoreConsent]) -> None:
        async def confirm() -> None:
            await stream.send(RestoreUpdate(staged=True, left_out=left_out))
            try:
                await stream.receive()
            except trio.EndOfChannel:
                raise BadRequest("the master did not confirm the restore; the volume was not changed") from None

        async with self._replacer.replacing(request, confirm) as directory:

            async def work(on_progress: OnProgress) -> FileNotes:
                backup = request.backup
                async with self._turn(self._restores, request.repository) as restic:
                    notes = await restic.restore(backup.id, Path(directory), on_progress=on_progress)
                    await self._wal.add_to_base(request.repository, backup, Path(directory))
                return notes

            left_out = await _with_progress(stream, RestoreUpdate, work)
        await stream.send(RestoreUpdate(left_out=left_out))

    async def _refill(self, request: RefillRequest, stream: TypedStream[RestoreUpdate, RestoreConsent]) -> None:
        with reporting_failures():
            async with mounted_files(self._plugins, request.mounted_by, request.name) as root:
                await stream.send(RestoreUpdate(mounted=True))
                await stream.receive()

                async def work(on_progress: OnProgress) -> FileNotes:
                    async with self._turn(self._restores, request.repository) as restic, replacing_files(root) as path:
                        return await restic.restore(request.backup.id, path, on_progress=on_progress)

                left_out = await _with_progress(stream, RestoreUpdate, work)
        await stream.send(RestoreUpdate(left_out=left_out))

    async def _upload_wal(
        self, request: restic_rpc.WalUploadRequest, stream: ReplyStream[ResticResponse[restic_rpc.WalState]]
    ) -> None:
        state = await _with_progress(stream, ResticResponse, lambda _: self._wal.upload(request))
        await stream.send(ResticResponse(result=state))

    async def _list_wal(self, request: ListRequest, stream: ReplyStream[list[restic_rpc.WalUpload]]) -> None:
        async with self._turn(self._lists, request.repository) as restic:
            uploads = await list_uploads(restic)
        for start in range(0, len(uploads) + _PAGE_UPLOADS, _PAGE_UPLOADS):
            await stream.send(uploads[start : start + _PAGE_UPLOADS])

    async def _prune_wal(self, request: restic_rpc.WalPruneRequest, stream: ReplyStream[ResticResponse[int]]) -> None:
        async with self._turn(self._lists, request.repository) as restic:  # uploads wait, so not behind the backups
            await _with_progress(stream, ResticResponse, lambda _: restic.forget(request.uploads))
        await stream.send(ResticResponse(result=len(request.uploads)))

    @contextlib.asynccontextmanager
    async def _turn(self, limiter: trio.CapacityLimiter, repository: Repository) -> AsyncIterator[Restic]:
        async with limiter, self._open(repository) as restic:
            yield restic

    @contextlib.asynccontextmanager
    async def _alone_in(self, repository: Repository) -> AsyncIterator[Restic]:
        async with self._repository_locks.setdefault(repository.path, trio.Lock()), self._open(repository) as restic:
            yield restic

    @contextlib.asynccontextmanager
    async def _open(self, repository: Repository) -> AsyncIterator[Restic]:
        async with self._cleaning:
            if not self._is_clean:  # the previous worker may have been killed during a run
                await trio.to_thread.run_sync(remove_abandoned_files, self._work_directory)
                await self._remove_trial()
                self._is_clean = True
        async with open_restic(repository, self._work_directory) as restic:
            yield restic

    async def _remove_trial(self) -> None:
        with trio.CancelScope(shield=True):
            await trio.to_thread.run_sync(lambda: remove_tree(self._trial, ignore_errors=True))


def _is_replaced_by_dump(request: VerifyRequest, report: TrialReport) -> bool:
    """Return whether only the live copy damaged the databases, and the backup command has left a sound one."""
    changed = request.backup.changed
    is_partial_list = changed.count > len(changed.examples) and request.backup.has_changed_database
    names = {each.path.removesuffix("-wal").removesuffix("-journal") for each in changed.examples}
    were_changing = is_partial_list or all(each.path in names for each in report.corrupt.examples)
    return request.has_backup_command and were_changing and report.has_sound_copies


async def _with_progress(
    stream: TypedStream[Sent, Received], message: Callable[[int, int], Sent], work: Callable[[OnProgress], Awaitable[T]]
) -> T:
    """Run ``work`` and send its latest progress every second, which also shows that a waiting request is alive."""
    progress = {"bytes": 0, "total": 0}

    async def report() -> None:
        while True:
            await trio.sleep(_PROGRESS_SECONDS)
            await stream.send(message(progress["bytes"], progress["total"]))

    try:
        async with trio.open_nursery() as nursery:
            nursery.start_soon(report)
            with reporting_failures():
                result = await work(lambda done_bytes, total: progress.update(bytes=done_bytes, total=total))
            nursery.cancel_scope.cancel()
    except ExceptionGroup as group:
        raise group.exceptions[0] from None  # the RPC layer passes on only a plain error
    return result
