"""In-memory volumes for the simulation and the agent tests. They outlive the agent, as a disk does."""

from __future__ import annotations

from collections.abc import AsyncIterator, Callable, Collection
from contextlib import asynccontextmanager
from typing import Any, NoReturn

import trio

from orchestr8.api.storage.file_notes import ArchiveNotes
from orchestr8.api.storage.layout import TRASH_FEATURE, VolumeLayout
from orchestr8.api.storage.nas import NfsExport
from orchestr8.api.storage.trash_entry import TrashOrigin
from orchestr8.rpc.methods.volumes import SnapshotInfo, SnapshotReference, WriteResult
from orchestr8.worker.agent.host.volumes.base import (
    PLAIN_DIRECTORY,
    FreeSpace,
    FrozenFiles,
    FsGroupOwnership,
    NfsShare,
    VolumeFailed,
)
from tests.fakes.trash import FakeTrash


class NoDisks:
    """The ``DiskHost`` of a host that does not declare the feature DiskVolumes."""

    async def _refuse(self, *arguments: Any) -> NoReturn:
        raise VolumeFailed("this node has no volumes of the class disk")

    grow = clone = rebase = create_snapshot = create_together = _refuse

    async def delete_snapshot(self, snapshot: SnapshotReference) -> None:
        await self._refuse(snapshot)

    roll_back = delete_snapshot

    async def guard_space(self, policy: Callable[[], Any]) -> None:
        await trio.sleep_forever()

    def review_space(self) -> None:
        pass

    def is_resting(self, volume: str) -> bool:
        return False

    async def wait_until_woken(self) -> None:
        await trio.sleep_forever()

    async def list_snapshots(self, volume: str) -> list[SnapshotInfo]:
        await trio.lowlevel.checkpoint()
        return []

    async def trim_automatic(self, volume: str) -> list[Any]:
        return await self.list_snapshots(volume)

    async def read_version(self, volume: str) -> str:
        await trio.lowlevel.checkpoint()
        return ""

    async def free_seeds(self) -> bool:
        return False

    def holds_snapshots(self, volume: str) -> bool:
        return False

    async def wait_until_low_on_space(self, volume: str, seconds: float) -> bool:
        await trio.sleep(seconds)
        return False

    async def compact(self, volume: str) -> None:
        await trio.lowlevel.checkpoint()

    has_outdated_layout = take_periodic = compact
    list_trashed_snapshots = list_snapshots

    def frozen(self, volume: str, snapshot_id: str = "") -> NoReturn:
        raise VolumeFailed("this node has no volumes of the class disk")


class _NoReplicas:
    """The ``ReplicaHost`` of a host that does not declare the feature ReplicatedVolumes."""

    async def names(self) -> frozenset[str]:
        await trio.lowlevel.checkpoint()
        return frozenset()

    def __getattr__(self, name: str) -> Any:
        raise AttributeError(f"{name}: this node has no replicated volumes")


class FakeVolumes:
    """A fake ``VolumeHost``.

    ``data`` maps a volume's name to its bytes, ``mounted`` maps (pod UID, mount name) to the source, and ``owned`` maps
    (pod UID, volume) to the group ID.
    """

    root = "/fake/volumes"

    def __init__(self) -> None:
        self.data: dict[str, bytes] = {}
        self.sampled: dict[str, bytes] = {}  # the paths that each proxy pod has reported
        self.logged: dict[str, bytes] = {}  # the requests that each proxy pod has logged
        self.appended: dict[str, bytes] = {}  # by pod UID, for ``take_file``
        self.mounted: dict[tuple[str, str], str] = {}
        self.owned: dict[tuple[str, str], int] = {}
        self.filled: dict[str, str] = {}  # path of a volume -> source path in the image
        self.staged: dict[str, bytes] = {}  # by the path of a staging directory
        self.trash = FakeTrash()
        self.disks = NoDisks()
        self.replicas = _NoReplicas()

    @asynccontextmanager
    async def opened(self, export: NfsExport | None, changing: str = "") -> AsyncIterator[FakeVolumes]:
        if export is not None:
            await self.check_export(export)
        yield self

    async def check_export(self, export: NfsExport) -> bool:
        raise VolumeFailed("this host cannot reach any export")

    async def check_responsive(self, path: str) -> None:
        await trio.lowlevel.checkpoint()

    def problems(self) -> dict[str, str]:
        return {}

    async def find_read_only(self) -> frozenset[str]:
        return frozenset()

    async def remount(self, name: str) -> None:
        raise VolumeFailed("this node has no volumes of the class disk")

    async def features(self) -> tuple[str, ...]:
        await trio.lowlevel.checkpoint()
        return (TRASH_FEATURE,)

    async def free_space(self, names: Collection[str]) -> tuple[FreeSpace, dict[str, FreeSpace]]:
        raise VolumeFailed("this host has no disk volumes")

    async def directories(self) -> frozenset[str]:
        await trio.lowlevel.checkpoint()
        return frozenset(self.data)

    async def ensure_directory(self, name: str, *, make: bool, layout: VolumeLayout = PLAIN_DIRECTORY) -> str:
        await trio.lowlevel.checkpoint()
        if name not in self.data:
            if not make:
                raise VolumeFailed(f"the directory of persistentvolume {name!r} is missing from this node's disk")
            self.data[name] = b""
        return f"{self.root}/{name}"

    async def remove(self, origin: TrashOrigin) -> None:
        await trio.lowlevel.checkpoint()
        if origin.volume in self.data:
            self.move_to_trash(origin.volume, origin)

    async def undelete(self, name: str, entry_id: str, replaced: TrashOrigin) -> None:
        await trio.lowlevel.checkpoint()
        self.replace(name, self.trash.take(entry_id), replaced)

    def move_to_trash(self, name: str, origin: TrashOrigin) -> None:
        self.trash.add(self.data.pop(name), origin)

    def replace(self, name: str, data: bytes, replaced: TrashOrigin) -> None:
        if name in self.data:
            self.move_to_trash(name, replaced)
        self.data[name] = data

    async def directory_bytes(self, name: str) -> int:
        await trio.lowlevel.checkpoint()
        return len(self.data.get(name, b""))

    async def check_local(self, path: str) -> None:
        await trio.lowlevel.checkpoint()

    async def mount(self, pod_uid: str, volume: str, share: NfsShare) -> str:
        await trio.lowlevel.checkpoint()
        self.mounted[(pod_uid, volume)] = f"{share.server}:{share.path}"
        return f"/fake/mounts/{pod_uid}/{volume}"

    async def find_share(self, pod_uid: str, volume: str) -> str:
        raise VolumeFailed("this host has no NFS classes")

    async def host_path(self, pod_uid: str, volume: str, prefix: str, path: str, kind: str) -> str:
        await trio.lowlevel.checkpoint()
        self.mounted[(pod_uid, volume)] = path
        return f"/fake/mounts/{pod_uid}/{volume}"

    async def apply_fs_group(self, pod_uid: str, volume: str, path: str, ownership: FsGroupOwnership) -> None:
        await trio.lowlevel.checkpoint()
        self.owned[(pod_uid, volume)] = ownership.gid

    async def read_image_file(self, image_root: str, path: str) -> str:
        await trio.lowlevel.checkpoint()
        return ""

    async def may_fill(self, path: str) -> bool:
        await trio.lowlevel.checkpoint()
        return path not in self.filled

    async def fill(self, path: str, image_root: str, path_in_image: str) -> None:
        await trio.lowlevel.checkpoint()
        self.filled[path] = path_in_image

    async def fill_sub_path(self, path: str, sub_path: str, image_root: str, path_in_image: str) -> None:
        await trio.lowlevel.checkpoint()
        self.filled.setdefault(f"{path}/{sub_path}", path_in_image)

    async def mount_sub_path(self, pod_uid: str, place: str, root: str, path: str, *, make: bool = True) -> str:
        await trio.lowlevel.checkpoint()
        self.mounted[(pod_uid, place)] = f"{root}/{path}"
        return f"/fake/mounts/{pod_uid}/{place}"

    async def mount_read_only_copy(self, pod_uid: str, place: str, source: str) -> str:
        await trio.lowlevel.checkpoint()
        self.mounted[(pod_uid, place)] = source
        return f"/fake/mounts/{pod_uid}/{place}"

    async def take_file(self, pod_uid: str, volume: str, name: str, limit_bytes: int) -> bytes:
        await trio.lowlevel.checkpoint()
        return {"pages": self.sampled, "requests": self.logged, "traffic": self.appended}[name].pop(pod_uid, b"")[
            :limit_bytes
        ]

    async def pods_with_mounts(self) -> frozenset[str]:
        await trio.lowlevel.checkpoint()
        return frozenset(uid for uid, _ in self.mounted)

    async def unmount(self, pod_uid: str) -> None:
        await trio.lowlevel.checkpoint()
        self.mounted = {key: value for key, value in self.mounted.items() if key[0] != pod_uid}

    @asynccontextmanager
    async def stage(self, name: str, layout: VolumeLayout) -> AsyncIterator[_Staging]:
        await trio.lowlevel.checkpoint()
        yield _Staging(self, name)

    @asynccontextmanager
    async def frozen(self, name: str) -> AsyncIterator[FrozenFiles]:
        yield FrozenFiles(path=await self.ensure_directory(name, make=False))

    @asynccontextmanager
    async def read(
        self, name: str, on_notes: Callable[[ArchiveNotes], None], version: str = ""
    ) -> AsyncIterator[AsyncIterator[bytes]]:
        await trio.lowlevel.checkpoint()
        data = self.earlier_data(name, version) if version else self.data.get(name)
        if data is None:
            raise VolumeFailed(f"persistentvolume {name!r} has no directory on this node")
        on_notes(ArchiveNotes())
        yield _pieces(data)

    def earlier_data(self, name: str, version: str) -> bytes | None:
        return self.trash.kept[version][1] if version in self.trash.kept else None

    @asynccontextmanager
    async def write(self, name: str, layout: VolumeLayout) -> AsyncIterator[_Writing]:
        await trio.lowlevel.checkpoint()
        yield _Writing(self, name)


class _Staging:
    def __init__(self, volumes: FakeVolumes, name: str) -> None:
        self.path = f"{volumes.root}/{name}.incoming"
        self._volumes = volumes
        self._name = name

    async def publish(self, replaced: TrashOrigin) -> None:
        await trio.lowlevel.checkpoint()
        self._volumes.replace(self._name, self._volumes.staged.pop(self.path, b""), replaced)


class _Writing:
    def __init__(self, volumes: FakeVolumes, name: str) -> None:
        self._volumes = volumes
        self._name = name
        self._pieces = b""

    async def send(self, piece: bytes) -> None:
        await trio.lowlevel.checkpoint()
        self._pieces += piece

    async def finish(self, replaced: TrashOrigin) -> WriteResult:
        await trio.lowlevel.checkpoint()
        if not self._pieces.endswith(b"."):
            raise VolumeFailed("cannot restore the archive: the trailer is missing")
        self._volumes.replace(self._name, self._pieces[:-1], replaced)
        return WriteResult(bytes=len(self._pieces) - 1)


async def _pieces(data: bytes) -> AsyncIterator[bytes]:
    for start in range(0, len(data), 16):
        await trio.lowlevel.checkpoint()
        yield data[start : start + 16]
    yield b"."
