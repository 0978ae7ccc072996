"""The ``VolumeHost`` for this machine: runs this package's blocking calls in threads, and applies fsGroup.

With fsGroup, every file in a volume is assigned to the group, which gets read and write access (read access for a
read-only volume). Directories also get the setgid bit. Symlinks are never followed, and each file is changed through
its descriptor so that a running container cannot swap it for something else. Source: Kubernetes, "Configure volume
permission and ownership change policy for Pods".
"""

from __future__ import annotations

import contextlib
import functools
import os
import stat
from collections.abc import AsyncIterator, Awaitable, Callable
from contextlib import AbstractAsyncContextManager, asynccontextmanager
from pathlib import Path
from typing import Any, TypeVar

import trio

from orchestr8.api.storage.layout import RESTIC_FEATURE, TRASH_FEATURE, VolumeLayout
from orchestr8.api.storage.trash_entry import TrashOrigin
from orchestr8.backup.restic.program import installed_restic
from orchestr8.worker.agent.host.volumes import archive, image_files
from orchestr8.worker.agent.host.volumes.base import (
    PLAIN_DIRECTORY,
    ArchiveReceiver,
    FrozenFiles,
    FsGroupOwnership,
    NfsShare,
    Staging,
    VolumeFailed,
    volume_failures,
)
from orchestr8.worker.agent.host.volumes.directories import VolumeDirectories
from orchestr8.worker.agent.host.volumes.disks.disk import FILES, disk_features, files_in
from orchestr8.worker.agent.host.volumes.disks.operations import LinuxDisks
from orchestr8.worker.agent.host.volumes.pod_mounts import PodMounts
from orchestr8.worker.agent.host.volumes.trash import LinuxTrash
from orchestr8.worker.disk import disk_bytes

T = TypeVar("T")
_THREADS = 8  # an unresponsive NFS server blocks a thread for 30 s
_READ_WRITE, _READ, _ENTER = 0o660, 0o440, 0o110


class _Staging:
    def __init__(self, path: str, publish: Callable[[TrashOrigin], Awaitable[None]]) -> None:
        self.path = path
        self._publish = publish

    async def publish(self, replaced: TrashOrigin) -> None:
        await self._publish(replaced)


class LinuxVolumes:
    """Volumes on this machine: data in STATE/volumes, mounts in RUN/mounts, and per-pod files in STATE/pods."""

    def __init__(self, state: Path, run: Path, volume_group: str = "") -> None:
        self._directories = VolumeDirectories(state / "volumes", volume_group)
        self._mounts = PodMounts(run / "mounts")
        self._pods = state / "pods"
        self.trash = LinuxTrash(self._directories.trash)
        self.disks = LinuxDisks(self._directories)
        self._limiter = trio.CapacityLimiter(_THREADS)

    def prepare(self) -> None:
        self._directories.prepare()
        self._mounts.prepare()

    @property
    def root(self) -> str:
        return str(self._directories.root)

    async def features(self) -> tuple[str, ...]:
        disk = await trio.to_thread.run_sync(disk_features)  # not behind the limiter, which slow volumes can exhaust
        return (
            TRASH_FEATURE,
            *([RESTIC_FEATURE] if installed_restic() else []),
            *sorted(disk),
        )

    async def directories(self) -> frozenset[str]:
        return await self._in_thread(self._directories.names)

    async def ensure_directory(self, name: str, *, make: bool, layout: VolumeLayout = PLAIN_DIRECTORY) -> str:
        return await self._in_thread(self._directories.ensure, name, make, layout)

    async def remove(self, origin: TrashOrigin) -> None:
        await self._in_thread(self._directories.remove, origin)

    async def undelete(self, name: str, entry_id: str, replaced: TrashOrigin) -> None:
        await self._in_thread(self._directories.undelete, name, entry_id, replaced)

    @asynccontextmanager
    async def stage(self, name: str, layout: VolumeLayout) -> AsyncIterator[Staging]:
        directory = await self._in_thread(self._directories.new_files, name, layout)
        try:
            publish = functools.partial(self._in_thread, self._directories.publish, name, directory)
            yield _Staging(str(files_in(directory)), publish)
        finally:
            with trio.CancelScope(shield=True):  # a published directory has been renamed, so this does nothing
                await self._in_thread(self._directories.discard, directory)

    def frozen(self, name: str) -> AbstractAsyncContextManager[FrozenFiles]:
        return self.disks.frozen(name)

    async def directory_bytes(self, name: str) -> int:
        try:
            directory = await self._in_thread(self._directories.files, name)
        except VolumeFailed:
            return 0
        return await self._in_thread(disk_bytes, directory)

    async def check_local(self, path: str) -> None:
        if not await self._in_thread(os.path.isdir, path):
            raise VolumeFailed(f'path "{path}" of the local volume does not exist on this node or is not a directory')

    async def mount(self, pod_uid: str, volume: str, share: NfsShare) -> str:
        return await self._in_thread(self._mounts.mount, pod_uid, volume, share)

    async def host_path(self, pod_uid: str, volume: str, prefix: str, path: str, kind: str) -> str:
        return await self._in_thread(self._mounts.host_path, pod_uid, volume, prefix, path, kind)

    async def apply_fs_group(self, pod_uid: str, volume: str, path: str, ownership: FsGroupOwnership) -> None:
        await self._in_thread(self._apply_fs_group_once, pod_uid, volume, path, ownership)

    async def may_fill(self, path: str) -> bool:
        is_own = Path(path.removesuffix(f"/{FILES}")).parent.parent in (self._directories.root, self._pods)
        return is_own and await self._in_thread(image_files.is_empty, path)

    async def fill(self, path: str, image_root: str, path_in_image: str) -> None:
        await self._in_thread(image_files.fill, path, image_root, path_in_image)

    async def read_image_file(self, image_root: str, path: str) -> str:
        return await self._in_thread(image_files.read_text, image_root, path)

    async def mount_sub_path(self, pod_uid: str, place: str, root: str, path: str, *, make: bool = True) -> str:
        return await self._in_thread(self._mounts.sub_path, pod_uid, place, root, path, make)

    async def mount_read_only_copy(self, pod_uid: str, place: str, source: str) -> str:
        return await self._in_thread(self._mounts.read_only_copy, pod_uid, place, source)

    async def pods_with_mounts(self) -> frozenset[str]:
        return await self._in_thread(self._mounts.pods)

    async def unmount(self, pod_uid: str) -> None:
        await self._in_thread(self._mounts.unmount, pod_uid)

    @asynccontextmanager
    async def read(self, name: str) -> AsyncIterator[AsyncIterator[bytes]]:
        async with self.frozen(name) as files, archive.read(files.path) as chunks:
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
            return await trio.to_thread.run_sync(
                functools.partial(function, *arguments), limiter=self._limiter, abandon_on_cancel=False
            )


def apply_fs_group(root: str, ownership: FsGroupOwnership) -> None:
    """Apply fsGroup ownership to the files under ``root``. Raises OSError."""
    directory = os.open(root, os.O_RDONLY | os.O_DIRECTORY | os.O_CLOEXEC)
    try:
        if ownership.on_root_mismatch and _has_ownership(os.fstat(directory), ownership):
            return
        for _, directories, files, parent in os.fwalk(".", dir_fd=directory, follow_symlinks=False):
            for name in (*directories, *files):
                with contextlib.suppress(FileNotFoundError):  # removed during the walk
                    _change_owner(parent, name, ownership)
        _set_group_and_mode(f"/proc/self/fd/{directory}", os.fstat(directory), ownership)
    finally:
        os.close(directory)


def _change_owner(directory: int, name: str, ownership: FsGroupOwnership) -> None:
    descriptor = os.open(name, os.O_PATH | os.O_NOFOLLOW | os.O_CLOEXEC, dir_fd=directory)
    try:
        status = os.fstat(descriptor)
        if stat.S_ISLNK(status.st_mode):
            os.chown(name, -1, ownership.gid, dir_fd=directory, follow_symlinks=False)
        else:
            _set_group_and_mode(f"/proc/self/fd/{descriptor}", status, ownership)
    finally:
        os.close(descriptor)


def _set_group_and_mode(path: str, status: os.stat_result, ownership: FsGroupOwnership) -> None:
    if status.st_gid != ownership.gid:
        os.chown(path, -1, ownership.gid)
    mode = stat.S_IMODE(status.st_mode)
    if mode | _mask(status, ownership) != mode or status.st_gid != ownership.gid:  # chown may have cleared bits
        Path(path).chmod(mode | _mask(status, ownership))


def _mask(status: os.stat_result, ownership: FsGroupOwnership) -> int:
    mask = _READ if ownership.read_only else _READ_WRITE
    return mask | _ENTER | stat.S_ISGID if stat.S_ISDIR(status.st_mode) else mask


def _has_ownership(root: os.stat_result, ownership: FsGroupOwnership) -> bool:
    mask = _mask(root, ownership)
    return root.st_gid == ownership.gid and root.st_mode & mask == mask
