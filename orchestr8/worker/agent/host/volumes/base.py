"""The agent's interface to the host for persistent volumes and mounts.

``linux.py`` implements it for the real host; tests and the simulation use an in-memory one. A volume's directory is
named after its PersistentVolume. Backups and moves transfer a tar of the directory with a checksum trailer
(archive.py).
"""

from __future__ import annotations

import contextlib
import datetime as dt
import errno
from collections.abc import AsyncIterator, Awaitable, Callable, Collection, Iterator, Mapping
from contextlib import AbstractAsyncContextManager
from typing import Protocol

import msgspec

from orchestr8.api.storage.file_notes import ArchiveNotes, FileNotes
from orchestr8.api.storage.layout import VolumeLayout
from orchestr8.api.storage.nas import NfsExport
from orchestr8.api.storage.trash_entry import TrashEntry, TrashOrigin
from orchestr8.errors import Orchestr8Error
from orchestr8.rpc.methods import volumes as volume_rpc
from orchestr8.util.user_namespace import mapped_ids
from orchestr8.worker.agent.host.volumes.replicas import ReplicaHost

PLAIN_DIRECTORY = VolumeLayout()
DEVICE = "Device"  # our own hostPath type: a device or a directory of devices, which is never created


class VolumeFailed(Orchestr8Error):
    """Raised when a volume cannot be set up. ``message`` is suitable for an event."""

    code = "VolumeFailed"


class VolumePending(Orchestr8Error):
    """Raised when a volume is not available to this node yet, but is expected to become so."""

    code = "VolumePending"


@contextlib.contextmanager
def volume_failures() -> Iterator[None]:
    """Convert OS errors, and Python's own errors for invalid names and numbers, to VolumeFailed."""
    try:
        yield
    except OSError as error:
        message = f"{error.strerror}: {error.filename}" if error.filename else f"{error.strerror}"
        if error.errno == errno.EINVAL and (ids := mapped_ids()).is_unprivileged:  # chown's answer to an unmapped ID
            message += f"; in this unprivileged container, runAsUser, fsGroup and other IDs end at {ids.groups - 1}"
        raise VolumeFailed(message) from error
    except (ValueError, OverflowError) as error:
        raise VolumeFailed(str(error)) from error


class FsGroupOwnership(msgspec.Struct, frozen=True, kw_only=True):
    """The fsGroup of a volume. With ``on_root_mismatch``, nothing changes if the root directory already matches."""

    gid: int
    read_only: bool = False
    on_root_mismatch: bool = False


class NfsShare(msgspec.Struct, frozen=True, kw_only=True):
    """An NFS export in the form that mount(8) expects."""

    server: str
    path: str
    options: tuple[str, ...] = ()
    read_only: bool = False


class ArchiveReceiver(Protocol):
    """Receives an archive. The volume is replaced only by ``finish``; leaving the block earlier changes nothing."""

    async def send(self, chunk: bytes) -> None: ...

    async def finish(self, replaced: TrashOrigin) -> volume_rpc.WriteResult:
        """Commit the files. Raises VolumeFailed if the archive is incomplete or corrupt."""
        ...


class Staging(Protocol):
    """An empty directory that can replace a volume's files. Leaving the block without ``publish`` discards it."""

    @property
    def path(self) -> str: ...

    async def publish(self, replaced: TrashOrigin) -> None:
        """Durably make this the volume's data, and move the previous data to the trash. Raises VolumeFailed."""
        ...


class FrozenFiles(msgspec.Struct, frozen=True, kw_only=True):
    """A volume's files for reading. Unless they are a snapshot, pods may still be changing them."""

    path: str
    is_snapshot: bool = False


class TrashContents(msgspec.Struct, frozen=True, kw_only=True):
    """What a trash entry holds at least. ``changed_at`` is its last write, or None if not every file was seen."""

    size_bytes: int
    inodes: int
    changed_at: dt.datetime | None


class VolumeTrash(Protocol):
    """The deleted and replaced data on this node."""

    async def entries(self) -> list[TrashEntry]:
        """Return the entries, oldest first."""
        ...

    async def purge(self, entry_id: str) -> None:
        """Delete an entry permanently. Raises VolumeFailed."""
        ...

    async def age_seconds(self, entry_id: str) -> float:
        """Return the total that ``add_age`` has recorded for the entry."""
        ...

    async def add_age(self, entry_id: str, seconds: float) -> None: ...

    async def is_pinned(self, entry_id: str) -> bool:
        """Return whether the entry holds a snapshot that is not automatic."""
        ...

    async def size_bytes(self, entry_id: str) -> int: ...

    async def contents(self, entry_id: str) -> TrashContents:
        """Raises VolumeFailed."""
        ...

    async def occupies(self, entry_id: str, directory: str) -> bool:
        """Return whether the entry uses the file system of ``directory``, or of the worker's state if it is ""."""
        ...


class FreeSpace(msgspec.Struct, frozen=True):
    """The total of a volume that ``is_thin`` is its capacity for now, which follows its limit and the node's disk."""

    total_bytes: int
    available_bytes: int
    is_thin: bool = False


class VolumeBounds(msgspec.Struct, frozen=True):
    """The size of a thin volume's file system, and how far the node may grow it by itself. Both include metadata.

    A volume that ``is_expendable`` gives way to the others when the disk runs short.
    """

    size_bytes: int
    limit_bytes: int
    is_expendable: bool = False


class SpacePolicy(msgspec.Struct, frozen=True):
    """``bounds`` is by volume. ``kept_bytes`` returns how much of a disk of a given size volumes must leave free."""

    bounds: Mapping[str, VolumeBounds]
    kept_bytes: Callable[[int], int]


class DiskHost(Protocol):
    """Growth, snapshots and clones. Every method may be repeated safely, and raises VolumeFailed."""

    async def guard_space(self, policy: Callable[[], SpacePolicy]) -> None:
        """Keep the thin volumes within their bounds and within the node's disk, until cancelled."""
        ...

    def review_space(self) -> None:
        """Make ``guard_space`` act at once, because its policy or the volumes have changed."""
        ...

    def is_resting(self, volume: str) -> bool:
        """Return whether ``guard_space`` last found the volume unmounted, or unchanged for a minute."""
        ...

    async def wait_until_woken(self) -> None:
        """Return when a volume stops resting. With a pod, that takes five seconds at most, and otherwise a minute."""
        ...

    async def grow(self, request: volume_rpc.GrowRequest) -> None: ...

    async def clone(self, request: volume_rpc.CloneRequest) -> FileNotes:
        """Create the volume unless it exists, and return the files that the copy left out."""
        ...

    async def rebase(self, request: volume_rpc.RebaseRequest) -> None:
        """Rebuild a trash entry's files inside a volume that is in use, so that ``undelete`` keeps its file system."""
        ...

    async def free_seeds(self) -> bool:
        """Delete data that is kept only to speed up one volume's next copy, and return whether there was any."""
        ...

    async def create_snapshot(self, request: volume_rpc.SnapshotRequest) -> volume_rpc.SnapshotInfo: ...

    async def create_together(
        self, group: volume_rpc.SnapshotGroup, keep_step: Callable[[], Awaitable[None]]
    ) -> list[str]:
        """Take the snapshots while their volumes' writers are paused, and return the volumes that have theirs.

        It awaits ``keep_step`` between the group's steps. A volume that cannot be snapshotted is left out.
        """
        ...

    async def list_snapshots(self, volume: str) -> list[volume_rpc.SnapshotInfo]:
        """Return the snapshots of a volume's current data, or with "" all usable ones on the node, oldest first."""
        ...

    async def list_trashed_snapshots(self, entry_id: str) -> list[volume_rpc.SnapshotInfo]: ...

    async def read_version(self, volume: str) -> str:
        """Return a text that changes with a btrfs volume's files, or "" for any other volume. This is cheap."""
        ...

    async def take_periodic(self, volume: str) -> None:
        """Snapshot a mounted btrfs volume if it has changed and has room, and thin out its periodic snapshots."""
        ...

    async def delete_snapshot(self, snapshot: volume_rpc.SnapshotReference) -> None: ...

    async def roll_back(self, snapshot: volume_rpc.SnapshotReference) -> None:
        """Replace the volume's data with a snapshot's, and keep all snapshots. No pod may be using the volume."""
        ...

    async def trim_automatic(self, volume: str) -> list[volume_rpc.TrimmedSnapshot]:
        """Delete and return the automatic snapshots that are too many or that fill the volume."""
        ...

    def holds_snapshots(self, volume: str) -> bool:
        """Return whether the last ``trim_automatic`` kept snapshots in spite of a pod that fills the volume."""
        ...

    async def wait_until_low_on_space(self, volume: str, seconds: float) -> bool:
        """Return True as soon as ``trim_automatic`` and ``compact`` must run, or False after ``seconds``."""
        ...

    async def compact(self, volume: str) -> None:
        """Free the space of overwritten data if the volume is low on space. This may rewrite all of its files."""
        ...

    async def has_outdated_layout(self, volume: str) -> bool | None:
        """Return whether this node's copy needs `volume move --convert`, or None if that is unknown."""
        ...

    def frozen(self, volume: str, snapshot_id: str = "") -> AbstractAsyncContextManager[FrozenFiles]:
        """Provide the files of a snapshot or trash entry for reading, or else the volume's current ones."""
        ...


class VolumeHost(Protocol):
    """The agent's access to the host's volumes."""

    @property
    def root(self) -> str:
        """Return the parent directory of all volume directories, which is reported to the masters."""
        ...

    @property
    def trash(self) -> VolumeTrash: ...

    @property
    def disks(self) -> DiskHost: ...

    @property
    def replicas(self) -> ReplicaHost: ...

    def opened(self, export: NfsExport | None, changing: str = "") -> AbstractAsyncContextManager[VolumeHost]:
        """Provide the volumes and trash on an export, or with None those on the node's disk. Raises VolumeFailed.

        ``changing`` names a volume that no other node is working on, whose unfinished files are discarded.
        """
        ...

    async def check_export(self, export: NfsExport) -> bool:
        """Write to an export, and return whether root keeps its identity there. Raises VolumeFailed."""
        ...

    async def check_responsive(self, path: str) -> None:
        """Raise VolumeFailed unless the server of a mounted file system responds."""
        ...

    def problems(self) -> dict[str, str]:
        """Return why this node cannot use each failing NFS server. Call this periodically: it also probes them."""
        ...

    async def features(self) -> tuple[str, ...]:
        """Return the features of api/storage/layout.py that this host has."""
        ...

    async def directories(self) -> frozenset[str]:
        """Return the names of the existing volume directories."""
        ...

    async def ensure_directory(self, name: str, *, make: bool, layout: VolumeLayout = PLAIN_DIRECTORY) -> str:
        """Return the real path of a volume's files, creating the directory if ``make`` is set. Raises VolumeFailed."""
        ...

    async def find_read_only(self) -> frozenset[str]:
        """Return the thin volumes that a failed write has turned read-only. This is cheap."""
        ...

    async def remount(self, name: str) -> None:
        """Kill the containers of a read-only volume, and mount it again. Raises VolumeFailed until that is possible."""
        ...

    async def remove(self, origin: TrashOrigin) -> None:
        """Move the data of ``origin.volume`` to the trash, if it exists. Raises VolumeFailed."""
        ...

    async def undelete(self, name: str, entry_id: str, replaced: TrashOrigin) -> None:
        """Make a trash entry the volume's data. Raises VolumeFailed.

        Any previous data moves to the trash, or stays in a restore point after ``DiskHost.rebase``.
        """
        ...

    def stage(self, name: str, layout: VolumeLayout) -> AbstractAsyncContextManager[Staging]:
        """Create an empty directory for the volume's next data. Raises VolumeFailed."""
        ...

    def frozen(self, name: str) -> AbstractAsyncContextManager[FrozenFiles]:
        """Provide the volume's files for a backup. Raises VolumeFailed if the volume has no directory."""
        ...

    async def directory_bytes(self, name: str) -> int:
        """Return a volume's disk usage, or 0 if it does not exist. This walks every file."""
        ...

    async def free_space(self, names: Collection[str]) -> tuple[FreeSpace, dict[str, FreeSpace]]:
        """Return the space of the disk, and of those named volumes that are mounted. This is cheap."""
        ...

    async def check_local(self, path: str) -> None:
        """Raise VolumeFailed unless the directory of a ``local`` volume exists."""
        ...

    async def mount(self, pod_uid: str, volume: str, share: NfsShare) -> str:
        """Mount an NFS share for the pod and return the mount point. Idempotent. Raises VolumeFailed."""
        ...

    async def find_share(self, pod_uid: str, volume: str) -> str:
        """Return where ``mount`` has mounted a pod's share. Raises VolumeFailed if it is gone or does not respond."""
        ...

    async def host_path(self, pod_uid: str, volume: str, prefix: str, path: str, kind: str) -> str:
        """Bind-mount a hostPath volume of type ``kind`` and return the mount point. Raises VolumeFailed.

        No symlink can escape the directory ``prefix``, even one that is created concurrently.
        """
        ...

    async def apply_fs_group(self, pod_uid: str, volume: str, path: str, ownership: FsGroupOwnership) -> None:
        """Apply fsGroup ownership to the volume's files, once per pod. Raises VolumeFailed."""
        ...

    async def may_fill(self, path: str) -> bool:
        """Return whether a volume is an empty directory that this node created. Raises VolumeFailed."""
        ...

    async def fill(self, path: str, image_root: str, path_in_image: str) -> None:
        """Copy an image directory into a volume that passed ``may_fill``, if it is still empty. Raises VolumeFailed."""
        ...

    async def fill_sub_path(self, path: str, sub_path: str, image_root: str, path_in_image: str) -> None:
        """Copy an image directory to a missing directory of a volume that this node created. Raises VolumeFailed."""
        ...

    async def read_image_file(self, image_root: str, path: str) -> str:
        """Return the text of a regular file in a mounted image, or "" if there is none. Raises VolumeFailed."""
        ...

    async def mount_sub_path(self, pod_uid: str, place: str, root: str, path: str, *, make: bool = True) -> str:
        """Bind-mount ``path`` within the volume at ``root`` and return the mount point. Raises VolumeFailed.

        With ``make``, a missing path is created as a directory. ``place`` names the mount. No symlink can escape the
        volume, even one that is created concurrently.
        """
        ...

    async def mount_read_only_copy(self, pod_uid: str, place: str, source: str) -> str:
        """Bind-mount ``source`` recursively read-only and return the mount point. Raises VolumeFailed."""
        ...

    async def take_file(self, pod_uid: str, volume: str, name: str, limit_bytes: int) -> bytes:
        """Remove a file that a pod appends to in an emptyDir. The next call returns its contents."""
        ...

    async def pods_with_mounts(self) -> frozenset[str]:
        """Return the UIDs of the pods that have mounts."""
        ...

    async def unmount(self, pod_uid: str) -> None:
        """Unmount everything that was mounted for the pod. Idempotent. Raises VolumeFailed."""
        ...

    def read(
        self, name: str, on_notes: Callable[[ArchiveNotes], None], version: str = ""
    ) -> AbstractAsyncContextManager[AsyncIterator[bytes]]:
        """Archive the files of a volume, snapshot or trash entry. Raises VolumeFailed, possibly during iteration."""
        ...

    def write(self, name: str, layout: VolumeLayout) -> AbstractAsyncContextManager[ArchiveReceiver]:
        """Receive an archive that replaces the volume's files. Raises VolumeFailed."""
        ...
