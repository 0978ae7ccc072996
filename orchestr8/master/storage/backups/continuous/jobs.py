"""The leader's jobs for continuous backups: watching for changes, backing up groups, and tidying their repositories."""

from __future__ import annotations

import datetime as dt
from collections.abc import Iterator
from functools import partial

from msgspec.structs import replace

from orchestr8.api.storage.backup_status import PERIOD_SECONDS, UPLOAD_SECONDS, VolumeBackupStatus
from orchestr8.backup.ownership import OWNED
from orchestr8.master.apiserver.deps import FeatureDeps
from orchestr8.master.operations.runner import LeaderJob, StartedJob
from orchestr8.master.operations.turns import TurnLimit
from orchestr8.master.storage.backups.continuous.groups import Group, WatchedVolume, due_at, watch_of, watched_groups
from orchestr8.master.storage.backups.continuous.run import back_up_group
from orchestr8.master.storage.backups.continuous.watcher import ChangeWatcher
from orchestr8.master.storage.backups.jobs import awaits_operation, scheduled_limits
from orchestr8.master.storage.backups.plan import obstacle
from orchestr8.master.storage.backups.runner import BackupRunner
from orchestr8.master.volume_rules.backup_target import read_outage, read_ownership
from orchestr8.store.view import View
from orchestr8.util.clock import past_time
from orchestr8.util.retries import Backoff

_IN_CLUSTER, _ON_NODE = TurnLimit("continuous backups", 16), 3
_TIDY_EVERY, _TIDY_IDLE_EVERY = dt.timedelta(hours=1), dt.timedelta(days=1)


def continuous_jobs(deps: FeatureDeps) -> Iterator[LeaderJob]:
    view, now = deps.store.view(), deps.clock.now()
    if not (groups := watched_groups(view)):
        return
    yield LeaderJob("watcher", lambda job: ChangeWatcher(deps).run(job))
    if read_ownership(view) != OWNED or read_outage(view) is not None:
        return
    for whole in groups:
        namespace, is_tidy = whole[0].bound.claim.metadata.namespace, all(_tidy_at(each, now) > now for each in whole)
        if is_tidy and not _is_due(whole, now):
            continue
        group = [each for each in whole if _is_available(view, each)]
        if _is_due(group, now):
            key = tuple((each.uid, each.node) for each in group)
            yield LeaderJob(key, partial(_back_up, deps, group), namespace, Backoff(10, 60))
        for each in group:
            if _tidy_at(each, now) <= now:
                yield LeaderJob((each.uid, each.node), partial(_tidy, deps, each), namespace, Backoff(60, 3_600))


def _is_due(group: Group, now: dt.datetime) -> bool:
    return (at := due_at(group, now)) is not None and at <= now


def _is_available(view: View, volume: WatchedVolume) -> bool:
    """After a failure, the volume is retried alone, so that it does not hold back the others."""
    claim, stored, node = volume.bound.claim, volume.bound.volume, volume.bound.node
    return not (volume.status.failure or obstacle(stored, node) or awaits_operation(view, claim, is_trial=False))


def _tidy_at(volume: WatchedVolume, now: dt.datetime) -> dt.datetime:
    """A repository without a new backup is only read."""
    tidied_at = past_time(volume.watch.tidied_at or volume.bound.volume.metadata.creation_timestamp, now)
    if not _has_new_backup(volume):
        return tidied_at + _TIDY_IDLE_EVERY
    return tidied_at + min(_TIDY_EVERY * volume.watch.period_seconds / PERIOD_SECONDS, _TIDY_IDLE_EVERY)


def _has_new_backup(volume: WatchedVolume) -> bool:
    last, tidied_at = volume.status.last, volume.watch.tidied_at
    return last is not None and (tidied_at is None or last.at > tidied_at)


async def _back_up(deps: FeatureDeps, group: Group, run: StartedJob) -> None:
    """Slow groups have a queue of their own, so that they cannot make the others late."""
    is_slow = any(each.watch.cost.elapsed > UPLOAD_SECONDS / 2 for each in group)
    nodes = sorted({each.node for each in group})
    limits = (TurnLimit(("continuous backups", node, is_slow), 1 if is_slow else _ON_NODE) for node in nodes)
    async with run.turn(_IN_CLUSTER, *limits):
        current = {each.uid: each for whole in watched_groups(deps.store.view()) for each in whole}
        await back_up_group(deps, [current.get(each.uid, each) for each in group], run)


async def _tidy(deps: FeatureDeps, volume: WatchedVolume, run: StartedJob) -> None:
    def with_time(status: VolumeBackupStatus) -> VolumeBackupStatus:
        return replace(status, watch=replace(watch, tidied_at=started)) if (watch := watch_of(status)) else status

    async with run.turn(*scheduled_limits(volume.node)):
        run.must_finish = True
        runner, started = BackupRunner(deps, volume.bound), deps.clock.now()
        backups = await runner.check()
        if _has_new_backup(volume):
            await runner.prune(backups)
        await runner.record(with_time)
