"""Serves volumes on this machine: runs the blocking calls of the files beside it in threads, and applies fsGroup.

With fsGroup every file of a volume gets the group, which may read and write it (read, for a read-only volume); folders
also hand the group on to what is made in them. Symlinks are left alone and never followed: each file is held by its
descriptor, so that a container that still runs cannot put something else in its place. Source: Kubernetes, "Configure
volume permission and ownership change policy for Pods".
"""

from __future__ import annotations

import contextlib
import functools
import os
import stat
from collections.abc import AsyncIterator, Callable
from contextlib import AbstractAsyncContextManager, asynccontextmanager
from pathlib import Path
from typing import Any, TypeVar

import trio

from orchestr8.worker.agent.host.volumes import archive, image_files
from orchestr8.worker.agent.host.volumes.base import (
    ArchiveReceiver,
    FsGroupOwnership,
    NfsShare,
    VolumeFailed,
    volume_failures,
)
from orchestr8.worker.agent.host.volumes.folders import VolumeFolders
from orchestr8.worker.agent.host.volumes.pod_mounts import PodMounts
from orchestr8.worker.disk import disk_bytes

T = TypeVar("T")
_THREADS = 8  # a share whose server is silent holds a thread for half a minute
_READ_WRITE, _READ, _ENTER = 0o660, 0o440, 0o110


class LinuxVolumes:
    """Serves volumes on this machine: folders below STATE/volumes, mounts below RUN/mounts, the pods' own files below
    STATE/pods."""

    def __init__(self, state: Path, run: Path) -> None:
        self._folders = VolumeFolders(state / "volumes")
        self._parts = PodMounts(run / "mounts")
        self._pods = state / "pods"
        self._limiter = trio.CapacityLimiter(_THREADS)

    def prepare(self) -> None:
        self._folders.prepare()
        self._parts.prepare()

    @property
    def root(self) -> str:
        return str(self._folders.root)

    async def folders(self) -> frozenset[str]:
        return await self._thread(self._folders.names)

    async def ensure_folder(self, name: str, *, make: bool) -> str:
        return await self._thread(self._folders.ensure, name, make)

    async def remove(self, name: str) -> None:
        await self._thread(self._folders.remove, name)

    async def folder_bytes(self, name: str) -> int:
        try:
            folder = await self._thread(self._folders.files, name)
        except VolumeFailed:
            return 0
        return await self._thread(disk_bytes, folder)

    async def check_local(self, path: str) -> None:
        if not await self._thread(os.path.isdir, path):
            raise VolumeFailed(f'path "{path}" of the local volume does not exist on this node, or is no folder')

    async def mount(self, pod_uid: str, volume: str, share: NfsShare) -> str:
        return await self._thread(self._parts.mount, pod_uid, volume, share)

    async def host_path(self, pod_uid: str, volume: str, prefix: str, path: str, kind: str) -> str:
        return await self._thread(self._parts.host_path, pod_uid, volume, prefix, path, kind)

    async def apply_fs_group(self, pod_uid: str, volume: str, path: str, ownership: FsGroupOwnership) -> None:
        await self._thread(self._own, pod_uid, volume, path, ownership)

    async def may_fill(self, path: str) -> bool:
        is_own = Path(path).parent.parent in (self._folders.root, self._pods)
        return is_own and await self._thread(image_files.is_empty, path)

    async def fill(self, path: str, image_root: str, path_in_image: str) -> None:
        await self._thread(image_files.fill, path, image_root, path_in_image)

    async def mount_sub_path(self, pod_uid: str, place: str, root: str, path: str, *, make: bool = True) -> str:
        return await self._thread(self._parts.sub_path, pod_uid, place, root, path, make)

    async def mount_read_only_copy(self, pod_uid: str, place: str, source: str) -> str:
        return await self._thread(self._parts.read_only_copy, pod_uid, place, source)

    async def pods_with_mounts(self) -> frozenset[str]:
        return await self._thread(self._parts.pods)

    async def unmount(self, pod_uid: str) -> None:
        await self._thread(self._parts.unmount, pod_uid)

    @asynccontextmanager
    async def read(self, name: str) -> AsyncIterator[AsyncIterator[bytes]]:
        folder = await self._thread(self._folders.files, name)
        async with archive.read(folder) as pieces:
            yield pieces

    def write(self, name: str) -> AbstractAsyncContextManager[ArchiveReceiver]:
        return archive.write(self._folders, name)

    def _own(self, pod_uid: str, volume: str, path: str, ownership: FsGroupOwnership) -> None:
        """Give the files to the group once for each pod: they must not change hands under it. Nothing is remembered
        when only the root folder is looked at."""
        if ownership.on_root_mismatch:
            apply_fs_group(path, ownership)
            return
        done = self._pods / pod_uid / f"owned-{volume}"
        gid = str(ownership.gid)
        if done.is_file() and done.read_text() == gid:
            return
        apply_fs_group(path, ownership)
        done.parent.mkdir(parents=True, exist_ok=True)
        done.write_text(gid)

    async def _thread(self, function: Callable[..., T], *arguments: Any) -> T:
        with volume_failures():
            return await trio.to_thread.run_sync(
                functools.partial(function, *arguments), limiter=self._limiter, abandon_on_cancel=False
            )


def apply_fs_group(root: str, ownership: FsGroupOwnership) -> None:
    """Give the files below ``root`` to the group. Raises OSError."""
    folder = os.open(root, os.O_RDONLY | os.O_DIRECTORY | os.O_CLOEXEC)
    try:
        if ownership.on_root_mismatch and _is_right(os.fstat(folder), ownership):
            return
        for _, folders, files, parent in os.fwalk(".", dir_fd=folder, follow_symlinks=False):
            for name in (*folders, *files):
                with contextlib.suppress(FileNotFoundError):  # removed meanwhile
                    _change_owner(parent, name, ownership)
        _set(f"/proc/self/fd/{folder}", os.fstat(folder), ownership)
    finally:
        os.close(folder)


def _change_owner(folder: int, name: str, ownership: FsGroupOwnership) -> None:
    held = os.open(name, os.O_PATH | os.O_NOFOLLOW | os.O_CLOEXEC, dir_fd=folder)
    try:
        status = os.fstat(held)
        if stat.S_ISLNK(status.st_mode):
            os.chown(name, -1, ownership.gid, dir_fd=folder, follow_symlinks=False)
        else:
            _set(f"/proc/self/fd/{held}", status, ownership)
    finally:
        os.close(held)


def _set(path: str, status: os.stat_result, ownership: FsGroupOwnership) -> None:
    if status.st_gid != ownership.gid:
        os.chown(path, -1, ownership.gid)
    mode = stat.S_IMODE(status.st_mode)
    if mode | _mask(status, ownership) != mode or status.st_gid != ownership.gid:  # chown may have cleared bits
        Path(path).chmod(mode | _mask(status, ownership))


def _mask(status: os.stat_result, ownership: FsGroupOwnership) -> int:
    mask = _READ if ownership.read_only else _READ_WRITE
    return mask | _ENTER | stat.S_ISGID if stat.S_ISDIR(status.st_mode) else mask


def _is_right(root: os.stat_result, ownership: FsGroupOwnership) -> bool:
    mask = _mask(root, ownership)
    return root.st_gid == ownership.gid and root.st_mode & mask == mask
