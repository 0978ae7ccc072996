"""Performs one backup, prune or trial restore on a volume's node, and records the result."""

from __future__ import annotations

import datetime as dt
from collections.abc import AsyncIterator, Awaitable, Callable, Sequence
from contextlib import asynccontextmanager, suppress
from typing import NamedTuple

import msgspec

from orchestr8.api.core.events import PurgedData
from orchestr8.api.pods.pod import Pod
from orchestr8.api.storage.backup_policy import COMMAND, read_policy
from orchestr8.api.storage.backup_status import (
    Attempt,
    CompletedBackup,
    read_backup_status,
    with_backup,
    with_failure,
    with_verification,
)
from orchestr8.api.storage.claim import PersistentVolumeClaim
from orchestr8.api.storage.csi_volume import allows_many_nodes
from orchestr8.api.storage.file_notes import FileNotes
from orchestr8.api.storage.nas import volume_export
from orchestr8.api.storage.trash_messages import data_uids
from orchestr8.api.storage.volume import claim_arguments, is_locally_provisioned
from orchestr8.applications.databases.objects import ENGINE_LABEL
from orchestr8.backup.restic import messages as restic_rpc
from orchestr8.backup.restic.address import volume_repository
from orchestr8.error_boundary import raising
from orchestr8.errors import BadRequest, Conflict, NotFound, Orchestr8Error, Unavailable
from orchestr8.master.apiserver.deps import FeatureDeps
from orchestr8.master.operations.progress import Progress
from orchestr8.master.operations.writes import emit_event
from orchestr8.master.storage import listing
from orchestr8.master.storage.access.csi_access import current_user, with_mount_pod
from orchestr8.master.storage.access.streams import call_restic
from orchestr8.master.storage.backups import hook, plan
from orchestr8.master.storage.backups.catalog import check_has_restic, read_repository
from orchestr8.master.storage.backups.database_server import backup_mode, database_server, with_doubt
from orchestr8.master.storage.backups.records import StatusUpdate, record_statuses
from orchestr8.master.storage.listing import BoundClaim
from orchestr8.master.storage.purges import audit_purge, record_purge
from orchestr8.master.storage.recovery.points import count_needed_backups
from orchestr8.master.volume_rules.backup_target import BackupTarget, TargetNotOwned, read_target, target_repository
from orchestr8.master.volume_rules.volume_backups import status_in
from orchestr8.store.plan import PlannedEvent


class ServerTrial(NamedTuple):
    """``server`` names the database server that has read a backup, and ``obstacle`` says why none was tried."""

    server: str = ""
    obstacle: str = ""


TryServer = Callable[
    [PersistentVolumeClaim, str, tuple[restic_rpc.Repository, restic_rpc.BackupRecord]], Awaitable[ServerTrial]
]


class BackupRunner:
    """Works on one claim and the target that is set when it is created. Raises BadRequest if there is no target."""

    def __init__(self, deps: FeatureDeps, bound: BoundClaim) -> None:
        target = read_target(deps.store.view())
        if target is None:
            raise BadRequest("the cluster has no backup target: set one with `orchestr8 backup target set URL`")
        self._deps = deps
        self._bound = bound
        self._node = bound.node.metadata.name
        self._target: BackupTarget = target

    async def prepare(self, progress: Progress) -> dt.datetime:
        """Run the claim's command, if it has one, and return when the backup began. Records and raises a failure."""
        self._check_available()
        started, claim = self._deps.clock.now(), self._bound.claim
        async with self._recording_failure():
            check_has_restic(self._bound.node)
            policy = read_policy(claim.metadata.annotations)
            if not policy.command:
                return started
            if place := hook.choose_container(self._deps.store.view(), claim, policy.container):
                progress.step("running the backup command")
                await hook.run_command(self._deps, claim, *place, policy)
                self._check_available()
            else:
                await self._emit("Normal", "BackupCommandSkipped", "No pod uses the claim, so its command did not run")
        return started

    async def back_up(
        self, progress: Progress, *, is_manual: bool, prepared_at: dt.datetime | None = None
    ) -> restic_rpc.BackupRecord:
        """Back up the volume, after ``prepare`` unless that has run, and record the outcome. Raises a failure."""
        started = prepared_at or await self.prepare(progress)
        progress.step("reading the files")
        async with self._recording_failure():
            backup = await self._create(progress, is_manual)
        # The schedule is computed from this time, so it comes from the master's clock and not from the node's.
        last = CompletedBackup(
            id=backup.id,
            at=started,
            size_bytes=backup.size_bytes,
            is_live_copy=backup.is_live_copy,
            node=self._node,
            changed=backup.changed.first(),
            has_changed_database=backup.has_changed_database,
            had_command=COMMAND in self._bound.claim.metadata.annotations,
        )
        await self.record(lambda status: with_backup(status, last))
        source = "as a live copy" if backup.is_live_copy else "from a snapshot"
        if backup.mode_obstacle:
            why = f"Could not use the server's backup mode, which avoids a pause, because {backup.mode_obstacle}"
            await self._emit("Warning", "BackupModeUnavailable", why)
        elif backup.mode_obstacle is not None:
            source = "in its server's backup mode"
        await self._emit(
            "Normal", "BackedUp", f"Backed up the volume {source}{_list_files('Left out', backup.left_out)}"
        )
        return backup

    async def check(self) -> list[restic_rpc.BackupRecord]:
        """Return the volume's backups if the target has all their data. Records and raises a failure.

        A continuous backup leaves this for later. After a failure, the retry makes a new backup.
        """
        last = status_in(self._target, self._check_available().volume).last
        async with self._recording_failure(Unavailable, Conflict):
            request = restic_rpc.ListRequest(repository=self._repository())
            listed = await call_restic(self._deps.sessions, self._node, restic_rpc.BACKUP_CHECK, request)
            backups = [each for each in listed if each.volume_uid in data_uids(self._bound.volume)]
            if plan.is_gone(last, backups):
                raise NotFound("the target no longer has this volume's last backup")
        return backups

    async def prune(self, listed: Sequence[restic_rpc.BackupRecord] = ()) -> None:
        """Apply the retention policy, to the backups that were just ``listed`` if there are any.

        After a failed trial restore an older backup may be the only good one, so only the continuous ones are thinned.
        """
        try:
            bound = self._check_available()
            verified = read_backup_status(bound.volume).verified
            is_doubtful = verified is not None and bool(verified.error)
            if is_doubtful and not listed:
                return
            repository = self._repository()
            policy = read_policy(bound.claim.metadata.annotations)
            backups = listed or await self._own_backups(repository)
            clock = self._deps.clock
            keep = plan.retention(policy, backups, clock.now(), clock.skipped())
            keep = msgspec.structs.replace(
                keep, last=max(keep.last, count_needed_backups(backups, clock.settled_now()))
            )
            if is_doubtful:
                keep = restic_rpc.Retention(last=len(backups), hourly=len(backups))
            uid = bound.volume.metadata.uid
            newest = backups[-1].id if backups else ""
            request = restic_rpc.PruneRequest(repository=repository, volume_uid=uid, keep=keep, newest=newest)
            frequent = {each.id for each in backups if each.is_continuous}
            for backup in await call_restic(self._deps.sessions, self._node, restic_rpc.BACKUP_PRUNE, request):
                data = PurgedData("backup", backup, bound.claim.metadata.namespace, bound.claim.metadata.name)
                if backup in frequent:  # their events would displace all others
                    audit_purge(self._deps, data, hook.BACKUP_USER)
                else:
                    await record_purge(self._deps, data, hook.BACKUP_USER, self._node, bound.claim)
        except Orchestr8Error as error:
            await self._emit("Warning", "BackupPruneFailed", f"Cannot remove old backups: {error.message}")

    async def verify(self, try_server: TryServer) -> None:
        """Have the node restore the newest backup to spare space and check it, and record the outcome.

        Raises the error of a trial that failed or was interrupted.
        """
        why, report, last = "", restic_rpc.TrialReport(), status_in(self._target, self._bound.volume).last
        try:
            check_has_restic(self._bound.node)
            repository = self._repository()
            backups = await self._own_backups(repository)
            if not backups or plan.is_gone(last, backups):
                raise NotFound(
                    "the target no longer has this volume's last backup: run "
                    f"`orchestr8 volume backup {claim_arguments(self._bound.volume)}`"
                )
            has_command = last is not None and last.had_command
            request = restic_rpc.VerifyRequest(
                repository=repository, backup=backups[-1], has_backup_command=has_command
            )
            report = await call_restic(self._deps.sessions, self._node, restic_rpc.BACKUP_VERIFY, request)
            server, obstacle = await try_server(self._bound.claim, self._node, (repository, backups[-1]))
            if obstacle:
                report = msgspec.structs.replace(report, unchecked=report.unchecked.adding("the database", obstacle))
            event = "Normal", "BackupVerified", _describe_trial(backups[-1], report, server)
        except (Unavailable, TargetNotOwned) as error:  # this says nothing about the backup, so the trial stays due
            await self._emit("Warning", "BackupVerificationInterrupted", f"The trial restore stopped: {error.message}")
            raise
        except Orchestr8Error as error:
            why = error.message
            event = "Warning", "BackupVerificationFailed", f"The trial restore failed: {why}"
        trial = Attempt(
            at=self._deps.clock.now(),
            error=why,
            last_backup=last.id if last else "",
            corrupt=report.corrupt.first(),
            unchecked=report.unchecked.first(),
        )
        await self.record(lambda status: with_verification(status, trial))
        await self._emit(*event)
        if why:
            raise BadRequest(why)

    async def request_trial(self, listed: Sequence[restic_rpc.BackupRecord]) -> None:
        """Make a trial restore due at once, unless ``listed`` has the last backup or the last trial has failed."""
        uids, last = data_uids(self._bound.volume), status_in(self._target, self._bound.volume).last
        if not plan.is_gone(last, [each for each in listed if each.volume_uid in uids]):
            return
        await self.record(
            lambda status: (
                status if status.verified and status.verified.error else msgspec.structs.replace(status, verified=None)
            )
        )

    @asynccontextmanager
    async def _recording_failure(self, *passed_on: type[Orchestr8Error]) -> AsyncIterator[None]:
        try:
            with raising(Orchestr8Error, "a volume backup", volume=self._bound.volume.metadata.name):
                yield
        except passed_on:
            raise
        except Orchestr8Error as error:
            why, now = error.message, self._deps.clock.now()
            await self.record(lambda status: with_failure(status, now, why))
            await self._emit("Warning", "BackupFailed", f"The backup failed: {why}")
            raise

    async def _create(self, progress: Progress, is_manual: bool) -> restic_rpc.CreatedBackup:
        claim, volume, repository = self._bound.claim, self._bound.volume.metadata, self._repository()

        is_database = ENGINE_LABEL in claim.metadata.labels
        user = current_user(self._deps.store.view(), claim)
        mode = backup_mode(claim, self._bound.volume, user)
        if mode is not None and user is not None:
            route = f"volumes/{claim.metadata.namespace}/{claim.metadata.name}/backups"
            hook.audit_exec(self._deps, hook.BACKUP_USER, user, route)

        async def read_from(pod: Pod | None) -> restic_rpc.CreatedBackup:
            if pod is not None:  # its node also prunes, because no other node may have the password
                self._node = pod.spec.node_name or ""
            request = restic_rpc.BackupRequest(
                repository=repository,
                name=volume.name,
                volume_uid=volume.uid,
                is_manual=is_manual,
                export=volume_export(self._bound.volume),
                mounted_by=pod.metadata.uid if pod is not None and self._bound.volume.spec.csi is not None else "",
                is_database=is_database,
                server=database_server(claim, pod) if is_database else None,
                mode=mode,
            )
            backup = await call_restic(
                self._deps.sessions, self._node, restic_rpc.BACKUP_CREATE, request, progress.report
            )
            return with_doubt(claim, backup)

        if self._bound.volume.spec.csi is None:
            # Any node can read an export, but only the server's node can have it copied or paused.
            may_pause = is_database and volume_export(self._bound.volume) and database_server(claim, user)
            return await read_from(user if may_pause else None)
        if user is not None:
            return await read_from(user)
        return await with_mount_pod(self._deps, claim, read_from, gives_way=not allows_many_nodes(self._bound.volume))

    def _check_available(self) -> BoundClaim:
        """Return the claim's current state. Raises Conflict if its volume must not be backed up now."""
        meta = self._bound.claim.metadata
        bound = listing.find(self._deps.store.view(), meta.namespace, meta.name)
        why = plan.obstacle(bound.volume, bound.node)
        has_moved = is_locally_provisioned(bound.volume) and bound.node.metadata.name != self._node
        if has_moved or bound.volume.metadata.uid != self._bound.volume.metadata.uid:
            why = "its volume has just been moved or replaced"
        if why:
            raise Conflict(f'cannot back up "{meta.name}" now, because {why}: try again later')
        return bound

    def _repository(self) -> restic_rpc.Repository:
        meta = self._bound.claim.metadata
        repository = target_repository(self._deps.store.view(), volume_repository(meta.namespace, meta.name))
        if repository.address != self._target.address:
            raise Conflict("the backup target has just changed: try again")
        return repository

    async def _own_backups(self, repository: restic_rpc.Repository) -> list[restic_rpc.BackupRecord]:
        backups = await read_repository(self._deps.sessions, self._node, repository)
        return [each for each in backups if each.volume_uid in data_uids(self._bound.volume)]

    async def record(self, update: StatusUpdate) -> None:
        """Update the volume's status, unless the volume or the target has been replaced in the meantime."""
        await record_statuses(self._deps, self._target.address, [(self._bound.volume, update)])

    async def _emit(self, type_: str, reason: str, message: str) -> None:
        await emit_event(self._deps, "volume-backup", PlannedEvent(self._bound.claim, type_, reason, message))


async def doubt_backups(
    deps: FeatureDeps, namespace: str, claim: str, listed: Sequence[restic_rpc.BackupRecord] = ()
) -> None:
    """Request a trial restore after a failed restore, or if a listing of the target lacks the claim's last backup.

    Either may be the first sign of a damaged target, which must not stay green until the next scheduled run.
    """
    with suppress(Orchestr8Error):  # the caller's own result matters more
        bound = listing.find(deps.store.view(), namespace, claim)
        await BackupRunner(deps, bound).request_trial(listed)


def _describe_trial(backup: restic_rpc.BackupRecord, report: restic_rpc.TrialReport, server: str) -> str:
    started = f". {server} started on it and read its data" if server else ""
    sound = f". Sound SQLite databases: {report.sound_count}" if report.sound_count else ""
    lists = {"Corrupt": report.corrupt, "Not checked": report.unchecked, "Left out": report.left_out}
    return f"Read backup {backup.id} back{started}{sound}" + "".join(_list_files(*each) for each in lists.items())


def _list_files(title: str, files: FileNotes) -> str:
    return f". {title}: {files.describe()}" if files else ""
