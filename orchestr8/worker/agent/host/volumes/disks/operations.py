"""The ``DiskHost`` for this machine: runs growth, snapshots and clones in threads, under each volume's lock."""

from __future__ import annotations

import functools
import math
import weakref
from collections import defaultdict
from collections.abc import AsyncIterator, Awaitable, Callable
from contextlib import ExitStack, asynccontextmanager, suppress
from pathlib import Path
from typing import Any, TypeVar

import trio

from orchestr8.api.storage.file_notes import FileNotes
from orchestr8.api.storage.layout import BTRFS
from orchestr8.api.storage.trash_entry import TRASH_PREFIX
from orchestr8.rpc.methods import volumes as volume_rpc
from orchestr8.worker.agent.host.volumes.base import FrozenFiles, SpacePolicy, VolumeFailed, volume_failures
from orchestr8.worker.agent.host.volumes.directories import VolumeDirectories
from orchestr8.worker.agent.host.volumes.disks import kept_seeds, rebase, snapshots, thin
from orchestr8.worker.agent.host.volumes.disks.copies import VolumeCopier, copy_files
from orchestr8.worker.agent.host.volumes.disks.disk import VolumeDisk, is_disk, is_replica, unmount_below
from orchestr8.worker.agent.host.volumes.disks.space_guard import SpaceGuard
from orchestr8.worker.agent.host.volumes.disks.space_monitor import CHECK_SECONDS_MAX, SpaceMonitor
from orchestr8.worker.agent.host.volumes.disks.together import PreparedSnapshot, take_together
from orchestr8.worker.agent.host.volumes.disks.trimming import SnapshotTrimmer
from orchestr8.worker.agent.host.volumes.drbd.copy import DiskCopy

T = TypeVar("T")
_THREADS = 4
_LOCK_SECONDS = 5.0


class LinuxDisks:
    def __init__(self, directories: VolumeDirectories) -> None:
        self._directories = directories
        self._limiter = trio.CapacityLimiter(_THREADS)
        # Each volume has at most one such call. It can be long or frozen, and must not delay the other volumes.
        self._upkeep_limiter = trio.CapacityLimiter(math.inf)
        self._space = SpaceMonitor()
        self._guard = SpaceGuard(directories)
        self._copier = VolumeCopier(directories, self._in_thread, self.review_space)
        self._trimmers: dict[str, SnapshotTrimmer] = defaultdict(SnapshotTrimmer)
        # A repeated request waits for the first, and then finds the volume. Other volumes must not wait, because a pod
        # can stall the copy of its files.
        self._clone_locks: weakref.WeakValueDictionary[str, trio.Lock] = weakref.WeakValueDictionary()

    async def guard_space(self, policy: Callable[[], SpacePolicy]) -> None:
        await self._guard.run(policy)

    def review_space(self) -> None:
        self._guard.woken.set()

    def is_resting(self, volume: str) -> bool:
        return self._guard.is_resting(volume) and not self.holds_snapshots(volume)  # a hold ends with time

    async def wait_until_woken(self) -> None:
        await self._guard.wait_until_woken()

    async def grow(self, request: volume_rpc.GrowRequest) -> None:
        await self._in_thread(self._grow, request)

    async def create_snapshot(self, request: volume_rpc.SnapshotRequest) -> volume_rpc.SnapshotInfo:
        return await self._in_thread(self._create_snapshot, request)

    async def create_together(
        self, group: volume_rpc.SnapshotGroup, keep_step: Callable[[], Awaitable[None]]
    ) -> list[str]:
        return await self._in_long_thread(self._create_together, group, keep_step)  # it waits for other nodes

    async def list_snapshots(self, volume: str) -> list[volume_rpc.SnapshotInfo]:
        return await self._in_thread(self._list_snapshots, volume)

    async def list_trashed_snapshots(self, entry_id: str) -> list[volume_rpc.SnapshotInfo]:
        return await self._in_thread(lambda: snapshots.list_snapshots(self._directories.trash.generation(entry_id)))

    async def read_version(self, volume: str) -> str:
        return await self._in_upkeep_thread(self._read_version, volume)

    async def take_periodic(self, volume: str) -> None:
        await self._in_upkeep_thread(self._take_periodic, volume)

    async def delete_snapshot(self, snapshot: volume_rpc.SnapshotReference) -> None:
        await self._in_thread(self._delete_snapshot, snapshot)

    async def roll_back(self, snapshot: volume_rpc.SnapshotReference) -> None:
        await self._in_thread(self._roll_back, snapshot)

    async def trim_automatic(self, volume: str) -> list[volume_rpc.TrimmedSnapshot]:
        return await self._in_upkeep_thread(self._trim_automatic, volume)

    def holds_snapshots(self, volume: str) -> bool:
        return (trimmer := self._trimmers.get(volume)) is not None and trimmer.is_holding

    async def wait_until_low_on_space(self, volume: str, seconds: float) -> bool:
        # A cancel scope would leave a thread behind each time while the device is frozen.
        deadline = trio.current_time() + seconds
        while (pause_seconds := await self._in_upkeep_thread(self._check_space, volume)) is not None:
            await trio.sleep_until(min(trio.current_time() + pause_seconds, deadline))
            if trio.current_time() >= deadline:
                return False
        return True

    async def compact(self, volume: str) -> None:
        await self._in_upkeep_thread(self._compact, volume)

    async def has_outdated_layout(self, volume: str) -> bool | None:
        return await self._in_upkeep_thread(self._has_outdated_layout, volume)

    async def clone(self, request: volume_rpc.CloneRequest) -> FileNotes:
        async with self._clone_locks.setdefault(request.name, trio.Lock()):
            if await self._in_thread(self._directories.exists, request.name):
                return FileNotes()
            async with self.frozen(request.source, request.snapshot) as source:
                return await self._copier.copy(request, source)

    async def rebase(self, request: volume_rpc.RebaseRequest) -> None:
        async with self.frozen(request.volume, request.entry) as source, self.frozen(request.volume) as present:
            disk, files = await self._in_thread(self._mounted, request.volume), Path(source.path)
            attempt = await self._in_thread(rebase.Rebase, disk, files, trio.from_thread.check_cancelled)
            try:
                await self._in_long_thread(attempt.begin)
                if left_out := await copy_files(files, attempt.files, "--attributes-only"):
                    raise VolumeFailed(f"the volume cannot take {left_out.describe()}")
                await self._in_long_thread(attempt.fill, Path(present.path))
                await self._in_thread(attempt.keep, request.entry)
            finally:
                with trio.CancelScope(shield=True):  # one that is kept has been renamed, so this does nothing
                    await self._in_thread(attempt.discard)

    async def free_seeds(self) -> bool:
        with volume_failures():  # not behind the limiter, which long operations hold
            return await trio.to_thread.run_sync(lambda: kept_seeds.forget_largest(self._directories.generations()))

    @asynccontextmanager
    async def frozen(self, volume: str, snapshot_id: str = "") -> AsyncIterator[FrozenFiles]:
        """Yield the files of a snapshot or trash entry, or else the volume's: on btrfs, those of this instant."""
        files, release = await self._in_thread(self._freeze, volume, snapshot_id)
        try:
            yield files
        finally:
            with trio.CancelScope(shield=True):
                await self._in_thread(release)

    def _freeze(self, volume: str, snapshot_id: str) -> tuple[FrozenFiles, Callable[[], None]]:
        with self._directories.lock(volume):
            generation: Path | None
            if snapshot_id.startswith(TRASH_PREFIX):
                generation, snapshot_id = self._directories.trash.generation(snapshot_id), ""
                if not is_disk(generation):
                    return FrozenFiles(path=str(generation)), lambda: None
                if (disk := VolumeDisk(generation)).fs_type != BTRFS:
                    disk.mount()
                    return FrozenFiles(path=str(disk.files)), functools.partial(unmount_below, generation)
            elif snapshot_id:
                generation = self._generation_with(volume_rpc.SnapshotReference(volume=volume, id=snapshot_id))
                if generation is None:
                    raise VolumeFailed(f"snapshot {snapshot_id!r} of persistentvolume {volume!r} is not on this node")
            elif self._directories.is_hosted(volume):
                directory = self._directories.hosted.open(volume)
                return FrozenFiles(path=str(directory.path)), directory.__exit__
            else:
                files, generation = self._directories.files(volume), self._directories.generation(volume)
                if not is_disk(generation) or VolumeDisk(generation).fs_type != BTRFS:
                    return FrozenFiles(path=files), lambda: None
            disk = VolumeDisk(generation)
            if generation.parent.parent == self._directories.root:
                self._directories.files(generation.parent.name)  # mounts it, and removes leftovers before ours exists
            disk.mount()
            frozen = snapshots.freeze(disk, snapshot_id)

        def release() -> None:
            with self._directories.lock(volume):
                snapshots.thaw(frozen)
                if generation.parent.parent != self._directories.root:  # it is in the trash
                    unmount_below(generation)

        return FrozenFiles(path=str(frozen), is_snapshot=True), release

    def _grow(self, request: volume_rpc.GrowRequest) -> None:
        with self._directories.lock(request.name):
            disk = self._mounted(request.name)
            if disk.is_thin:
                thin.grow(disk, request.layout.reserved_bytes)
            else:
                (DiskCopy(disk.generation) if is_replica(disk.generation) else disk).grow(request.layout)

    def _create_snapshot(self, request: volume_rpc.SnapshotRequest) -> volume_rpc.SnapshotInfo:
        with self._directories.lock(request.volume):
            return snapshots.create_snapshot(self._mounted_for_snapshot(request.volume), request)

    def _create_together(self, group: volume_rpc.SnapshotGroup, keep_step: Callable[[], Awaitable[None]]) -> list[str]:
        existing, prepared = [], []
        with ExitStack() as locks:
            for request in sorted(group.snapshots, key=lambda each: each.volume):  # so that groups cannot deadlock
                trio.from_thread.check_cancelled()
                if not (lock := self._directories.lock(request.volume)).acquire(timeout=_LOCK_SECONDS):
                    continue
                locks.callback(lock.release)
                with suppress(OSError, VolumeFailed):
                    disk = self._mounted_for_snapshot(request.volume)
                    if snapshots.prepare_snapshot(disk, request) is None:
                        prepared.append(PreparedSnapshot(disk, request))
                    else:
                        existing.append(request.volume)
            return existing + take_together(prepared, self._directories.root, keep_step)

    def _mounted_for_snapshot(self, volume: str) -> VolumeDisk:
        disk = self._mounted(volume)
        if disk.fs_type != BTRFS:
            raise VolumeFailed(f"persistentvolume {volume!r} uses {disk.fs_type}, which has no snapshots")
        return disk

    def _list_snapshots(self, volume: str) -> list[volume_rpc.SnapshotInfo]:
        if volume:
            with self._directories.lock(volume):
                self._check_snapshots_are_known(volume)
                return snapshots.list_snapshots(self._directories.generation(volume))
        found = [
            snapshot
            for generation in self._directories.generations()
            for snapshot in snapshots.list_snapshots(generation, with_periodic=False)
            if not snapshot.automatic or generation.parent.parent == self._directories.root
        ]
        return sorted(found, key=lambda snapshot: snapshot.order)

    def _delete_snapshot(self, snapshot: volume_rpc.SnapshotReference) -> None:
        with self._directories.lock(snapshot.volume):
            if (generation := self._generation_with(snapshot)) is not None:
                disk = VolumeDisk(generation)
                with disk.mounted():
                    snapshots.delete_snapshot(disk, snapshot.id)
            else:
                self._check_snapshots_are_known(snapshot.volume)

    def _check_snapshots_are_known(self, volume: str) -> None:
        """Raise VolumeFailed for a copy that is not mounted, because only the primary knows the snapshots."""
        if self._directories.exists(volume) and is_replica(self._directories.generation(volume)):
            self._directories.files(volume)

    def _roll_back(self, snapshot: volume_rpc.SnapshotReference) -> None:
        with self._directories.lock(snapshot.volume):
            disk = self._mounted(snapshot.volume)
            if not snapshots.has_snapshot(disk.generation, snapshot.id):
                raise VolumeFailed(
                    f"the current data of persistentvolume {snapshot.volume!r} has no snapshot {snapshot.id!r}"
                )
            snapshots.roll_back(disk, snapshot.id)

    def _trim_automatic(self, volume: str) -> list[volume_rpc.TrimmedSnapshot]:
        with self._directories.lock(volume):
            if (disk := self._existing_disk(volume)) is not None:
                kept_seeds.expire(disk)
            if (disk := self._mounted_btrfs(volume)) is not None:
                rebase.expire(disk, self._directories.trash.has)
                return [] if self._guard.is_about_to_review(disk) else self._trimmers[volume].trim(disk)
            self._trimmers.pop(volume, None)
            return []

    def _read_version(self, volume: str) -> str:
        """The sync blocks while the device is frozen. Later calls then give up, so that threads do not pile up."""
        if not (lock := self._directories.lock(volume)).acquire(timeout=_LOCK_SECONDS):
            raise VolumeFailed(f"persistentvolume {volume!r} is busy")
        try:
            disk = self._existing_disk(volume)
            return snapshots.read_version(self._mounted(volume)) if disk and disk.fs_type == BTRFS else ""
        finally:
            lock.release()

    def _take_periodic(self, volume: str) -> None:
        with self._directories.lock(volume):
            if (disk := self._mounted_btrfs(volume)) is not None:
                snapshots.take_periodic(disk, volume, functools.partial(self._trimmers[volume].has_room, disk))

    def _has_outdated_layout(self, volume: str) -> bool | None:
        with self._directories.lock(volume):
            disk = self._existing_disk(volume)
            return disk.has_outdated_layout() if disk is not None else None

    def _check_space(self, volume: str) -> float | None:
        disk = self._mounted_btrfs(volume)
        return self._space.seconds_until_check(volume, disk) if disk is not None else CHECK_SECONDS_MAX

    def _compact(self, volume: str) -> None:
        """Run without the volume's lock, because this can take hours, and is safe beside every other operation."""
        if (disk := self._mounted_btrfs(volume)) is not None:
            self._space.compact_if_due(volume, disk, keeps_snapshots=self.holds_snapshots(volume))

    def _mounted_btrfs(self, volume: str) -> VolumeDisk | None:
        disk = self._existing_disk(volume)
        return disk if disk is not None and disk.fs_type == BTRFS and disk.is_mounted and disk.is_writable else None

    def _existing_disk(self, volume: str) -> VolumeDisk | None:
        if self._directories.exists(volume) and is_disk(generation := self._directories.generation(volume)):
            return VolumeDisk(generation)
        return None

    def _mounted(self, volume: str) -> VolumeDisk:
        self._directories.files(volume)  # mounts it
        generation = self._directories.generation(volume)
        if not is_disk(generation):
            raise VolumeFailed(f"persistentvolume {volume!r} is a plain directory, not a volume of the class disk")
        return VolumeDisk(generation)

    def _generation_with(self, wanted: volume_rpc.SnapshotReference) -> Path | None:
        """Find a snapshot's generation, which may be in the trash or may have returned under another volume's name."""
        for generation in self._directories.generations():
            if snapshots.has_snapshot(generation, wanted.id) and (
                generation.parent.name == wanted.volume
                or any(
                    (each.volume, each.id) == (wanted.volume, wanted.id)
                    for each in snapshots.list_snapshots(generation)
                )
            ):
                return generation
        return None

    async def _in_thread(self, function: Callable[..., T], *arguments: Any) -> T:
        with volume_failures():
            return await trio.to_thread.run_sync(function, *arguments, limiter=self._limiter)

    async def _in_long_thread(self, function: Callable[..., T], *arguments: Any) -> T:
        """Take none of the few slots."""
        with volume_failures():
            return await trio.to_thread.run_sync(function, *arguments, limiter=self._upkeep_limiter)

    async def _in_upkeep_thread(self, function: Callable[[str], T], volume: str) -> T:
        with volume_failures():
            return await trio.to_thread.run_sync(function, volume, limiter=self._upkeep_limiter, abandon_on_cancel=True)
