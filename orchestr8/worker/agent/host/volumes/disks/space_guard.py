"""Keeps this node's thin volumes within their limits, and within the free space of the disk that they share.

    VOLUMES/.reserve   allocated while the node has a thin volume, and shared among them when the disk is critical

A capacity limits a writer without the worker's help, so the guard has to be quick only to raise one.

The guard also knows which volumes *rest*: those that are not mounted, and the thin ones that nothing has changed for a
minute. btrfs commits a transaction after 30 s, so the next change of such a volume must either begin a new one, or
reserve space for a buffered write. Two counters in /sys show both. Those of a resting volume without a pod are read
only once a minute, because a node may have hundreds.
"""

from __future__ import annotations

import contextlib
import functools
import math
import os
import re
import time
from collections.abc import Callable, Container, Mapping
from dataclasses import dataclass, field
from pathlib import Path
from typing import TypeVar

import trio

from orchestr8.limits import MIB
from orchestr8.logs import get_logger
from orchestr8.util.trees import BLOCK_BYTES, disk_bytes
from orchestr8.util.wakeup import Wakeup, next_tick
from orchestr8.worker.agent.host.volumes import kernel
from orchestr8.worker.agent.host.volumes.base import SpacePolicy, VolumeBounds, VolumeFailed, volume_failures
from orchestr8.worker.agent.host.volumes.directories import VolumeDirectories
from orchestr8.worker.agent.host.volumes.disks import allowance, btrfs, space, thin
from orchestr8.worker.agent.host.volumes.disks.allowance import HostSpace, ThinUsage
from orchestr8.worker.agent.host.volumes.disks.disk import VolumeDisk, is_disk
from orchestr8.worker.cgroups import kernel_text

RESERVE = ".reserve"
_BUSY_SECONDS, _IDLE_SECONDS, _REVIEW_SECONDS = 0.05, 0.25, 5.0
_TRIM_SECONDS, _RETRY_SECONDS = 30.0, 1.0
_ACTIVE_SECONDS, _GROWTH_HALF_LIFE_SECONDS = 600.0, 3600.0
_QUIET_SECONDS, _UNUSED_SECONDS = 60.0, 60.0
_BUSY_BYTES = 16 * MIB
_WORK_SHARE = 10  # measuring takes at most this fraction of the time
_WRITTEN = re.compile(rb"^nr_dirtied (\d+).*^pgpgout (\d+)", re.MULTILINE | re.DOTALL)

T = TypeVar("T")
Job = Callable[[], None]


@dataclass
class _Volume:
    """What the guard remembers of a mounted thin volume.

    ``growth_bytes`` is what it has taken recently. ``loan_bytes`` is the space of its snapshots, which does not count
    against its limit, as of ``loan_usage_bytes``. ``runway_bytes`` is its share of the reserve on a critical disk.
    ``untrimmed_bytes`` is the unused space that the last trim has left, and ``untrimmable_bytes`` what two have left.
    ``version`` is the content of the files ``counters``. ``is_current`` is false for staged and trashed data.
    """

    disk: VolumeDisk
    usage: ThinUsage
    first_capacity_bytes: int
    name: str = ""
    is_current: bool = False
    target: str = ""
    counters: tuple[str, ...] = ()
    version: str = ""
    changed_at: float = math.inf
    measured_at: float = 0
    rested_at: float = -math.inf
    growth_bytes: float = 0
    growth_in_shortage_bytes: int = 0
    active_at: float = -math.inf
    loan_bytes: int = 0
    loan_usage_bytes: int = 0
    runway_bytes: int = 0
    is_secure: bool = False
    untrimmed_bytes: int = 0
    untrimmable_bytes: int = 0
    not_before: dict[str, float] = field(default_factory=dict)  # by kind of job; infinite while one runs

    def record(self, usage: ThinUsage, now: float) -> None:
        added_bytes = usage.used_bytes - self.usage.used_bytes
        self.growth_bytes, self.usage = max(self.growth_bytes + added_bytes, 0), usage
        self.growth_in_shortage_bytes = max(self.growth_in_shortage_bytes + added_bytes, 0)
        if abs(added_bytes) >= MIB // 4:
            self.active_at = now

    def is_resting(self) -> bool:
        """Return whether ``usage`` is still exact, without entering the file system."""
        is_quiet = self.measured_at - self.changed_at >= _QUIET_SECONDS
        return is_quiet and bool(self.version) and _read_version(self.counters) == self.version


class SpaceGuard:
    def __init__(self, directories: VolumeDirectories) -> None:
        self.woken = Wakeup()
        self._is_running = False
        self._directories = directories
        self._volumes: dict[str, _Volume] = {}  # by the name of the image
        self._limiter = trio.CapacityLimiter(math.inf)  # a volume has at most one job of each kind
        self._activity = (0, 0)
        self._reviewed_at = time.monotonic()
        self._awake: frozenset[str] | None = None  # by volume, as of the last review
        self._has_woken = trio.Event()

    async def run(self, policy: Callable[[], SpacePolicy]) -> None:
        """Run until cancelled. A slow volume delays no other, because each change has its own thread."""
        self._is_running = True
        async with trio.open_nursery() as nursery:
            nursery.start_soon(self._in_thread, self._trim_unmounted)
            while True:
                started, in_force, was_awake = trio.current_time(), policy(), self._awake
                with volume_failures():
                    jobs = await self._in_thread(functools.partial(self._review, in_force))
                if (self._awake or frozenset()) - (was_awake or frozenset()):
                    self._has_woken.set()
                    self._has_woken = trio.Event()
                for job in jobs:
                    nursery.start_soon(self._in_thread, job)
                await trio.sleep(max(_BUSY_SECONDS, min(_WORK_SHARE * (trio.current_time() - started), _IDLE_SECONDS)))
                has_writers = bool(self._awake or in_force.bounds)
                seconds = _REVIEW_SECONDS if has_writers else _UNUSED_SECONDS
                with trio.move_on_at(next_tick(seconds) if has_writers or self._volumes else math.inf) as waiting:
                    if has_writers:
                        nursery.start_soon(self._cancel_when_busy, waiting)
                    await self.woken.wait()
                waiting.cancel()

    def is_resting(self, volume: str) -> bool:
        return self._awake is not None and volume not in self._awake

    async def wait_until_woken(self) -> None:
        await self._has_woken.wait()

    def is_about_to_review(self, disk: VolumeDisk) -> bool:
        """Until then its limit is unknown, and a volume that may still grow can look full."""
        return self._is_running and disk.is_thin and not space.has_terms(disk)

    async def _cancel_when_busy(self, waiting: trio.CancelScope) -> None:
        """Two system-wide counters stand for all volumes, so an idle node measures none of them."""
        while self._volumes and not waiting.cancel_called:
            changes = (abs(new - old) for new, old in zip(self._read_activity(), self._activity, strict=True))
            if sum(changes) > _BUSY_BYTES:
                waiting.cancel()
            await trio.sleep_until(next_tick(_IDLE_SECONDS))

    async def _in_thread(self, function: Callable[[], T]) -> T:
        return await trio.to_thread.run_sync(function, limiter=self._limiter, abandon_on_cancel=True)

    def _read_activity(self) -> tuple[int, int]:
        """Return the bytes that the node has written since it booted, and those that are free on its disk."""
        status, match = os.statvfs(self._directories.root), _WRITTEN.search(Path("/proc/vmstat").read_bytes())
        written_bytes = int(match[1]) * os.sysconf("SC_PAGESIZE") + int(match[2]) * 1024 if match else 0
        return written_bytes, status.f_bavail * status.f_frsize

    def _review(self, policy: SpacePolicy) -> list[Job]:
        now, self._activity = time.monotonic(), self._read_activity()
        measured, unused = self._measure_volumes(now, policy.bounds)
        host = self._measure_host(policy)
        measured += unused if host.spare_bytes <= 0 else ()
        self._keep_reserve(host)
        if host.spare_bytes > 0:
            for volume in self._volumes.values():
                volume.growth_in_shortage_bytes = 0
                volume.growth_bytes *= 0.5 ** ((now - self._reviewed_at) / _GROWTH_HALF_LIFE_SECONDS)
        self._reviewed_at, jobs = now, list[Job]()
        active = {name: now - each.active_at < _ACTIVE_SECONDS for name, each in self._volumes.items()}
        runways = allowance.share_reserve(host, active) if host.is_critical else {}
        responsible = max(self._volumes.values(), key=lambda each: each.growth_bytes, default=None)
        for name in sorted(measured, key=lambda name: not active[name]):
            volume = self._volumes[name]
            bounds = _bounds_of(volume, policy.bounds)
            growth_bytes = int(volume.growth_bytes if volume is responsible else volume.growth_in_shortage_bytes)
            room_bytes = host.room_for_copies if bounds.is_expendable else host.room_for(growth_bytes)
            wanted = _plan_critical(volume, runways[name]) if runways else _plan(volume, bounds, room_bytes)
            space.set_terms(volume.disk, bounds.limit_bytes, volume.runway_bytes or _runway_of(bounds))
            for kind, work in wanted.items():
                if volume.not_before.get(kind, 0) <= now:
                    volume.not_before[kind] = math.inf
                    jobs.append(functools.partial(_run_job, volume, kind, work))
        return jobs

    def _measure_volumes(self, now: float, with_pods: Container[str]) -> tuple[list[str], list[str]]:
        """Return the volumes whose usage is known, and the unused ones that were skipped.

        A volume whose capacity is changing keeps its last measurement.
        """
        known = {volume.target: (name, volume) for name, volume in self._volumes.items()}
        found, measured, unused, awake = {}, [], [], set()
        real_root = self._directories.root.resolve()
        for target in kernel.mounted_below(real_root):  # includes the directory itself if it has a disk of its own
            name, volume = known.get(target, ("", None))
            if volume is not None and volume.name not in with_pods and now - volume.rested_at < _UNUSED_SECONDS:
                found[name] = volume
                unused.append(name)
                continue
            if volume is not None and volume.is_resting():
                found[name], volume.rested_at = volume, now
                measured.append(name)
                continue
            mount_point = self._directories.root / Path(target).relative_to(real_root)
            generation = mount_point.parent
            with contextlib.suppress(OSError, VolumeFailed), contextlib.ExitStack() as stack:
                if mount_point.name != "mnt" or not is_disk(generation):
                    continue
                awake.add(generation.parent.name)
                disk = volume.disk if volume and volume.disk.backing.path.exists() else VolumeDisk(generation)
                if not disk.is_thin or not disk.is_writable:
                    continue
                name = disk.backing.path.name
                if name in self._volumes:
                    found[name] = self._volumes[name]
                    self._locate(found[name], disk, target)
                if (lock := thin.capacity_lock(generation)).acquire(blocking=False):
                    stack.callback(lock.release)
                    counters = btrfs.find_change_counters(mount_point)
                    version, usage = _read_version(counters), thin.measure(disk)  # in this order
                    if name not in found:
                        found[name] = _first_seen(disk, usage)
                        self._locate(found[name], disk, target)
                    volume = found[name]
                    volume.record(usage, now)
                    if (counters, version) != (volume.counters, volume.version):
                        volume.counters, volume.version, volume.changed_at = counters, version, now
                    volume.measured_at, volume.rested_at = now, -math.inf
                    measured.append(name)
        self._volumes, self._awake = found, frozenset(awake)
        space.forget_terms(except_of=[each.disk for each in found.values()])
        return measured, unused

    def _locate(self, volume: _Volume, disk: VolumeDisk, target: str) -> None:
        """A generation is renamed while it is mounted, and only then becomes the current one."""
        if target != volume.target:
            volume.target, volume.version = target, ""
        volume.disk, volume.name, volume.is_current = disk, disk.generation.parent.name, False
        with contextlib.suppress(VolumeFailed):
            volume.is_current = self._directories.generation(volume.name) == disk.generation

    def _measure_host(self, policy: SpacePolicy) -> HostSpace:
        status, reserve = os.statvfs(self._directories.root), self._directories.root / RESERVE
        total_bytes = status.f_blocks * status.f_frsize
        unwritten_bytes = sum(each.usage.unwritten_bytes for each in self._volumes.values())
        held_bytes = reserve.stat().st_size if reserve.exists() else 0
        available_bytes = status.f_bavail * status.f_frsize - unwritten_bytes
        return HostSpace(total_bytes, available_bytes, policy.kept_bytes(total_bytes), held_bytes)

    def _keep_reserve(self, host: HostSpace) -> None:
        reserve = self._directories.root / RESERVE
        if host.is_critical or not self._volumes:
            reserve.unlink(missing_ok=True)
        elif host.held_bytes < host.affordable_reserve_bytes:
            with contextlib.suppress(OSError), reserve.open("ab") as file:
                os.posix_fallocate(file.fileno(), 0, host.affordable_reserve_bytes)

    def _trim_unmounted(self) -> None:
        """Free the unused space of the images that an earlier release has allocated, and that no pod has mounted."""
        for generation in filter(is_disk, self._directories.generations()):
            with contextlib.suppress(OSError, VolumeFailed):
                disk = VolumeDisk(generation)
                status = disk.backing.path.stat()
                if disk.is_thin and status.st_blocks * BLOCK_BYTES >= status.st_size:
                    with self._directories.lock_of(generation), disk.mounted():
                        thin.trim(disk)


def _first_seen(disk: VolumeDisk, usage: ThinUsage) -> _Volume:
    """A full volume may have been stopped before the worker restarted, so all of its data counts as recent."""
    is_full = usage.free_bytes < allowance.RUNWAY_BYTES // 8
    size_bytes = disk.backing.path.stat().st_size + usage.shared_bytes
    return _Volume(disk, usage, size_bytes, growth_bytes=usage.used_bytes if is_full else 0)


def _read_version(counters: tuple[str, ...]) -> str:
    try:
        return "".join(map(kernel_text, counters))
    except OSError:  # it has been unmounted, or the kernel is older than Linux 5.11
        return ""


def _bounds_of(volume: _Volume, bounds: Mapping[str, VolumeBounds]) -> VolumeBounds:
    """Data that is being staged, or read from the trash, keeps the size that it was created with."""
    if volume.is_current and volume.name in bounds:
        return bounds[volume.name]
    return VolumeBounds(volume.first_capacity_bytes, volume.first_capacity_bytes)


def _runway_of(bounds: VolumeBounds) -> int:
    return allowance.COPY_RUNWAY_BYTES if bounds.is_expendable else allowance.RUNWAY_BYTES


def _plan(volume: _Volume, bounds: VolumeBounds, room_bytes: int) -> dict[str, Job]:
    usage, jobs = volume.usage, dict[str, Job]()
    volume.runway_bytes, volume.is_secure = 0, False
    if 2 * usage.used_bytes < bounds.limit_bytes:
        volume.loan_bytes = volume.loan_usage_bytes = 0
    elif abs(usage.used_bytes - volume.loan_usage_bytes) > bounds.limit_bytes // 32:
        jobs["loan"] = functools.partial(_measure_loan, volume, bounds)
    is_loan_unknown = "loan" in jobs and not volume.loan_usage_bytes
    limit_bytes = max(bounds.limit_bytes + volume.loan_bytes, usage.capacity_bytes if is_loan_unknown else 0)
    size_bytes = bounds.size_bytes + volume.loan_bytes
    # A limit that has been lowered below the data stops new writes, but leaves the room to delete files.
    limit_bytes = max(limit_bytes, min(usage.capacity_bytes, usage.used_bytes + _BUSY_BYTES))
    capacity_bytes = allowance.choose_capacity(usage, size_bytes, limit_bytes, room_bytes, _runway_of(bounds))
    if capacity_bytes != usage.capacity_bytes:
        jobs["capacity"] = functools.partial(thin.set_capacity, volume.disk, capacity_bytes)
    volume.untrimmed_bytes = min(volume.untrimmed_bytes, usage.unused_bytes)
    volume.untrimmable_bytes = min(volume.untrimmable_bytes, usage.unused_bytes)
    if usage.is_worth_trimming(volume.untrimmable_bytes):
        jobs["trim"] = functools.partial(_trim, volume)
    return jobs


def _plan_critical(volume: _Volume, runway_bytes: int) -> dict[str, Job]:
    """A runway is given once. Space that the pods free beyond it returns to the node's disk."""
    usage = volume.usage
    has_holes = usage.allocated_bytes + usage.shared_bytes + _BUSY_BYTES < usage.capacity_bytes
    given_bytes = 0 if has_holes else min(usage.free_bytes, allowance.RUNWAY_BYTES)  # before the worker restarted
    volume.runway_bytes = volume.runway_bytes or max(runway_bytes, given_bytes)
    if volume.is_secure and not has_holes and usage.free_bytes <= 2 * volume.runway_bytes:
        return {}
    return {"capacity": functools.partial(_secure, volume)}


def _run_job(volume: _Volume, kind: str, work: Job) -> None:
    started, pause_seconds = time.monotonic(), _RETRY_SECONDS
    try:
        with volume_failures():
            work()
        pause_seconds = _WORK_SHARE * (time.monotonic() - started) if kind == "loan" else 0
    except VolumeFailed as error:
        get_logger().debug("failed to adjust a volume", job=kind, path=str(volume.disk.generation), why=error.message)
    finally:
        volume.changed_at = time.monotonic()  # freeing the image's blocks needs no transaction
        volume.rested_at = -math.inf
        volume.not_before[kind] = time.monotonic() + (_TRIM_SECONDS if kind == "trim" else pause_seconds)


def _measure_loan(volume: _Volume, bounds: VolumeBounds) -> None:
    """The usage is from before the walk, so that a file which is written meanwhile is not taken for a snapshot."""
    used_bytes = volume.usage.used_bytes
    live_bytes = disk_bytes(volume.disk.files, files_max=None)
    volume.loan_bytes, volume.loan_usage_bytes = min(max(used_bytes - live_bytes, 0), bounds.limit_bytes), used_bytes


def _trim(volume: _Volume) -> None:
    with thin.blocks_lock(volume.disk.generation):
        if not volume.runway_bytes:  # the disk may have become critical since this was planned
            thin.trim(volume.disk)
    with thin.capacity_lock(volume.disk.generation):
        left_bytes = thin.measure(volume.disk).unused_bytes  # includes the files that were deleted during the trim
    volume.untrimmable_bytes, volume.untrimmed_bytes = min(volume.untrimmed_bytes, left_bytes), left_bytes


def _secure(volume: _Volume) -> None:
    if runway_bytes := volume.runway_bytes:
        thin.secure(volume.disk, runway_bytes)
        volume.is_secure = True
