"""Copies the cluster state to the backup target.

A master uploads the state after each of its own backups. The leader also uploads it as soon as the target changes or
another volume or image has a backup there, because only a state that knows it can restore it. It does so after each
operation too: an earlier state may have stopped workloads, or a version that does not suit the archived database. These
extra archives are not kept on the master, where they would displace the daily backups.
"""

from __future__ import annotations

import hashlib
from contextlib import suppress

import trio

from orchestr8.api.operation import STORED_KIND
from orchestr8.api.storage.backup_status import read_backup_status
from orchestr8.api.storage.trash_entry import earlier_uids
from orchestr8.api.storage.volume import PersistentVolume, node_of
from orchestr8.backup import cluster_repository
from orchestr8.backup.manager import BackupManager
from orchestr8.backup.ownership import OWNED, Ownership
from orchestr8.backup.protocols import CopyStatus
from orchestr8.backup.restic import output as restic_output
from orchestr8.backup.restic.address import CLUSTER_REPOSITORY
from orchestr8.backup.restic.messages import Retention
from orchestr8.errors import Orchestr8Error
from orchestr8.logs import get_logger
from orchestr8.master.access.operation_requests import operations_in
from orchestr8.master.cluster_backups.target_owner import TargetOwner
from orchestr8.master.volume_rules.backup_target import TARGET_KEY, read_ownership, read_target, target_repository
from orchestr8.master.volume_rules.image_backups import read_image_record
from orchestr8.master.volume_rules.volume_backups import claim_of
from orchestr8.store.view import View
from orchestr8.util.clock import Clock, past_time
from orchestr8.util.retries import Backoff

_POLL_SECONDS = 2.0
_CHECK_SECONDS = 3_600.0
_COPY_SECONDS = 1_800.0
_BACKOFF = Backoff(10.0, 1_800.0)


def recovery_digest(view: View) -> str:
    """Return a digest of what a restored state needs to find its volumes and images, or "" without a target. Pure."""
    target = read_target(view)
    if target is None:
        return ""
    secret = view.stored("Secret", TARGET_KEY.namespace, target.secret)
    volumes = view.derived(frozenset({"PersistentVolume", "PersistentVolumeClaim"}), _backed_up_volumes)
    images = sorted(digest for digest, state in read_image_record(view).images.items() if state.is_backed_up)
    operation = view.derived(frozenset({STORED_KIND}), _last_operation_revision)
    facts = (target.address, target.since.isoformat(), secret and secret.revision, volumes, images, operation)
    return hashlib.sha256(repr(facts).encode()).hexdigest()[:16]


def _last_operation_revision(view: View) -> int:
    """Return the revision at which an operation last finished changing something."""
    ended = (each for each in operations_in(view) if each.is_finished and each.status.committed)
    return max((int(each.obj.metadata.resource_version or 0) for each in ended), default=0)


def _backed_up_volumes(view: View) -> list[tuple[str, str, bool]]:
    """Return the volumes that may have backups. A rescued claim changes the result, just as its deletion did."""

    def is_claimed(volume: PersistentVolume) -> bool:
        claim = claim_of(view, volume)
        return claim is not None and claim.metadata.deletion_timestamp is None

    volumes = (each for each in view.list(PersistentVolume) if read_backup_status(each).last or earlier_uids(each))
    return sorted((each.metadata.uid, node_of(each), is_claimed(each)) for each in volumes)


async def keep_target_copies(keeper: BackupManager, owner: TargetOwner, clock: Clock) -> None:
    """Keep the cluster state in the target up to date, forever."""

    def triggers() -> tuple[str, bool, Ownership, object]:
        view = keeper.store.view()
        return recovery_digest(view), keeper.store.leads, read_ownership(view), keeper.status.newest

    retry_seconds = 0.0
    while True:
        handled, pause_seconds = triggers(), _CHECK_SECONDS
        digest, leads, ownership, _ = handled
        target = read_target(keeper.store.view())
        if target is None or ownership != OWNED:
            keeper.report_target(None)
            keeper.uploaded_digest = ""  # another cluster may upload its state
        elif problem := await _try_copying(
            keeper, owner, clock, is_outdated=leads and digest != keeper.uploaded_digest
        ):
            get_logger().warning("cannot copy backups", target=target.address, reason=problem)
            keeper.report_target(CopyStatus(target=target.address, problem=f"{target.address}: {problem}"))
            pause_seconds = retry_seconds = _BACKOFF.following(retry_seconds)
        elif problem is None:
            continue
        else:
            keeper.report_target(CopyStatus(target=target.address, at=clock.now()))
            retry_seconds, keeper.uploaded_digest = 0.0, digest if leads else ""
        with trio.move_on_after(pause_seconds):
            while True:
                await trio.sleep(_POLL_SECONDS)
                if triggers() != handled:
                    break


async def _try_copying(keeper: BackupManager, owner: TargetOwner, clock: Clock, *, is_outdated: bool) -> str | None:
    """Return why the copy failed, or "". Return None if it was abandoned because the target has changed."""
    target = read_target(keeper.store.view())
    problem: str | None = f"the copy did not finish within {_COPY_SECONDS / 60:.0f} minutes"

    async def copy() -> None:
        nonlocal problem
        try:
            await _copy(keeper, owner, clock, is_outdated=is_outdated)
            problem = ""
        except (Orchestr8Error, OSError) as error:
            problem = str(error)
        scope.cancel()

    with trio.move_on_after(_COPY_SECONDS) as scope:
        async with trio.open_nursery() as nursery:
            nursery.start_soon(copy)
            # Only one upload runs at a time, so one to a target that is gone would keep the next from being set.
            while True:
                await trio.sleep(_POLL_SECONDS)
                if read_target(keeper.store.view()) != target:
                    problem = None
                    scope.cancel()
    return problem


async def _copy(keeper: BackupManager, owner: TargetOwner, clock: Clock, *, is_outdated: bool) -> None:
    repository = target_repository(keeper.store.view(), CLUSTER_REPOSITORY)
    async with (
        cluster_repository.open_own_repository(keeper, repository) as (restic, backups),
        owner.writing(repository.address),
    ):
        local_at = keeper.status.newest_at
        if is_outdated or not backups or (local_at and past_time(backups[-1].at, clock.now()) <= local_at):
            await cluster_repository.upload_state(keeper, restic)
            if keeper.store.leads and len(backups) >= keeper.keep:
                with suppress(
                    restic_output.RepositoryLocked
                ):  # another master is uploading, and the next upload prunes
                    await restic.prune(keeper.clusters[0], Retention(last=keeper.keep, daily=keeper.keep))
