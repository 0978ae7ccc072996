"""The leader's job for each PostgreSQL volume, which has the node upload the WAL, and records the archive's state."""

from __future__ import annotations

import datetime as dt
from collections.abc import Iterator
from contextlib import suppress
from functools import partial
from typing import Any

import trio
from msgspec.structs import replace

from orchestr8.api.pods.pod import Pod
from orchestr8.api.storage import volume as storage
from orchestr8.api.storage.backup_status import ArchiveStatus, VolumeBackupStatus
from orchestr8.api.storage.claim import PersistentVolumeClaim
from orchestr8.api.storage.volume import PersistentVolume
from orchestr8.applications.databases.engines import POSTGRES
from orchestr8.applications.databases.objects import ENGINE_LABEL
from orchestr8.backup.restic import messages as restic_rpc
from orchestr8.backup.restic.address import volume_repository
from orchestr8.backup.restic.messages import Repository
from orchestr8.errors import Expired, Orchestr8Error
from orchestr8.master.apiserver.deps import FeatureDeps
from orchestr8.master.operations.runner import LeaderJob, StartedJob
from orchestr8.master.state.drill_record import is_drill
from orchestr8.master.storage import listing
from orchestr8.master.storage.access import lock_steps
from orchestr8.master.storage.access.streams import call_restic
from orchestr8.master.storage.backups.runner import BackupRunner
from orchestr8.master.storage.recovery.history import is_archived, read_history, related_claims, server_pods, wal_node
from orchestr8.master.storage.recovery.points import KEEP_WAL_FOR
from orchestr8.master.volume_rules.backup_target import read_target, target_repository
from orchestr8.master.volume_rules.volume_backups import claim_of, status_in
from orchestr8.store.command import Key
from orchestr8.store.view import View
from orchestr8.util.retries import Backoff

_UPLOAD_SECONDS = 30.0  # half of the minute that a lost host may cost; the upload gets the rest
_STOPPING_SECONDS, _STOPPING_UPLOADS = 0.25, 60
_REVIEW_UPLOADS = 240  # in case backups are rarer than hourly
_LATE = dt.timedelta(seconds=60)
_RANGES_MAX, _ERROR_CHARS = 10, 500
_BACKOFF = Backoff(5, 30)
_KINDS = frozenset({"PersistentVolume", "PersistentVolumeClaim", "Node", "ConfigMap"})


def archive_jobs(deps: FeatureDeps) -> Iterator[LeaderJob]:
    for claim, volume, node, is_on in deps.store.view().derived(_KINDS, _find_databases):
        archiver = _Archiver(deps, claim, volume, node)
        perform = archiver.run if is_on else archiver.turn_off
        yield LeaderJob((volume.metadata.uid, node, is_on), perform, claim.metadata.namespace, _BACKOFF)


def _find_databases(view: View) -> list[tuple[PersistentVolumeClaim, PersistentVolume, str, bool]]:
    """Return each PostgreSQL volume with its claim, its node, and whether it is archived."""
    found = []
    for volume in () if is_drill(view) else view.list(PersistentVolume):
        claim = claim_of(view, volume)
        if claim and claim.metadata.labels.get(ENGINE_LABEL) == POSTGRES and (node := wal_node(view, volume)):
            found.append((claim, volume, node, is_archived(view, volume)))
    return found


class _Archiver:
    def __init__(self, deps: FeatureDeps, claim: PersistentVolumeClaim, volume: PersistentVolume, node: str) -> None:
        self._deps = deps
        self._claim = claim.metadata
        self._volume = volume
        self._node = node

    async def run(self, _job: StartedJob) -> None:
        """A stopping pod waits for its last upload, so the node is then asked often."""
        heads, reviewed, urgent = set[str](), None, 0
        while True:
            pods, started = self._pods(), trio.current_time()
            is_ready = any(pod.is_ready and not pod.metadata.deletion_timestamp for pod in pods)
            has_begun = is_ready or self._status().archive is not None
            urgent = _STOPPING_UPLOADS if is_ready else urgent - 1
            is_stopping = urgent > 0 and not is_ready and all(pod.metadata.deletion_timestamp for pod in pods)
            state = await self._upload(is_ready, is_stopping and bool(pods)) if has_begun else restic_rpc.WalState()
            heads.add(state.head)
            if is_ready and state.head and (reviewed != self._status().last or len(heads) > _REVIEW_UPLOADS):
                heads, reviewed = set(), self._status().last
                await self._review(state.head)
            with trio.move_on_at(
                started + (_STOPPING_SECONDS if is_stopping or state.behind_since else _UPLOAD_SECONDS)
            ):
                await self._wait_for_change(pods)

    async def turn_off(self, _job: StartedJob) -> None:
        """Data from a clone or restore still asks for archiving, so this is repeated for each pod."""
        if self._status().archive is not None:
            await self._upload(is_ready=False)
            await self._record(None)
        while True:
            pods = self._pods()
            if any(pod.is_ready for pod in pods):
                await self._call(None)
            await self._wait_for_change(pods)

    async def _upload(self, is_ready: bool, is_stopping: bool = False) -> restic_rpc.WalState:
        started = self._deps.clock.now()
        old = self._status().archive or ArchiveStatus()
        try:
            state = await self._call(self._repository(), is_stopping)
        except Orchestr8Error as error:
            if is_ready and not old.error:
                since = old.late_since or started - dt.timedelta(seconds=_UPLOAD_SECONDS)
                await self._update(late_since=since, error=error.message[:_ERROR_CHARS])
            return restic_rpc.WalState()
        now = self._deps.clock.now()
        until = state.behind_since or started
        changes: dict[str, Any] = {"late_since": old.late_since or until if now - until > _LATE else None, "error": ""}
        if state.head != old.idle_head and (is_ready or state.head):
            changes["idle_head"] = ""
        if is_ready and state.epoch != old.epoch:
            changes |= {"epoch": state.epoch, "base_due_at": now if state.epoch else None}
        await self._update(**changes, lost_at=now if state.has_lost_wal else old.lost_at)
        return state

    async def _review(self, head: str) -> None:
        """Store the restorable ranges, and remove expired uploads."""
        deps = self._deps
        claim = self._claim
        now = self._deps.clock.now()
        is_new = now - (claim.creation_timestamp or now) < KEEP_WAL_FOR
        history = await read_history(
            deps, None, claim.namespace, related_claims(claim.name) if is_new else [claim.name]
        )
        await self._update(ranges=tuple(history.ranges()[-_RANGES_MAX:]), idle_head=head)
        is_busy = storage.BUSY in lock_steps.current_volume(deps.store.view(), self._volume).metadata.annotations
        if not is_busy and (expired := history.archives[0].expired_uploads(deps.clock.settled_now())):
            request = restic_rpc.WalPruneRequest(
                repository=restic_rpc.wal_repository(self._repository()), uploads=expired
            )
            await call_restic(deps.sessions, self._node, restic_rpc.WAL_PRUNE, request)

    async def _wait_for_change(self, pods: list[Pod]) -> None:
        def describe(pods: list[Pod]) -> list[tuple[object, ...]]:
            return [(pod.metadata.uid, pod.is_ready, pod.metadata.deletion_timestamp) for pod in pods]

        store = self._deps.store
        with suppress(Expired):
            async with store.watch(store.revision, Key("Pod", self._claim.namespace, "")) as changes:
                while describe(self._pods()) == describe(pods):
                    await anext(aiter(changes))
        await trio.sleep(_STOPPING_SECONDS)

    async def _call(self, repository: Repository | None, is_stopping: bool = False) -> restic_rpc.WalState:
        request = restic_rpc.WalUploadRequest(self._volume.metadata.name, repository, is_stopping)
        return await call_restic(self._deps.sessions, self._node, restic_rpc.WAL_UPLOAD, request)

    def _repository(self) -> Repository:
        return target_repository(self._deps.store.view(), volume_repository(self._claim.namespace, self._claim.name))

    def _pods(self) -> list[Pod]:
        return server_pods(self._deps.store.view(), self._volume)

    def _status(self) -> VolumeBackupStatus:
        target = read_target(view := self._deps.store.view())
        return status_in(target, lock_steps.current_volume(view, self._volume)) if target else VolumeBackupStatus()

    async def _update(self, **changes: Any) -> None:
        await self._record(replace(self._status().archive or ArchiveStatus(), **changes))

    async def _record(self, archive: ArchiveStatus | None) -> None:
        if archive != self._status().archive:
            bound = listing.find(self._deps.store.view(), self._claim.namespace, self._claim.name)
            await BackupRunner(self._deps, bound).record(partial(replace, archive=archive))
