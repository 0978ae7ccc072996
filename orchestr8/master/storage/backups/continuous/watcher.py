"""The leader's job that asks the nodes which volumes have changed, and records that with each group's period."""

from __future__ import annotations

import datetime as dt
from collections import defaultdict
from collections.abc import Sequence
from contextlib import suppress
from functools import partial

import trio
from msgspec.structs import replace

from orchestr8.api.storage.backup_status import ChangeWatch, VolumeBackupStatus
from orchestr8.backup.restic.group_messages import BACKUP_VERSIONS, VersionQuery
from orchestr8.errors import Orchestr8Error
from orchestr8.master.apiserver.deps import FeatureDeps
from orchestr8.master.operations.runner import StartedJob
from orchestr8.master.storage.access.streams import call_node
from orchestr8.master.storage.backups.continuous.groups import WatchedVolume, watch_of, watched_groups
from orchestr8.master.storage.backups.continuous.pace import choose_periods
from orchestr8.master.storage.backups.records import StatusUpdate, record_statuses
from orchestr8.util.clock import LONG_AGO, past_time
from orchestr8.util.wakeup import next_tick

_TICK_SECONDS = 5.0
_RESPONSE_SECONDS = 30.0
_RECONNECT_SECONDS = 10.0  # for the nodes of the previous leader


class ChangeWatcher:
    def __init__(self, deps: FeatureDeps) -> None:
        self._deps = deps
        self._unchanged_at: dict[str, dt.datetime] = {}  # by UID
        self._asking = set[str]()  # nodes
        self._inherited_at = deps.predecessor_seen_fn()
        self._patient_until = trio.current_time() + _RECONNECT_SECONDS

    async def run(self, _job: StartedJob) -> None:
        async with trio.open_nursery() as nursery:
            while True:
                groups, now = watched_groups(self._deps.store.view()), self._deps.clock.now()
                saved = [each for group in groups for each in group if each.watch.unsaved_since is None]
                uids = {each.uid for each in saved}
                self._unchanged_at = {uid: at for uid, at in self._unchanged_at.items() if uid in uids}
                for node, due in self._due_checks(saved, now).items():
                    self._asking.add(node)
                    nursery.start_soon(self._check, node, due)
                await self._mark([each for each in saved if not each.bound.node.is_ready])
                periods = zip(groups, choose_periods(groups, now), strict=True)
                paced = [(each, new) for group, new in periods for each in group if each.watch.period_seconds != new]
                await self._record([(each, partial(_with_period, new)) for each, new in paced])
                await trio.sleep_until(next_tick(_TICK_SECONDS))

    def _due_checks(self, volumes: Sequence[WatchedVolume], now: dt.datetime) -> dict[str, list[WatchedVolume]]:
        """A node's other volumes are checked early, so that it wakes once."""
        by_node, due = defaultdict(list), set[str]()
        for each in volumes:
            last = max(past_time(self._unchanged_at.get(each.uid), now), past_time(each.watch.at, now))
            left_seconds = each.watch.check_seconds - (now - last).total_seconds()
            if each.bound.node.is_ready and each.node not in self._asking and left_seconds < 5 * _TICK_SECONDS:
                by_node[each.node].append(each)
                due.update([each.node] if left_seconds < _TICK_SECONDS / 2 else [])
        return {node: each for node, each in by_node.items() if node in due}

    async def _check(self, node: str, volumes: Sequence[WatchedVolume]) -> None:
        asked_at, versions = self._deps.clock.now(), None
        with trio.move_on_after(_RESPONSE_SECONDS), suppress(Orchestr8Error):
            query = VersionQuery([each.name for each in volumes])
            versions = await call_node(self._deps.sessions, node, BACKUP_VERSIONS, query)
        if versions is not None:
            unchanged = {each.uid: asked_at for each in volumes if versions.get(each.name) == each.watch.version}
            self._unchanged_at |= unchanged
            await self._mark([each for each in volumes if each.uid not in unchanged])
        elif trio.current_time() > self._patient_until:  # the node has until the recorded state would be untrue
            late_at = self._deps.clock.now() + dt.timedelta(seconds=_TICK_SECONDS)
            await self._mark([each for each in volumes if self._known_until(each) + each.watch.check_lag < late_at])
        self._asking.discard(node)

    def _known_until(self, volume: WatchedVolume) -> dt.datetime:
        """Return the last time at which the volume was known to be unchanged, here or by the previous leader."""
        inherited = self._inherited_at - volume.watch.check_lag if self._inherited_at else LONG_AGO
        times = volume.saved_at, self._unchanged_at.get(volume.uid, inherited)
        return max(past_time(each, self._deps.clock.now()) for each in times)

    async def _mark(self, volumes: Sequence[WatchedVolume]) -> None:
        await self._record([(each, partial(_with_change, each.watch, self._known_until(each))) for each in volumes])

    async def _record(self, updates: Sequence[tuple[WatchedVolume, StatusUpdate]]) -> None:
        with suppress(Orchestr8Error):  # the next round finds the same
            for volume, update in updates:
                await record_statuses(self._deps, volume.status.target, [(volume.bound.volume, update)])


def _with_change(seen: ChangeWatch, since: dt.datetime, status: VolumeBackupStatus) -> VolumeBackupStatus:
    """A backup may have finished during the check."""
    if status.watch is None or status.watch.at != seen.at or status.watch.unsaved_since is not None:
        return status
    return replace(status, watch=replace(status.watch, unsaved_since=since))


def _with_period(seconds: int, status: VolumeBackupStatus) -> VolumeBackupStatus:
    return replace(status, watch=replace(watch, period_seconds=seconds)) if (watch := watch_of(status)) else status
