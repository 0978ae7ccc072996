"""Leads the nodes through one continuous backup of a group, and records the result."""

from __future__ import annotations

import datetime as dt
from collections import defaultdict
from collections.abc import Collection, Mapping
from contextlib import AsyncExitStack, suppress
from functools import partial
from typing import NamedTuple

import trio
from msgspec.structs import replace

from orchestr8.api.storage.backup_status import BackupCost, CompletedBackup, VolumeBackupStatus, with_backup
from orchestr8.api.storage.layout import BTRFS, layout_of
from orchestr8.backup.restic.address import volume_repository
from orchestr8.backup.restic.consistency import PAUSE_BELOW_SECONDS, RUNNING_PASSES_MAX
from orchestr8.backup.restic.group_messages import (
    BACKUP_GROUP,
    GroupMember,
    GroupOrder,
    GroupReport,
    GroupRequest,
    MemberResult,
)
from orchestr8.backup.restic.messages import ResticResponse
from orchestr8.errors import Conflict, Orchestr8Error, Unavailable
from orchestr8.limits import BACKUP_PAUSE_SECONDS, RESTORE_POINT_PAUSE_SECONDS
from orchestr8.master.apiserver.deps import FeatureDeps
from orchestr8.master.operations.runner import StartedJob
from orchestr8.master.operations.writes import emit_event
from orchestr8.master.storage.access.streams import receive_after_progress
from orchestr8.master.storage.backups.continuous.groups import Group, WatchedVolume, watch_of
from orchestr8.master.storage.backups.records import record_statuses
from orchestr8.master.storage.backups.runner import BackupRunner
from orchestr8.master.volume_rules.backup_target import target_repository
from orchestr8.rpc.methods import TypedStream
from orchestr8.store.plan import PlannedEvent

_Stream = TypedStream[GroupOrder, ResticResponse[GroupReport]]


class _Outcome(NamedTuple):
    """``results`` is by volume. They are not in the target if there is a ``problem``."""

    at: dt.datetime
    results: Mapping[str, MemberResult] = {}
    problem: str = ""


def is_one_instant(results: Mapping[str, MemberResult], snapshots: Collection[str]) -> bool:
    """Every capture lies between the two readings of all versions. If only one volume has moved meanwhile, its snapshot
    therefore defines the instant. Pure.
    """
    moved = [name for name, each in results.items() if each.has_moved]
    return not moved or (len(moved) == 1 and moved[0] in snapshots)


async def back_up_group(deps: FeatureDeps, group: Group, run: StartedJob) -> None:
    """Separate backups are better than none, so they replace a group's if that fails, and record their failures."""
    started = trio.current_time()
    try:
        outcome = await _lead(deps, group)
    except (Unavailable, Conflict):  # this says nothing about the volumes
        raise
    except Orchestr8Error as error:
        outcome = _Outcome(deps.clock.now(), problem=error.message)
    run.must_finish = True
    if outcome.problem:
        await _back_up_apart(deps, group, outcome, run)
        return
    elapsed = trio.current_time() - started
    updates = [(each.bound.volume, partial(_with_result, each, outcome, elapsed)) for each in group]
    await record_statuses(deps, group[0].status.target, updates)


async def _lead(deps: FeatureDeps, group: Group) -> _Outcome:
    streams: dict[str, _Stream] = {}

    async def run_step(*, repeats: bool = False, pause_seconds: int = 0) -> tuple[dt.datetime, GroupReport]:
        order = GroupOrder(at=deps.clock.now(), repeats=repeats, pause_seconds=pause_seconds)
        for stream in streams.values():
            await stream.send(order)
        reports = [await _receive(stream, node) for node, stream in streams.items()]
        # A node answers only for its own volumes.
        own = [(each.name, reports[list(streams).index(each.node)]) for each in group]
        members = {name: report.members[name] for name, report in own if name in report.members}
        return order.at, GroupReport(members=members, snapshots=[name for name, each in own if name in each.snapshots])

    has_directory = any(layout_of(each.bound.volume).fs_type != BTRFS for each in group)
    async with AsyncExitStack() as stack:
        for node, request in sorted(_requests(deps, group).items()):  # in order, so that groups cannot deadlock
            streams[node] = await stack.enter_async_context(BACKUP_GROUP.open_on(deps.sessions, node, request))
            await _receive(streams[node], node)
        pause_seconds = 0
        for number in range(1, RUNNING_PASSES_MAX + 2):
            started = trio.current_time()
            await run_step(repeats=number > 1, pause_seconds=pause_seconds)
            at, _ = await run_step()  # capture
            _, report = await run_step()
            if len(report.members) == len(group) and is_one_instant(report.members, report.snapshots):
                await run_step()  # upload
                return _Outcome(at, (await run_step())[1].members)
            is_quick = trio.current_time() - started < PAUSE_BELOW_SECONDS
            if pause_seconds or (number == RUNNING_PASSES_MAX and not is_quick):
                break
            if is_quick:
                pause_seconds = BACKUP_PAUSE_SECONDS if has_directory else RESTORE_POINT_PAUSE_SECONDS
    return _Outcome(at, report.members, "their files kept changing for longer than a pause may last")


def _requests(deps: FeatureDeps, group: Group) -> dict[str, GroupRequest]:
    by_node = defaultdict(list)
    for each in group:
        claim = each.bound.claim.metadata
        repository = target_repository(deps.store.view(), volume_repository(claim.namespace, claim.name))
        if repository.address != each.status.target:
            raise Conflict("the backup target has just changed")
        member = GroupMember(repository=repository, name=each.name, volume_uid=each.uid, version=each.watch.version)
        by_node[each.node].append(member)
    return {node: GroupRequest(repository=each[0].repository, members=each) for node, each in by_node.items()}


async def _receive(stream: _Stream, node: str) -> GroupReport:
    if (report := (await receive_after_progress(stream, node)).result) is None:
        raise Unavailable(f"node {node} sent no result for {BACKUP_GROUP.name}")
    return report


async def _back_up_apart(deps: FeatureDeps, group: Group, failed: _Outcome, run: StartedJob) -> None:
    """The version from before a backup is also right for it, if the volume still has that version afterwards."""
    saved = []
    for volume in group:
        result, started = failed.results.get(volume.name, MemberResult(version="")), trio.current_time()
        if volume.watch.unsaved_since is None and result.version in ("", volume.watch.version):
            continue
        with suppress(Orchestr8Error):
            at = deps.clock.now()
            await BackupRunner(deps, volume.bound).back_up(run.progress, is_manual=False)
            elapsed = trio.current_time() - started  # stands in for its CPU time
            cost = replace(result.cost, processor=result.cost.processor + elapsed)
            outcome = _Outcome(at, {volume.name: replace(result, backup=None, cost=cost)})
            update = partial(_with_result, volume, outcome, elapsed)
            await record_statuses(deps, volume.status.target, [(volume.bound.volume, update)])
            saved.append(volume)
    if saved and group[1:]:
        message = f"The application's volumes were not backed up at one instant: {failed.problem}"
        await emit_event(deps, "volume-backup", PlannedEvent(saved[0].bound.claim, "Warning", "BackupsApart", message))


def _with_result(
    volume: WatchedVolume, outcome: _Outcome, elapsed: float, status: VolumeBackupStatus
) -> VolumeBackupStatus:
    result, watch = outcome.results[volume.name], watch_of(status)
    if watch is None or (result.version == watch.version and watch.unsaved_since is None and not result.has_moved):
        return replace(status, watch=replace(watch, at=outcome.at)) if watch and volume.stopped_at else status
    if (backup := result.backup) is not None:
        last = CompletedBackup(
            id=backup.id, at=outcome.at, size_bytes=backup.size_bytes, node=volume.node, is_continuous=True
        )
        status = with_backup(status, last)
    seconds = result.cost.processor, result.cost.check, result.cost.pause, elapsed
    processor, check, pause, elapsed = (round(each, 2) for each in seconds)
    is_in_doubt = result.has_moved or not result.version or elapsed > watch.check_seconds
    watch = replace(
        watch,
        at=outcome.at,
        version=result.version,
        unsaved_since=outcome.at if is_in_doubt else None,
        cost=BackupCost(processor=processor, check=check, pause=pause, earlier_pause=watch.cost.pause, elapsed=elapsed),
    )
    return replace(status, watch=watch)
