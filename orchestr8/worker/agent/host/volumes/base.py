"""Defines what the agent asks of the host for volumes that are more than files of one pod.

``linux.py`` serves the real host; tests and the simulation have one in memory. A folder is known by the name of its
PersistentVolume. Bytes of a backup or a move are a tar of the folder with a checked end (archive.py).
"""

from __future__ import annotations

import contextlib
from collections.abc import AsyncIterator, Iterator
from contextlib import AbstractAsyncContextManager
from typing import Protocol

import msgspec

from orchestr8.errors import Orchestr8Error


class VolumeFailed(Orchestr8Error):
    """Raised when a volume cannot be made ready; ``message`` is fit for an event."""

    code = "VolumeFailed"


@contextlib.contextmanager
def volume_failures() -> Iterator[None]:
    """Raise VolumeFailed for what the system refuses, and for names, numbers and depths that Python itself does."""
    try:
        yield
    except OSError as error:
        raise VolumeFailed(f"{error.strerror}: {error.filename}") from error
    except (ValueError, OverflowError, RecursionError) as error:
        raise VolumeFailed(str(error)) from error


class FsGroupOwnership(msgspec.Struct, frozen=True, kw_only=True):
    """Names the group that gets a volume's files (fsGroup). With ``on_root_mismatch`` they are left alone if the root
    folder is right already."""

    gid: int
    read_only: bool = False
    on_root_mismatch: bool = False


class NfsShare(msgspec.Struct, frozen=True, kw_only=True):
    """Describes an NFS export as mount(8) takes it."""

    server: str
    path: str
    options: tuple[str, ...] = ()
    read_only: bool = False


class ArchiveReceiver(Protocol):
    """Takes an archive. What is written replaces the folder only in ``finish``; leaving the block before that changes
    nothing."""

    async def send(self, piece: bytes) -> None: ...

    async def finish(self) -> int:
        """Return the bytes of the files. Raises VolumeFailed when what came is not whole, or not what was sent."""
        ...


class VolumeHost(Protocol):
    """Gives the agent access to the volumes of the host."""

    @property
    def root(self) -> str:
        """Return the folder that the volumes' folders are in; the masters learn it."""
        ...

    async def folders(self) -> frozenset[str]:
        """Return the names of the folders that are there."""
        ...

    async def ensure_folder(self, name: str, *, make: bool) -> str:
        """Return the real path of a folder's files; they are made when ``make`` and they are not there. Raises
        VolumeFailed."""
        ...

    async def remove(self, name: str) -> None:
        """Remove a folder; not there: success. Raises VolumeFailed."""
        ...

    async def folder_bytes(self, name: str) -> int:
        """Return what a folder's files take on the disk; 0 when it is not there. It walks all files."""
        ...

    async def check_local(self, path: str) -> None:
        """Raise VolumeFailed unless the folder of a ``local`` volume is there."""
        ...

    async def mount(self, pod_uid: str, volume: str, share: NfsShare) -> str:
        """Return the path where the pod's share is mounted; mounted already: success. Raises VolumeFailed."""
        ...

    async def host_path(self, pod_uid: str, volume: str, prefix: str, path: str, kind: str) -> str:
        """Return a mount of what a hostPath volume of Kubernetes' type ``kind`` asks for. No symlink leads out of the
        folder ``prefix``, whoever makes it and when. Raises VolumeFailed."""
        ...

    async def apply_fs_group(self, pod_uid: str, volume: str, path: str, ownership: FsGroupOwnership) -> None:
        """Give the volume's files to the group, once for each pod. Raises VolumeFailed."""
        ...

    async def may_fill(self, path: str) -> bool:
        """Return whether a volume is an empty folder that this node made itself. Raises VolumeFailed."""
        ...

    async def fill(self, path: str, image_root: str, path_in_image: str) -> None:
        """Copy a folder of an image into a volume that ``may_fill``, unless it is no longer empty. Raises
        VolumeFailed."""
        ...

    async def mount_sub_path(self, pod_uid: str, place: str, root: str, path: str, *, make: bool = True) -> str:
        """Return a mount of ``path`` inside the volume at ``root``. If it is not there, ``make`` makes it as a folder.

        ``place`` names the mount. No symlink leads out of the volume, whoever makes it and when. Raises VolumeFailed.
        """
        ...

    async def mount_read_only_copy(self, pod_uid: str, place: str, source: str) -> str:
        """Return a mount of ``source`` that is read-only with everything that is mounted below it. Raises
        VolumeFailed."""
        ...

    async def pods_with_mounts(self) -> frozenset[str]:
        """Return the uids of the pods that something is mounted for."""
        ...

    async def unmount(self, pod_uid: str) -> None:
        """Unmount everything that was mounted for the pod; nothing: success. Raises VolumeFailed."""
        ...

    def read(self, name: str) -> AbstractAsyncContextManager[AsyncIterator[bytes]]:
        """Read the folder's files as an archive. Raises VolumeFailed, also while it is read."""
        ...

    def write(self, name: str) -> AbstractAsyncContextManager[ArchiveReceiver]:
        """Take an archive in the place of the folder. Raises VolumeFailed."""
        ...
