"""This node's part in the continuous backup of a group of volumes. backup/restic/group_messages.py has the steps."""

from __future__ import annotations

import contextlib
import datetime as dt
from collections.abc import AsyncIterator, Awaitable, Callable, Sequence
from contextlib import AbstractAsyncContextManager, AsyncExitStack
from pathlib import Path
from typing import TypeVar

import trio

from orchestr8.api.storage.backup_status import BackupCost
from orchestr8.backup.restic.consistency import DirectoryPasses, fingerprint
from orchestr8.backup.restic.group_messages import GroupMember, GroupOrder, GroupReport, MemberResult, VersionQuery
from orchestr8.backup.restic.messages import Repository
from orchestr8.backup.restic.runner import Restic
from orchestr8.backup.restic.saving import PendingBackup
from orchestr8.errors import Orchestr8Error
from orchestr8.util.processor_time import ProcessorMeter, measuring
from orchestr8.worker.agent.host.volumes import freezer
from orchestr8.worker.agent.host.volumes.base import VolumeFailed, VolumeHost, volume_failures

T = TypeVar("T")
OpenRestic = Callable[[Repository], AbstractAsyncContextManager[Restic]]
KeepStep = Callable[[GroupReport], Awaitable[GroupOrder]]

_AT_ONCE = 4
_CHECK_SECONDS = 10.0  # a volume that takes longer counts as changed, so that it cannot hold up the others
_UNMETERED_SECONDS = 0.1  # for each backup: starting programs, and the kernel's work on a snapshot


async def read_versions(volumes: VolumeHost, query: VersionQuery) -> dict[str, str]:
    versions = {}

    async def read(name: str) -> None:
        with trio.move_on_after(_CHECK_SECONDS), contextlib.suppress(VolumeFailed, OSError):
            if not (version := await volumes.disks.read_version(name)):
                async with volumes.frozen(name) as files:
                    version = str(await fingerprint(files.path))
            versions[name] = version

    await _for_each(query.volumes, read)
    return versions


async def back_up_group(
    volumes: VolumeHost, requested: Sequence[GroupMember], open_restic: OpenRestic, keep_step: KeepStep
) -> GroupReport:
    """Return the report of the last step. Raises VolumeFailed or ResticFailed."""
    with volume_failures():
        async with AsyncExitStack() as stack:
            # The order keeps two groups from each waiting for a repository that the other has.
            members = [_Member(volumes, each, stack) for each in sorted(requested, key=lambda each: each.name)]
            for member in members:
                await member.open(open_restic)
            order = await keep_step(GroupReport())
            while True:
                async with AsyncExitStack() as snapshots:
                    async with _paused(members, order.pause_seconds, Path(volumes.root)):
                        await _run(members, _Member.begin, order.pause_seconds == 0)
                        at = (await keep_step(GroupReport())).at
                        await _run(members, _Member.take_snapshot, snapshots)
                        await _run(members, _Member.read_directory, at)
                        await keep_step(GroupReport())
                        await _run(members, _Member.end)
                    if not (order := await keep_step(_report(members))).repeats:
                        await _run(members, _Member.upload_snapshot, at)
                        break
            await keep_step(GroupReport())
            await _run(members, _Member.confirm)
            return _report(members)


class _Member:
    """One volume. One without snapshots has ``_passes``."""

    def __init__(self, volumes: VolumeHost, request: GroupMember, stack: AsyncExitStack) -> None:
        self.name = request.name
        self.path = self.snapshot_path = ""
        self.meter, self.pause_seconds = ProcessorMeter(), 0.0
        self._volumes, self._request, self._stack = volumes, request, stack
        self._passes: DirectoryPasses | None = None
        self._restic: Restic
        self._pending: PendingBackup | None = None
        self._version = self._pending_version = ""
        self._has_moved = False
        self._check_seconds = 0.0

    async def open(self, open_restic: OpenRestic) -> None:
        with measuring(self.meter):
            self._restic = await self._stack.enter_async_context(open_restic(self._request.repository))
        if await self._volumes.disks.read_version(self.name):
            self.path = await self._volumes.ensure_directory(self.name, make=False)
        else:
            self.path = (await self._stack.enter_async_context(self._volumes.frozen(self.name))).path
            self._passes = DirectoryPasses(self.path)

    async def begin(self, is_running: bool) -> None:
        self.snapshot_path = ""
        if self._passes is None:
            self._version = await self._volumes.disks.read_version(self.name)
        else:  # a pass after which no file has changed needs no repetition
            self._version = str(await self._passes.begin(is_running=is_running, repeats=self._has_moved))

    async def take_snapshot(self, snapshots: AsyncExitStack) -> None:
        if self._passes is None and self._version != self._request.version:
            self.snapshot_path = (await snapshots.enter_async_context(self._volumes.frozen(self.name))).path

    async def read_directory(self, at: dt.datetime) -> None:
        if self._passes is not None and self._version not in (self._request.version, self._pending_version):
            await self._save(self.path, at, may_change=True)

    async def end(self) -> None:
        if self._passes is None:
            self._has_moved = await self._volumes.disks.read_version(self.name) != self._version
            return
        with measuring(meter := ProcessorMeter()):
            self._has_moved = str(await fingerprint(self.path)) != self._version
        self._check_seconds = meter.seconds

    async def upload_snapshot(self, at: dt.datetime) -> None:
        if self.snapshot_path:
            await self._save(self.snapshot_path, at, may_change=False)

    async def confirm(self) -> None:
        if self._pending is not None:
            await self._restic.confirm(self._pending)

    async def _save(self, path: str, at: dt.datetime, *, may_change: bool) -> None:
        uid = self._request.volume_uid
        self._pending = await self._restic.save_part(Path(path), volume_uid=uid, taken_at=at, may_change=may_change)
        self._pending_version = self._version
        self.meter.seconds += _UNMETERED_SECONDS

    def result(self) -> MemberResult:
        cost = BackupCost(processor=self.meter.seconds, check=self._check_seconds, pause=self.pause_seconds)
        backup = self._pending.record if self._pending is not None else None
        return MemberResult(version=self._version, has_moved=self._has_moved, backup=backup, cost=cost)


def _report(members: Sequence[_Member]) -> GroupReport:
    snapshots = [each.name for each in members if each.snapshot_path]
    return GroupReport(members={each.name: each.result() for each in members}, snapshots=snapshots)


@contextlib.asynccontextmanager
async def _paused(members: Sequence[_Member], seconds: int, volumes_root: Path) -> AsyncIterator[None]:
    if not seconds:
        yield
        return
    async with freezer.reserved_writers(*(each.path for each in members)) as writers:
        started = trio.current_time()
        async with freezer.frozen(writers, volumes_root, seconds):
            yield
    for member in members if writers else ():
        member.pause_seconds = min(trio.current_time() - started, seconds)


async def _run(members: Sequence[_Member], step: Callable[..., Awaitable[None]], *arguments: object) -> None:
    async def run(member: _Member) -> None:
        with measuring(member.meter), volume_failures():
            await step(member, *arguments)

    await _for_each(members, run)


async def _for_each(items: Sequence[T], work: Callable[[T], Awaitable[None]]) -> None:
    """Work on a few items at a time. Raises the first failure."""
    limiter, failures = trio.CapacityLimiter(_AT_ONCE), list[Orchestr8Error]()

    async def run(item: T) -> None:
        try:
            async with limiter:
                await work(item)
        except Orchestr8Error as error:
            failures.append(error)
            nursery.cancel_scope.cancel()

    async with trio.open_nursery() as nursery:
        for item in items:
            nursery.start_soon(run, item)
    if failures:
        raise failures[0]
