"""Decides which backups and trial restores to start, and what to keep. Pure.

Every decision follows from the volumes' annotations, so a new leader continues where the previous one stopped. An
interrupted run records nothing and is therefore still due.
"""

from __future__ import annotations

import datetime as dt
from collections.abc import Collection, Iterator, Sequence

import msgspec

from orchestr8.api.cluster.node import Node
from orchestr8.api.storage import volume as storage
from orchestr8.api.storage.backup_policy import BackupPolicy, is_opted_out
from orchestr8.api.storage.backup_status import Attempt, VolumeBackupStatus
from orchestr8.api.storage.volume import PersistentVolume
from orchestr8.backup.restic.messages import BackupRecord, Retention
from orchestr8.master.state.backup_target import read_target
from orchestr8.master.state.volume_backups import claim_of, next_backup_at, status_in
from orchestr8.master.volumes.listing import BoundClaim
from orchestr8.master.volumes.serving_nodes import node_serving
from orchestr8.store.view import View

RUNS_MAX = 4  # in the whole cluster, because all nodes share the target and often one uplink
_VERIFY_EVERY = dt.timedelta(days=30)
_KEEP_MANUAL_FOR = dt.timedelta(days=2)
# The delay after the first failure, and the limit up to which it doubles.
_BACKUP_RETRY = dt.timedelta(minutes=1), dt.timedelta(hours=1)
_VERIFY_RETRY = dt.timedelta(minutes=15), dt.timedelta(days=1)


class Run(msgspec.Struct, frozen=True):
    due: dt.datetime
    bound: BoundClaim
    is_verification: bool = False


def runs_to_start(view: View, busy_nodes: Collection[str], now: dt.datetime) -> list[Run]:
    """Return at most one run for each idle node, the most overdue first."""
    chosen: dict[str, Run] = {}
    for run in sorted(_due_runs(view, now), key=lambda run: run.due):
        node = run.bound.node.metadata.name
        if node not in busy_nodes and len(busy_nodes) + len(chosen) < RUNS_MAX:
            chosen.setdefault(node, run)
    return list(chosen.values())


def obstacle(volume: PersistentVolume, node: Node) -> str:
    """Return why the volume must not be backed up now, or ""."""
    annotations = volume.metadata.annotations
    if storage.RESTORE_PENDING in annotations:
        return "its data is waiting to be restored"
    if storage.BUSY in annotations:
        return "its data is being restored or moved"
    if storage.DIRECTORY_CREATED not in annotations and volume.spec.csi is None:
        return "its volume has not been created on the node yet"
    if volume.metadata.deletion_timestamp is not None:
        return "its volume is being deleted"
    return "" if node.is_ready else f"node {node.metadata.name} is not ready"


def retention(policy: BackupPolicy, backups: Sequence[BackupRecord], now: dt.datetime) -> Retention:
    """Return what to keep of one volume's backups.

    restic keeps only the last backup of each day, which would drop a manual backup made just before a risky change.
    ``last`` is therefore raised until it covers every recent manual backup.
    """
    keep = Retention(**(policy.keep or {}))
    recent = [each.at for each in backups if each.is_manual and now - each.at < _KEEP_MANUAL_FOR]
    covered = sum(each.at >= min(recent) for each in backups) if recent else 1
    return msgspec.structs.replace(keep, last=max(keep.last, covered))


def _due_runs(view: View, now: dt.datetime) -> Iterator[Run]:
    target = read_target(view)
    if target is None:
        return
    for volume in view.list(PersistentVolume):
        claim = claim_of(view, volume)
        if claim is None or claim.status.phase != "Bound" or is_opted_out(claim.metadata.annotations):
            continue
        status = status_in(target, volume)
        backup_at = (
            _retry_at(status.failure, *_BACKUP_RETRY) if status.failure else next_backup_at(target, volume, claim)
        )
        for due, is_verification in ((backup_at, False), (_next_verification_at(status), True)):
            if due is not None and due <= now and (node := node_serving(view, volume)) and not obstacle(volume, node):
                yield Run(due, BoundClaim(claim, volume, node), is_verification)


def _next_verification_at(status: VolumeBackupStatus) -> dt.datetime | None:
    if status.last is None:
        return None
    # A new backup is the remedy for a failed trial restore, so it is tried without the backoff.
    if status.verified is None or (status.verified.error and status.last.at > status.verified.at):
        return status.last.at
    return _retry_at(status.verified, *_VERIFY_RETRY) if status.verified.error else status.verified.at + _VERIFY_EVERY


def _retry_at(failure: Attempt, first: dt.timedelta, longest: dt.timedelta) -> dt.datetime:
    return failure.at + min(first * (1 << min(max(failure.failures - 1, 0), 16)), longest)
