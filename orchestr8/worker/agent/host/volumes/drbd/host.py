"""The ``ReplicaHost`` for this machine: runs this package's blocking calls in threads."""

from __future__ import annotations

import contextlib
import functools
import socket
import threading
from collections.abc import Callable
from pathlib import Path
from typing import TypeVar

import trio
from msgspec.structs import replace

from orchestr8.api.storage.layout import VolumeLayout
from orchestr8.api.storage.replication import COPIES_PER_NODE, FIRST_PORT, Replication
from orchestr8.api.storage.trash_entry import TrashOrigin
from orchestr8.worker.agent.host.volumes import kernel, users
from orchestr8.worker.agent.host.volumes.base import VolumeFailed, volume_failures
from orchestr8.worker.agent.host.volumes.directories import VolumeDirectories
from orchestr8.worker.agent.host.volumes.disks import snapshots, thin
from orchestr8.worker.agent.host.volumes.disks.backing import LogicalVolume
from orchestr8.worker.agent.host.volumes.disks.disk import REPLICA_RECORD, VolumeDisk, is_disk, is_replica
from orchestr8.worker.agent.host.volumes.drbd import record_file, status
from orchestr8.worker.agent.host.volumes.drbd.copy import DiskCopy, locked, retire
from orchestr8.worker.agent.host.volumes.drbd.handler import FenceHandler
from orchestr8.worker.agent.host.volumes.replicas import DeviceStatus, Link, LocalCopy, ObservedCopy

T = TypeVar("T")
_POLL_SECONDS = 0.25


class DrbdHost:
    def __init__(self, directories: VolumeDirectories, handler: FenceHandler) -> None:
        self._directories = directories
        self._handler = handler
        # Each volume has at most two calls in progress. A smaller pool could fill up with calls that are frozen.
        self._limiter = trio.CapacityLimiter(2 * COPIES_PER_NODE)
        self._slots_lock = threading.Lock()
        self._attached: set[int] = set()  # minors
        self._known: dict[str, DiskCopy] = {}  # by volume, as last read from the disk
        self._links: dict[int, Link | None] = {}  # by minor; a cache, because reading a link runs a program
        self._polled: dict[int, DeviceStatus] = {}

    async def names(self) -> frozenset[str]:
        return await self._in_thread(lambda: frozenset(each.parent.name for each in self._copies()))

    async def observe(self, name: str) -> ObservedCopy:
        return await self._in_thread(functools.partial(self._observe, name))

    async def wait_for_change(self) -> None:
        before = self._polled
        while self._polled == before:
            await trio.sleep(_POLL_SECONDS)
            devices = status.read_devices().items()
            self._polled = {minor: replace(each, out_of_sync_bytes=0, written_bytes=0) for minor, each in devices}

    async def create(self, name: str, record: Replication, layout: VolumeLayout, replaced: TrashOrigin) -> None:
        await self._in_thread(functools.partial(self._create, name, record, layout, replaced))

    async def adopt(self, name: str, record: Replication) -> None:
        await self._in_thread(functools.partial(self._adopt, name, record))

    async def retire(self, name: str) -> None:
        await self._in_thread(lambda: retire(self._directories.generation(name)))
        # Mounting brings the snapshots' markers out, which keep a deleted volume in the trash.
        await self._in_thread(lambda: self._directories.files(name))

    async def save(self, name: str, copy: LocalCopy) -> None:
        await self._change(name, lambda each: each.save(copy))

    async def reserve(self, name: str, size_bytes: int) -> None:
        # LVM reads every device, so it can block on a frozen one. It must not hold the lock that resuming needs.
        await self._in_thread(lambda: self._copy(name).reserve(size_bytes), may_abandon=True)

    async def attach(self, name: str) -> None:
        def attach(copy: DiskCopy) -> None:
            if not status.is_available():
                raise VolumeFailed("DRBD 8.4 is not available: see `orchestr8 doctor`")
            self._handler.install()
            copy.attach()
            self._attached.add(copy.device.minor)

        await self._change(name, attach)

    async def take_down(self, name: str) -> None:
        def take_down(copy: DiskCopy) -> None:
            self._attached.discard(copy.device.minor)
            copy.take_down()

        await self._change(name, take_down, even_if_unreadable=True)

    async def forget_generation(self, name: str) -> None:
        def forget(copy: DiskCopy) -> None:
            self._attached.discard(copy.device.minor)
            copy.attach(forget_generation=True)
            self._attached.add(copy.device.minor)

        await self._change(name, forget)

    async def invalidate_peer(self, name: str) -> None:
        await self._change(name, lambda copy: copy.device.invalidate_peer())

    async def compare(self, name: str, start_bytes: int, end_bytes: int) -> None:
        def compare(copy: DiskCopy) -> None:
            if (link := copy.device.link()) is None:
                raise VolumeFailed("the copies are not connected")
            copy.device.compare(link, start_bytes, end_bytes)

        await self._change(name, compare)

    async def connect(self, name: str, link: Link, *, discard_own_data: bool, use_checksums: bool) -> None:
        def connect(copy: DiskCopy) -> None:
            self._handler.revoke(copy.device)
            self._links.pop(copy.device.minor, None)
            copy.device.connect(link, discard_own_data=discard_own_data, use_checksums=use_checksums)
            self._links[copy.device.minor] = link

        await self._change(name, connect)

    async def disconnect(self, name: str) -> None:
        await self._change(name, lambda copy: copy.device.disconnect())

    async def skip_first_sync(self, name: str) -> None:
        await self._change(name, lambda copy: copy.device.skip_first_sync())

    async def promote(self, name: str, *, alone: bool) -> None:
        def promote(copy: DiskCopy) -> None:
            if alone:
                copy.device.disconnect()
            with self._handler.granting(copy.device) if alone else contextlib.nullcontext():
                copy.device.promote()

        await self._change(name, promote)

    async def resume(self, name: str) -> None:
        await self._change(name, lambda copy: copy.device.resume())

    async def mount(self, name: str, *, may_format: bool) -> None:
        def mount() -> None:
            with self._directories.lock(name):
                self._copy(name).mount(may_format=may_format)

        await self._in_thread(mount, may_abandon=True)

    async def demote(self, name: str) -> None:
        await self._in_thread(lambda: self._copy(name).demote(), may_abandon=True)

    async def pause_users(self, name: str, *, paused: bool) -> None:
        await self._in_thread(lambda: users.pause_containers(self._last_known(name).device.path, paused=paused))

    def _observe(self, name: str) -> ObservedCopy:
        try:
            if not self._directories.exists(name) or not is_replica(self._directories.generation(name)):
                self._known.pop(name, None)
                return ObservedCopy(has_data=self._directories.exists(name))
            self._known[name] = copy = self._copy(name)
            return self._observe_device(copy, copy.disk.is_mounted, copy.disk.backing.size_bytes())
        except (OSError, VolumeFailed):
            # A device must still be paused and taken down if the host's disk has become unreadable.
            if name not in self._known or self._known[name].device.status() is None:
                if self._has_corrupt_record(name) and not self._has_unclaimed_device():
                    return ObservedCopy(has_data=True)  # the data is no longer a copy, so a new one can replace it
                raise
        copy = self._known[name]
        return self._observe_device(copy, bool(kernel.mounts_of(copy.device.path)), copy.state.record.size_bytes)

    def _has_corrupt_record(self, name: str) -> bool:
        exists = self._directories.exists(name)
        return exists and record_file.is_corrupt(self._directories.generation(name) / REPLICA_RECORD)

    def _has_unclaimed_device(self) -> bool:
        minors = status.read_devices().keys() - self._claimed_minors()
        return any(FIRST_PORT <= minor < FIRST_PORT + COPIES_PER_NODE for minor in minors)

    def _replace_corrupt_record(self, name: str) -> None:
        """Retiring a copy needs a slot. The new record names no node, so the data is never taken for a copy."""
        if self._has_corrupt_record(name):
            with self._slots_lock:
                blank = LocalCopy(record=Replication(epoch=0, checked_revision=0), slot=self._free_slot())
                record_file.create(self._directories.generation(name) / REPLICA_RECORD, blank)

    def _observe_device(self, copy: DiskCopy, is_mounted: bool, size_bytes: int) -> ObservedCopy:
        minor, device = copy.device.minor, copy.device.status()
        if device is status.UNCONFIGURED and minor not in self._attached:
            device = None  # it has not lost its disk, but has never had one
        is_linked = device is not None and device.connection != "StandAlone"
        if is_linked and self._links.get(minor) is None:
            self._links[minor] = copy.device.link()
        link = self._links[minor] if is_linked else None
        return ObservedCopy(
            has_data=True,
            copy=copy.state,
            device=device,
            link=link,
            is_mounted=is_mounted,
            size_bytes=size_bytes,
            is_on_lvm=isinstance(copy.disk.backing, LogicalVolume),
        )

    def _create(self, name: str, record: Replication, layout: VolumeLayout, replaced: TrashOrigin) -> None:
        with self._directories.lock(name):
            self._replace_corrupt_record(name)
            staging = self._directories.new_files(name, layout, is_blank=True)
            try:
                with self._slots_lock:
                    state = LocalCopy(record=record, slot=self._free_slot())
                    DiskCopy.create(VolumeDisk(staging), state, has_data=False)
                    self._directories.publish(name, staging, replaced)
            finally:
                self._directories.discard(staging)  # a published directory has been renamed, so this does nothing

    def _adopt(self, name: str, record: Replication) -> None:
        generation = self._directories.generation(name)
        if not is_disk(generation):
            raise VolumeFailed(f"persistentvolume {name!r} is a plain directory, not a volume of the class disk")
        self._replace_corrupt_record(name)
        retire(generation)
        with self._directories.lock(name), locked(generation):
            disk = VolumeDisk(generation)
            disk.mount()
            snapshots.share_markers(disk)
            device = kernel.device_at(disk.mount_point)
            with thin.thickened(disk, record.size_bytes):
                users.unmount(device)
                users.kill_containers(device)  # only a container with a hostPath can still have the mount
                with self._slots_lock:
                    DiskCopy.create(disk, LocalCopy(record=record, slot=self._free_slot()), has_data=True)

    def _free_slot(self) -> int:
        taken = self._claimed_minors() | status.read_devices().keys()
        for slot in range(COPIES_PER_NODE):
            if FIRST_PORT + slot not in taken and _is_free_port(FIRST_PORT + slot):
                self._attached.discard(FIRST_PORT + slot)
                return slot
        raise VolumeFailed(f"all {COPIES_PER_NODE} ports for replicated volumes, from {FIRST_PORT} on, are in use")

    def _claimed_minors(self) -> set[int]:
        readable = (each for each in self._copies() if not record_file.is_corrupt(each / REPLICA_RECORD))
        return {DiskCopy(generation).device.minor for generation in readable}

    def _copies(self) -> list[Path]:
        return [generation for generation in self._directories.generations() if is_replica(generation)]

    def _copy(self, name: str) -> DiskCopy:
        return DiskCopy(self._directories.generation(name))

    def _last_known(self, name: str) -> DiskCopy:
        return self._known.get(name) or self._copy(name)

    async def _change(self, name: str, change: Callable[[DiskCopy], None], *, even_if_unreadable: bool = False) -> None:
        def run() -> None:
            with contextlib.ExitStack() as stack:
                try:
                    generation = self._directories.generation(name)
                    stack.enter_context(locked(generation))
                    copy = DiskCopy(generation)
                except (OSError, VolumeFailed):
                    if not even_if_unreadable:
                        raise
                    copy = self._last_known(name)
                change(copy)

        await self._in_thread(run)

    async def _in_thread(self, function: Callable[[], T], *, may_abandon: bool = False) -> T:
        with volume_failures():
            return await trio.to_thread.run_sync(function, limiter=self._limiter, abandon_on_cancel=may_abandon)


def _is_free_port(port: int) -> bool:
    with socket.socket() as probe:
        try:
            probe.bind(("", port))
        except OSError:
            return False
    return True
