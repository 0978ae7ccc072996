"""The ``VolumeHost`` for this machine: runs this package's blocking calls in threads."""

from __future__ import annotations

import contextlib
import functools
import os
import secrets
import threading
from collections import defaultdict
from collections.abc import AsyncIterator, Awaitable, Callable, Collection
from contextlib import AbstractAsyncContextManager, asynccontextmanager
from pathlib import Path
from typing import Any, TypeVar

import trio

from orchestr8.api.storage.file_notes import ArchiveNotes
from orchestr8.api.storage.host_directory import HostDirectory
from orchestr8.api.storage.layout import (
    BTRFS_FEATURE,
    RESTIC_FEATURE,
    THIN_FEATURE,
    TRASH_FEATURE,
    WAL_FEATURE,
    VolumeLayout,
)
from orchestr8.api.storage.nas import NFS_FEATURE, OWN_CACHE, ROOT_DIRECTORY, NfsExport
from orchestr8.api.storage.replication import REPLICATION_FEATURE
from orchestr8.api.storage.trash_entry import TrashOrigin
from orchestr8.backup.restic.program import installed_restic
from orchestr8.util.trees import disk_bytes, is_empty_directory
from orchestr8.util.user_namespace import mapped_ids
from orchestr8.worker.agent.host.volumes import archive, freezer, handover, image_files, kernel, read_only
from orchestr8.worker.agent.host.volumes.base import (
    PLAIN_DIRECTORY,
    ArchiveReceiver,
    FreeSpace,
    FrozenFiles,
    FsGroupOwnership,
    NfsShare,
    Staging,
    VolumeFailed,
    volume_failures,
)
from orchestr8.worker.agent.host.volumes.directories import VolumeDirectories
from orchestr8.worker.agent.host.volumes.disks.copies import copy_files
from orchestr8.worker.agent.host.volumes.disks.disk import FILES, VolumeDisk, disk_features, files_in, is_disk
from orchestr8.worker.agent.host.volumes.disks.operations import LinuxDisks
from orchestr8.worker.agent.host.volumes.drbd import status as drbd_status
from orchestr8.worker.agent.host.volumes.drbd.handler import FenceHandler
from orchestr8.worker.agent.host.volumes.drbd.host import DrbdHost
from orchestr8.worker.agent.host.volumes.host_directories import INCOMING, OUTGOING
from orchestr8.worker.agent.host.volumes.isolation import run_isolated
from orchestr8.worker.agent.host.volumes.nfs import NfsMonitor, check_root_access, mount_share
from orchestr8.worker.agent.host.volumes.ownership import apply_fs_group
from orchestr8.worker.agent.host.volumes.pod_mounts import PodMounts
from orchestr8.worker.agent.host.volumes.space import measure_space, measure_volume
from orchestr8.worker.agent.host.volumes.trash import LinuxTrash

T = TypeVar("T")
_THREADS = 8
_RESPONSE_SECONDS, _MOUNT_CALL_SECONDS = 5.0, 30.0
# Pods wait for a server that is down, but the worker's own calls must fail.
_EXPORT_OPTIONS = (OWN_CACHE, "soft", "timeo=100", "retrans=2")


class _Staging:
    def __init__(self, path: str, publish: Callable[[TrashOrigin], Awaitable[None]]) -> None:
        self.path = path
        self._publish = publish

    async def publish(self, replaced: TrashOrigin) -> None:
        await self._publish(replaced)


class LinuxVolumes:
    """Volumes on this machine: data in STATE/volumes, mounts in RUN/mounts, and per-pod files in STATE/pods."""

    def __init__(self, state: Path, run: Path, volume_group: str = "", root: Path | None = None) -> None:
        self._directories = VolumeDirectories(root or state / "volumes", volume_group)
        self._mounts = PodMounts(run / "mounts")
        self._state, self._run = state, run
        self._exports = PodMounts(run / "exports")
        self._export_slots: dict[str, trio.CapacityLimiter] = defaultdict(lambda: trio.CapacityLimiter(_THREADS))
        self._nfs = NfsMonitor()
        self._pods = state / "pods"
        self.trash = LinuxTrash(self._directories.trash)
        self.disks = LinuxDisks(self._directories)
        self._fence_handler = FenceHandler(state, run)
        self.replicas = DrbdHost(self._directories, self._fence_handler)
        # Checked only once: systemd lets the worker open DRBD's devices only if the module was loaded at its start.
        self._has_drbd = drbd_status.is_available()
        self._limiter = trio.CapacityLimiter(_THREADS)
        self._has_volume_group = bool(volume_group)
        self._unfilled_bytes: dict[str, int] = {}  # by volume: the size of an image's files that could not be copied

    def prepare(self) -> None:
        self._directories.prepare()
        freezer.thaw_recorded(self._directories.root)
        self._mounts.prepare()
        self._exports.prepare()
        self._fence_handler.upgrade()
        for name in self._exports.pods():  # left by a crash; their server may be down, so startup does not wait
            threading.Thread(target=self._unmount_export, args=(name,), daemon=True).start()

    @asynccontextmanager
    async def opened(self, export: NfsExport | None, changing: str = "") -> AsyncIterator[LinuxVolumes]:
        """Each operation gets a new mount, so that nothing is cached from before another node's changes."""
        if export is None:
            yield self
            return
        name, slots = secrets.token_hex(8), self._export_slots[export.server]
        await slots.acquire_on_behalf_of(name)
        try:
            target, _ = await self._in_thread(self._exports.share_mount_point, name, "export")
            await self._mount_export(export, target)
            volumes = LinuxVolumes(self._state, self._run, root=Path(target, ROOT_DIRECTORY))
            await volumes._in_thread(volumes._prepare_export, changing)
            yield volumes
        except VolumeFailed as error:
            raise VolumeFailed(
                error.message.replace(f"{self._run}/exports/{name}/volume-export", export.address)
            ) from error
        finally:
            with trio.CancelScope(shield=True), contextlib.suppress(VolumeFailed):
                await run_isolated(name, _RESPONSE_SECONDS, self._unmount_export, name)
            slots.release_on_behalf_of(name)

    async def _mount_export(self, export: NfsExport, target: str) -> None:
        share = NfsShare(server=export.server, path=export.path, options=(*export.options, *_EXPORT_OPTIONS))
        try:
            await mount_share(share, target)
        except VolumeFailed as error:
            self._nfs.record_result(export.server, error.message)
            raise
        self._nfs.record_result(export.server, "")

    def _prepare_export(self, changing: str) -> None:
        kernel.distrust(str(self._directories.root.parent))
        self._directories.root.mkdir(exist_ok=True, mode=0o700)
        if changing:
            self._directories.discard_unfinished(changing)

    def _unmount_export(self, name: str) -> None:
        with contextlib.suppress(OSError, VolumeFailed):
            self._exports.unmount(name)

    async def check_export(self, export: NfsExport) -> bool:
        # A separate instance, so that a mistyped address does not become a problem of the node.
        async with LinuxVolumes(self._state, self._run).opened(export) as volumes:
            return await volumes._in_thread(check_root_access, Path(volumes.root))

    def problems(self) -> dict[str, str]:
        return self._nfs.problems()

    async def check_responsive(self, path: str) -> None:
        await run_isolated(path, _RESPONSE_SECONDS, os.statvfs, path)

    @property
    def root(self) -> str:
        return str(self._directories.root)

    async def features(self) -> tuple[str, ...]:
        can_mount = not mapped_ids().is_unprivileged  # such a container may mount neither block devices nor NFS
        # This is not behind the limiter, which slow volumes can exhaust.
        disk = await trio.to_thread.run_sync(disk_features) if can_mount else frozenset()
        return (
            TRASH_FEATURE,
            *([NFS_FEATURE] if can_mount else []),
            *([RESTIC_FEATURE, WAL_FEATURE] if installed_restic() else []),
            *sorted(disk),
            *([THIN_FEATURE] if BTRFS_FEATURE in disk and not self._has_volume_group else []),
            *([REPLICATION_FEATURE] if disk and self._has_drbd else []),
        )

    async def directories(self) -> frozenset[str]:
        names, lost = await self._in_thread(self._directories.names), set()
        for name in await self._in_thread(lambda: list(filter(self._directories.is_hosted, names))):
            with contextlib.suppress(VolumeFailed):  # silence does not prove that the data is gone
                if await run_isolated(name, _RESPONSE_SECONDS, self._directories.hosted.is_lost, name):
                    lost.add(name)
        return names - lost

    async def _check_host_directory(self, name: str) -> bool:
        """Return whether the volume is a user's directory. That may be on a server that is down, where calls hang."""
        if is_hosted := await self._in_thread(self._directories.is_hosted, name):
            await run_isolated(name, _MOUNT_CALL_SECONDS, self._directories.hosted.is_lost, name)
        return is_hosted

    async def ensure_directory(self, name: str, *, make: bool, layout: VolumeLayout = PLAIN_DIRECTORY) -> str:
        if layout.host_directory is not None:
            await self._check_host_directory(name)
        files = await self._in_thread(self._directories.ensure, name, make, layout)
        if files.endswith(FILES):
            self.disks.review_space()
        return files

    async def find_read_only(self) -> frozenset[str]:
        with volume_failures():  # not behind the limiter, which slow volumes can exhaust
            return await trio.to_thread.run_sync(read_only.find_read_only, self._directories)

    async def remount(self, name: str) -> None:
        await self._in_thread(read_only.remount, self._directories, self._mounts, name)
        self.disks.review_space()

    async def remove(self, origin: TrashOrigin) -> None:
        self._unfilled_bytes.pop(origin.volume, None)
        await self._in_thread(self._directories.remove, origin)

    async def undelete(self, name: str, entry_id: str, replaced: TrashOrigin) -> None:
        if replaced.layout.host_directory is None:
            await self._in_thread(self._directories.undelete, name, entry_id, replaced)
            return
        # The entry is copied, because an interrupted restore discards what it has staged.
        generation = await self._in_thread(self._directories.trash.generation, entry_id)
        async with self.stage(name, replaced.layout) as staging:
            await copy_files(generation, Path(staging.path))
            await staging.publish(replaced)
        await self.trash.purge(entry_id)

    def stage(self, name: str, layout: VolumeLayout) -> AbstractAsyncContextManager[Staging]:
        if layout.host_directory is not None:
            return self._stage_in_place(name, layout.host_directory)
        return self._stage_generation(name, layout)

    @asynccontextmanager
    async def _stage_in_place(self, name: str, wanted: HostDirectory) -> AsyncIterator[Staging]:
        """Pods can replace the staging directory with a symlink, so it is reached through a mount that follows none."""
        hosted, mount_name = self._directories.hosted, secrets.token_hex(8)

        async def publish(replaced: TrashOrigin) -> None:
            if not await self._locked(name, hosted.set_aside, directory):
                async with self._stage_generation(name, PLAIN_DIRECTORY) as copy:
                    await copy_files(Path(target, OUTGOING), Path(copy.path))
                    await self._locked(name, hosted.commit, Path(copy.path))
            await self._locked(name, hosted.end_restore, replaced)

        if not await self._in_thread(self._directories.is_hosted, name, VolumeLayout(host_directory=wanted)):
            raise VolumeFailed(f"the data has left {wanted.path} in an unfinished move: run that `volume move` again")
        with await self._locked(name, hosted.begin_restore, wanted) as directory:
            try:
                target, _ = await self._in_thread(self._exports.share_mount_point, mount_name, "directory")
                await self._in_thread(kernel.bind, str(directory.path), target)
                await self._in_thread(kernel.distrust, target)
                yield _Staging(f"{target}/{INCOMING}", publish)
            finally:
                with trio.CancelScope(shield=True):
                    await self._in_thread(self._unmount_export, mount_name)
                    await self._locked(name, hosted.end_restore)

    async def _locked(self, name: str, function: Callable[..., T], *arguments: Any) -> T:
        def call() -> T:
            with self._directories.lock(name):
                return function(name, *arguments)

        return await self._in_thread(call)

    @asynccontextmanager
    async def _stage_generation(self, name: str, layout: VolumeLayout) -> AsyncIterator[Staging]:
        directory = await self._in_thread(self._directories.new_files, name, layout)
        self.disks.review_space()
        try:
            publish = functools.partial(self._in_thread, self._directories.publish, name, directory)
            yield _Staging(str(files_in(directory)), publish)
        finally:
            with trio.CancelScope(shield=True):  # a published directory has been renamed, so this does nothing
                await self._in_thread(self._directories.discard, directory)

    @asynccontextmanager
    async def frozen(self, name: str) -> AsyncIterator[FrozenFiles]:
        await self._check_host_directory(name)
        async with self.disks.frozen(name) as files:
            yield files

    async def directory_bytes(self, name: str) -> int:
        try:
            if await self._check_host_directory(name):
                return await self._in_thread(self._directories.hosted.size_bytes, name)
            directory = await self._in_thread(self._directories.files, name)
        except VolumeFailed:
            return 0
        return await self._in_thread(disk_bytes, directory)

    async def free_space(self, names: Collection[str]) -> tuple[FreeSpace, dict[str, FreeSpace]]:
        with volume_failures():  # not behind the limiter or a volume's lock, which long operations hold
            return await trio.to_thread.run_sync(self._free_space, names)

    def _free_space(self, names: Collection[str]) -> tuple[FreeSpace, dict[str, FreeSpace]]:
        spaces = {}
        for name in names:
            with contextlib.suppress(OSError, VolumeFailed):
                if is_disk(generation := self._directories.generation(name)):
                    space = measure_volume(VolumeDisk(generation))
                    # A failed copy from an image is removed, so the volume would never look full.
                    available_bytes = space.available_bytes - self._unfilled_bytes.get(name, 0)
                    spaces[name] = FreeSpace(space.total_bytes, available_bytes, space.is_thin)
        disk = measure_space(self._directories.root)
        # Logical volumes take nothing from this disk, and LVM itself refuses to exceed their group.
        return (FreeSpace(disk.total_bytes, disk.total_bytes) if self._has_volume_group else disk), spaces

    async def check_local(self, path: str) -> None:
        if not await self._in_thread(os.path.isdir, path):
            raise VolumeFailed(f'path "{path}" of the local volume does not exist on this node or is not a directory')

    async def mount(self, pod_uid: str, volume: str, share: NfsShare) -> str:
        target, is_mounted = await self._in_thread(self._mounts.share_mount_point, pod_uid, volume)
        if not is_mounted:
            await mount_share(share, target)
        self._nfs.add_mount(pod_uid, share.server, target)
        return target

    async def find_share(self, pod_uid: str, volume: str) -> str:
        target, is_mounted = await self._in_thread(self._mounts.share_mount_point, pod_uid, volume)
        if not is_mounted:
            raise VolumeFailed("the pod that used the volume has just stopped: try again")
        await self.check_responsive(target)
        return target

    async def host_path(self, pod_uid: str, volume: str, prefix: str, path: str, kind: str) -> str:
        return await self._in_thread(self._mounts.host_path, pod_uid, volume, prefix, path, kind)

    async def apply_fs_group(self, pod_uid: str, volume: str, path: str, ownership: FsGroupOwnership) -> None:
        await self._in_thread(self._apply_fs_group_once, pod_uid, volume, path, ownership)

    async def may_fill(self, path: str) -> bool:
        return self._is_own(path) and await self._in_thread(is_empty_directory, path)

    async def fill_sub_path(self, path: str, sub_path: str, image_root: str, path_in_image: str) -> None:
        if self._is_own(path):
            await self._in_thread(image_files.fill_sub_path, path, sub_path, image_root, path_in_image)

    def _is_own(self, path: str) -> bool:
        return Path(path.removesuffix(f"/{FILES}")).parent.parent in (self._directories.root, self._pods)

    async def fill(self, path: str, image_root: str, path_in_image: str) -> None:
        name = Path(path.removesuffix(f"/{FILES}")).parent.name
        self._unfilled_bytes.pop(name, None)
        try:
            await self._in_thread(image_files.fill, path, image_root, path_in_image)
        except VolumeFailed:
            if path.endswith(FILES):
                self._unfilled_bytes[name] = await self._in_thread(image_files.size_bytes, image_root, path_in_image)
            raise

    async def read_image_file(self, image_root: str, path: str) -> str:
        return await self._in_thread(image_files.read_text, image_root, path)

    async def mount_sub_path(self, pod_uid: str, place: str, root: str, path: str, *, make: bool = True) -> str:
        return await run_isolated(pod_uid, _MOUNT_CALL_SECONDS, self._mounts.sub_path, pod_uid, place, root, path, make)

    async def mount_read_only_copy(self, pod_uid: str, place: str, source: str) -> str:
        return await run_isolated(pod_uid, _MOUNT_CALL_SECONDS, self._mounts.read_only_copy, pod_uid, place, source)

    async def take_file(self, pod_uid: str, volume: str, name: str, limit_bytes: int) -> bytes:
        return await self._in_thread(handover.take_file, self._pods / pod_uid / f"volume-{volume}", name, limit_bytes)

    async def pods_with_mounts(self) -> frozenset[str]:
        return await self._in_thread(self._mounts.pods)

    async def unmount(self, pod_uid: str) -> None:
        await run_isolated(pod_uid, _MOUNT_CALL_SECONDS, self._mounts.unmount, pod_uid)
        self._nfs.forget_pod(pod_uid)

    @asynccontextmanager
    async def read(
        self, name: str, on_notes: Callable[[ArchiveNotes], None], version: str = ""
    ) -> AsyncIterator[AsyncIterator[bytes]]:
        frozen = self.disks.frozen(name, version) if version else self.frozen(name)
        async with frozen as files, archive.read(files, on_notes) as chunks:
            yield chunks

    @asynccontextmanager
    async def write(self, name: str, layout: VolumeLayout) -> AsyncIterator[ArchiveReceiver]:
        async with self.stage(name, layout) as staging, archive.write(staging) as receiver:
            yield receiver

    def _apply_fs_group_once(self, pod_uid: str, volume: str, path: str, ownership: FsGroupOwnership) -> None:
        """Apply fsGroup once per pod, so that ownership does not change while the pod runs.

        With OnRootMismatch no marker file is needed, because only the root directory is checked.
        """
        if ownership.on_root_mismatch:
            apply_fs_group(path, ownership)
            return
        marker = self._pods / pod_uid / f"owned-{volume}"
        gid = str(ownership.gid)
        if marker.is_file() and marker.read_text() == gid:
            return
        apply_fs_group(path, ownership)
        marker.parent.mkdir(parents=True, exist_ok=True)
        marker.write_text(gid)

    async def _in_thread(self, function: Callable[..., T], *arguments: Any) -> T:
        with volume_failures():
            return await trio.to_thread.run_sync(function, *arguments, limiter=self._limiter)
