"""Judges how much of a volume's data the loss of its node would cost. Pure.

Only transitions are stored. A volume without a recorded change had none at the leader's last check, and one that the
leader cannot check is recorded as changed.
"""

from __future__ import annotations

import datetime as dt

from orchestr8.api.cluster.node import AWAITS_HOST, Node
from orchestr8.api.cluster.upgrade_gate import Feature, describe_missing_upgrade, node_versions
from orchestr8.api.storage.backup_policy import COMMAND, SCHEDULE, is_opted_out
from orchestr8.api.storage.backup_status import ArchiveStatus, VolumeBackupStatus
from orchestr8.api.storage.claim import PersistentVolumeClaim
from orchestr8.api.storage.layout import BTRFS, layout_of
from orchestr8.api.storage.volume import RESTORE_PENDING, PersistentVolume, is_locally_provisioned
from orchestr8.applications.databases.engines import POSTGRES
from orchestr8.applications.databases.objects import ENGINE_LABEL
from orchestr8.master.volume_rules.matching import node_holding
from orchestr8.store.view import View
from orchestr8.util.clock import past_time

_ARCHIVE_LAG = dt.timedelta(minutes=1)


def is_continuous(view: View, volume: PersistentVolume, claim: PersistentVolumeClaim) -> bool:
    """Return whether the volume is backed up after each change, instead of on a schedule.

    A backup command or a server's own copy costs too much for that, and PostgreSQL has its archive.
    """
    annotations, engine = claim.metadata.annotations, claim.metadata.labels.get(ENGINE_LABEL)
    if not is_locally_provisioned(volume) or is_opted_out(annotations) or COMMAND in annotations:
        return False
    if (engine == POSTGRES or layout_of(volume).fs_type != BTRFS) if engine else SCHEDULE in annotations:
        return False
    return not describe_missing_upgrade(Feature.CONTINUOUS_BACKUPS, node_versions([_node_of(view, volume)]))


def has_idle_archive(status: VolumeBackupStatus, claim: PersistentVolumeClaim) -> bool:
    """Return whether a database has written nothing since shortly after its last backup, so that it needs no other."""
    archive, last = status.archive, status.last
    if archive is None or last is None or COMMAND in claim.metadata.annotations:
        return False
    return bool(archive.idle_head and archive.ranges) and not archive.late_since and _continues(archive, last.at)


def saved_until(
    view: View, volume: PersistentVolume, claim: PersistentVolumeClaim, status: VolumeBackupStatus, now: dt.datetime
) -> dt.datetime | None:
    """Return the time up to which the target has every write, or None without a backup."""
    if status.last is None:
        return None
    known = [status.last.at]
    heard_at = _last_heard(view, volume, now)
    if status.archive is not None and not is_opted_out(claim.metadata.annotations):
        known += _archived_until(status.archive, status.last.at, heard_at)
    elif (watch := status.watch) is not None:
        known += (past_time(each, now) for each in (watch.at, watch.unsaved_since))
        if watch.unsaved_since is None and heard_at is not None and is_continuous(view, volume, claim):
            known.append(heard_at - watch.check_lag)
    return max(known)


def _archived_until(archive: ArchiveStatus, base_at: dt.datetime, heard_at: dt.datetime | None) -> list[dt.datetime]:
    if not archive.ranges:
        return []
    end = archive.ranges[-1][1]
    if heard_at is None or not _continues(archive, base_at):
        return [end]
    return [end, min(heard_at - _ARCHIVE_LAG, archive.late_since or heard_at)]


def _continues(archive: ArchiveStatus, base_at: dt.datetime) -> bool:
    """After a restart or a gap, newer WAL is of no use until the next backup."""
    return bool(archive.epoch) and not any(at and at > base_at for at in (archive.base_due_at, archive.lost_at))


def _last_heard(view: View, volume: PersistentVolume, now: dt.datetime) -> dt.datetime | None:
    """Return None if that is unknown, as in a restored state."""
    node = _node_of(view, volume)
    if node is None or RESTORE_PENDING in volume.metadata.annotations:
        return None
    if node.is_ready:
        return now
    changes = (each.last_transition_time for each in node.status.conditions if each.type == "Ready")
    return None if AWAITS_HOST in node.metadata.annotations else next(changes, None)


def _node_of(view: View, volume: PersistentVolume) -> Node | None:
    return node_holding(volume, view.list(Node))
