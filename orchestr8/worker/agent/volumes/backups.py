"""Serves the backup streams of backup/restic/messages.py by running restic on this node's volumes.

Backups, prunes and verifications take turns, so that they leave the node to its pods. Restores and lists have turns of
their own, because somebody is waiting for them.
"""

from __future__ import annotations

import contextlib
import os
import shutil
from collections.abc import AsyncIterator, Awaitable, Callable
from pathlib import Path
from typing import Any, TypeVar

import msgspec
import trio

from orchestr8.backup.restic.messages import (
    BackupRecord,
    BackupRequest,
    ListRequest,
    PruneRequest,
    RefillRequest,
    Repository,
    RestoreRequest,
    VerifyRequest,
)
from orchestr8.backup.restic.output import ResticFailed
from orchestr8.backup.restic.program import remove_abandoned_files, trim_cache
from orchestr8.backup.restic.runner import OnProgress, Restic, open_restic
from orchestr8.rpc.service import MASTERS, MessageStream, RpcPeer, RpcService
from orchestr8.util.trees import remove_tree
from orchestr8.worker.agent.host.volumes.base import FrozenFiles, VolumeHost, volume_failures
from orchestr8.worker.agent.plugins.manager import PluginManager
from orchestr8.worker.agent.volumes.csi_data import mounted_files, replacing_files
from orchestr8.worker.agent.volumes.transfer import VolumeReplacer, reporting_failures

T = TypeVar("T")

_PROGRESS_SECONDS = 1.0
_RESTORES_MAX, _LISTS_MAX = 2, 4
_FREE_FRACTION_MIN = 0.1  # below this, the node would evict pods and empty its trash


class VolumeBackupService:
    """Serves the backup streams."""

    def __init__(self, volumes: VolumeHost, replacer: VolumeReplacer, plugins: PluginManager) -> None:
        self._plugins = plugins
        self._volumes = volumes
        self._replacer = replacer
        self._work_directory = Path(volumes.root, ".restic")
        self._trial = self._work_directory / "trial"
        self._background = trio.CapacityLimiter(1)
        self._restores = trio.CapacityLimiter(_RESTORES_MAX)
        self._lists = trio.CapacityLimiter(_LISTS_MAX)
        self._cleaning = trio.Lock()
        self._is_clean = False
        streams = {
            "backup.create": self._create,
            "backup.list": self._list,
            "backup.prune": self._prune,
            "backup.verify": self._verify,
            "backup.restore": self._restore,
            "backup.refill": self._refill,
        }
        self.service = RpcService({}, streams, roles=(MASTERS,))

    async def _create(self, peer: RpcPeer, params: Any, stream: MessageStream) -> None:
        request = msgspec.convert(params, BackupRequest)

        async def work(on_progress: OnProgress) -> BackupRecord:
            async with self._turn(self._background, request.repository) as restic:
                await trio.to_thread.run_sync(trim_cache, self._work_directory)
                async with self._files_to_back_up(request) as files:
                    return await restic.back_up(
                        Path(files.path),
                        volume_uid=request.volume_uid,
                        is_live_copy=not files.is_snapshot,
                        is_manual=request.is_manual,
                        on_progress=on_progress,
                    )

        await stream.send({"result": msgspec.to_builtins(await _with_progress(stream, work))})

    @contextlib.asynccontextmanager
    async def _files_to_back_up(self, request: BackupRequest) -> AsyncIterator[FrozenFiles]:
        if request.mounted_by:
            async with mounted_files(self._plugins, request.mounted_by, request.name) as path:
                yield FrozenFiles(path=str(path))
        else:
            async with self._volumes.opened(request.export) as volumes, volumes.frozen(request.name) as files:
                yield files

    async def _list(self, peer: RpcPeer, params: Any, stream: MessageStream) -> None:
        async with self._turn(self._lists, msgspec.convert(params, ListRequest).repository) as restic:
            backups = await restic.list_backups()
        await stream.send({"result": msgspec.to_builtins(backups)})

    async def _prune(self, peer: RpcPeer, params: Any, stream: MessageStream) -> None:
        request = msgspec.convert(params, PruneRequest)

        async def work(on_progress: OnProgress) -> None:
            async with self._turn(self._background, request.repository) as restic:
                await restic.prune(request.volume_uid, request.keep)

        await _with_progress(stream, work)
        await stream.send({"result": {}})

    async def _verify(self, peer: RpcPeer, params: Any, stream: MessageStream) -> None:
        request = msgspec.convert(params, VerifyRequest)

        async def work(on_progress: OnProgress) -> None:
            async with self._turn(self._background, request.repository) as restic:
                try:
                    files = await trio.to_thread.run_sync(
                        _create_trial_directory, self._trial, request.backup.size_bytes
                    )
                except ResticFailed:
                    if not request.may_stream:
                        raise
                    await restic.dump(request.backup.id, "", Path(os.devnull))  # also checks every hash
                else:
                    await restic.restore(request.backup.id, files, verify=True, on_progress=on_progress)
                finally:
                    await self._remove_trial()
                await restic.check()

        await _with_progress(stream, work)
        await stream.send({"result": {}})

    async def _restore(self, peer: RpcPeer, params: Any, stream: MessageStream) -> None:
        request = msgspec.convert(params, RestoreRequest)
        async with self._replacer.replacing(request, stream) as directory:

            async def work(on_progress: OnProgress) -> None:
                async with self._turn(self._restores, request.repository) as restic:
                    await restic.restore(request.backup.id, Path(directory), on_progress=on_progress)

            await _with_progress(stream, work)

    async def _refill(self, peer: RpcPeer, params: Any, stream: MessageStream) -> None:
        request = msgspec.convert(params, RefillRequest)
        with reporting_failures():
            async with mounted_files(self._plugins, request.mounted_by, request.name) as root:
                await stream.send({"mounted": True})
                await stream.receive()

                async def work(on_progress: OnProgress) -> None:
                    async with self._turn(self._restores, request.repository) as restic, replacing_files(root) as path:
                        await restic.restore(request.backup.id, path, on_progress=on_progress)

                await _with_progress(stream, work)
        await stream.send({})

    @contextlib.asynccontextmanager
    async def _turn(self, limiter: trio.CapacityLimiter, repository: Repository) -> AsyncIterator[Restic]:
        async with self._cleaning:
            if not self._is_clean:  # the previous worker may have been killed during a run
                await trio.to_thread.run_sync(remove_abandoned_files, self._work_directory)
                await self._remove_trial()
                self._is_clean = True
        async with limiter, open_restic(repository, self._work_directory) as restic:
            yield restic

    async def _remove_trial(self) -> None:
        with trio.CancelScope(shield=True):
            await trio.to_thread.run_sync(lambda: remove_tree(self._trial, ignore_errors=True))


def _create_trial_directory(directory: Path, size_bytes: int) -> Path:
    with volume_failures():
        usage = shutil.disk_usage(directory.parent)
        spare_bytes = max(usage.free - int(usage.total * _FREE_FRACTION_MIN), 0)
        if size_bytes > spare_bytes:
            raise ResticFailed(
                f"cannot verify the backup: a trial restore needs {-(-size_bytes >> 20)} MiB, but this node can spare "
                f"only {spare_bytes >> 20} MiB. Free some space on the node"
            )
        directory.mkdir(mode=0o700)
        files = directory / "files"  # restic is confined to its target's parent
        files.mkdir()
        return files


async def _with_progress(stream: MessageStream, work: Callable[[OnProgress], Awaitable[T]]) -> T:
    """Run ``work`` and send its latest progress every second, which also shows that a waiting request is alive."""
    progress = {"bytes": 0, "total": 0}

    async def report() -> None:
        while True:
            await trio.sleep(_PROGRESS_SECONDS)
            await stream.send(dict(progress))

    try:
        async with trio.open_nursery() as nursery:
            nursery.start_soon(report)
            with reporting_failures():
                result = await work(lambda done_bytes, total: progress.update(bytes=done_bytes, total=total))
            nursery.cancel_scope.cancel()
    except ExceptionGroup as group:
        raise group.exceptions[0] from None  # the RPC layer passes on only a plain error
    return result
