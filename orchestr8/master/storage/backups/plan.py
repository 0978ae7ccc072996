"""Decides which backups and trial restores to start, and what to keep. Pure.

Every decision follows from the volumes' annotations, so a new leader continues where the previous one stopped. An
interrupted run records nothing and is therefore still due.
"""

from __future__ import annotations

import datetime as dt
import enum
from collections.abc import Iterable, Iterator, Sequence

import msgspec

from orchestr8.api.cluster.node import Node
from orchestr8.api.storage import volume as storage
from orchestr8.api.storage.backup_policy import COMMAND, BackupPolicy, is_opted_out
from orchestr8.api.storage.backup_status import Attempt, CompletedBackup, VolumeBackupStatus, awaits_trial
from orchestr8.api.storage.volume import PersistentVolume
from orchestr8.backup.restic.messages import BackupRecord, Retention
from orchestr8.master.storage.access.serving_nodes import holds_volume, node_serving
from orchestr8.master.storage.listing import BoundClaim
from orchestr8.master.volume_rules.backup_target import read_target
from orchestr8.master.volume_rules.volume_backups import claim_of, next_backup_at, status_in
from orchestr8.store.view import View
from orchestr8.util.retries import Backoff

RUNS_MAX = 4  # in the whole cluster, because all nodes share the target and often one uplink
_VERIFY_EVERY = dt.timedelta(days=30)
# A trial restore downloads the whole backup, so the extra ones for changed databases are rationed by its size.
_TRIAL_BYTES_PER_HOUR, _TRIAL_DELAY_MAX = 1 << 30, dt.timedelta(days=7)
_KEEP_MANUAL_FOR = dt.timedelta(days=2)
_BACKUP_BACKOFF, _VERIFY_BACKOFF = Backoff(60, 3_600), Backoff(900, 86_400)


class BackupPhase(enum.Enum):
    """A command runs in a user's pod for as long as that user likes, so only the other phases take a node's turn."""

    COMMAND = enum.auto()
    BACKUP = enum.auto()
    VERIFICATION = enum.auto()


class Run(msgspec.Struct, frozen=True):
    due: dt.datetime
    bound: BoundClaim
    phase: BackupPhase

    @property
    def uid(self) -> str:
        return self.bound.volume.metadata.uid

    @property
    def namespace(self) -> str:
        return self.bound.claim.metadata.namespace

    @property
    def node(self) -> str:
        return self.bound.node.metadata.name


class Activity(msgspec.Struct):
    """The leader's memory of its work. All keys but those of ``last_turns`` are the UIDs of volumes.

    ``prepared`` has the start time of each command that has succeeded and whose backup waits for a turn.
    ``last_turns`` numbers the namespaces in the order of their latest turns.
    """

    running: dict[str, Run] = {}
    prepared: dict[str, dt.datetime] = {}
    paused: set[str] = set()
    last_turns: dict[str, int] = {}


def runs_to_start(due: Iterable[Run], activity: Activity) -> list[Run]:
    """Return the commands to start, and at most one other run for each idle node."""
    waiting: dict[str, Run] = {}
    for run in sorted(due, key=lambda run: run.due):
        if run.uid not in activity.running and run.uid not in activity.paused:
            if run.phase is BackupPhase.COMMAND and run.uid in activity.prepared:
                waiting[run.uid] = msgspec.structs.replace(run, phase=BackupPhase.BACKUP)
            waiting.setdefault(run.uid, run)
    # Each namespace prepares one backup at a time on a node, so that its dumps are fresh when they are read.
    commands = [run for run in activity.running.values() if run.phase is BackupPhase.COMMAND]
    commands += [run for run in waiting.values() if run.uid in activity.prepared]
    preparing, chosen = {(run.namespace, run.node) for run in commands}, []
    for run in waiting.values():
        if run.phase is BackupPhase.COMMAND and (run.namespace, run.node) not in preparing:
            preparing.add((run.namespace, run.node))
            chosen.append(run)
    return chosen + _next_turns([run for run in waiting.values() if run.phase is not BackupPhase.COMMAND], activity)


def _next_turns(waiting: Sequence[Run], activity: Activity) -> list[Run]:
    """Give each free turn to the namespace that has the fewest, and then to the one whose last turn is the oldest."""
    turns = [run for run in activity.running.values() if run.phase is not BackupPhase.COMMAND]
    already_running = len(turns)

    def rank(run: Run) -> tuple[int, int, dt.datetime]:
        held = sum(each.namespace == run.namespace for each in turns)
        return held, activity.last_turns.get(run.namespace, 0), run.due

    while len(turns) < RUNS_MAX:
        busy_nodes = {run.node for run in turns}
        if (best := min((run for run in waiting if run.node not in busy_nodes), key=rank, default=None)) is None:
            break
        turns.append(best)
    return turns[already_running:]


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


def is_gone(last: CompletedBackup | None, backups: Sequence[BackupRecord]) -> bool:
    """Return whether a volume's backups in the target lack its last one, and any newer one that has replaced it."""
    return last is not None and not any(each.id == last.id or each.at >= last.at for each in backups)


def due_runs(view: View, now: dt.datetime) -> Iterator[Run]:
    """Yield the first phase of each backup and trial restore that is due and can run."""
    target = read_target(view)
    if target is None:
        return
    for volume in view.list(PersistentVolume):
        claim = claim_of(view, volume)
        if claim is None or claim.status.phase != "Bound" or is_opted_out(claim.metadata.annotations):
            continue
        status = status_in(target, volume)
        backup_at = (
            _retry_at(status.failure, _BACKUP_BACKOFF) if status.failure else next_backup_at(target, volume, claim)
        )
        first_phase = BackupPhase.COMMAND if COMMAND in claim.metadata.annotations else BackupPhase.BACKUP
        for due, phase in ((backup_at, first_phase), (_next_verification_at(status), BackupPhase.VERIFICATION)):
            if due is None or due > now or not (node := node_serving(view, volume)) or obstacle(volume, node):
                continue
            # If no node holds an NFS or CSI volume, its trial restore waits for the node of the next backup.
            if phase is not BackupPhase.VERIFICATION or holds_volume(view, volume, node):
                yield Run(due, BoundClaim(claim, volume, node), phase)


def _next_verification_at(status: VolumeBackupStatus) -> dt.datetime | None:
    if status.last is None:
        return None
    if status.verified is None:
        return status.last.at
    # A new backup is the remedy for a failed trial restore, so it is tried without the backoff.
    is_newer = status.last.at > status.verified.at or status.verified.last_backup not in ("", status.last.id)
    if status.verified.error and is_newer:
        return status.last.at
    if awaits_trial(status.last, status.verified):
        delay = min(dt.timedelta(hours=status.last.size_bytes // _TRIAL_BYTES_PER_HOUR), _TRIAL_DELAY_MAX)
        return max(status.last.at, status.verified.at + delay)
    return _retry_at(status.verified, _VERIFY_BACKOFF) if status.verified.error else status.verified.at + _VERIFY_EVERY


def _retry_at(failure: Attempt, backoff: Backoff) -> dt.datetime:
    return failure.at + dt.timedelta(seconds=backoff.after(failure.failures))
