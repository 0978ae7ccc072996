"""The leader's jobs for volumes. Most of their code is imported only once the cluster has a volume."""

from __future__ import annotations

from collections.abc import Iterable

from orchestr8.master.apiserver.deps import ApiDeps
from orchestr8.master.operations.runner import JobSource, LeaderJob
from orchestr8.master.storage.provisioning.nas import nfs_jobs
from orchestr8.master.storage.snapshots.objects import CONTENT_KIND, SNAPSHOT_KIND
from orchestr8.master.storage.trash.undelete import undelete_jobs

_VOLUME = "PersistentVolume"
_VOLUMES_AND_CLAIMS = (_VOLUME, "PersistentVolumeClaim")
_VOLUMES_AND_SNAPSHOTS = (_VOLUME, CONTENT_KIND, SNAPSHOT_KIND)


def _backup_jobs(deps: ApiDeps) -> Iterable[LeaderJob]:
    from orchestr8.master.storage.backups.jobs import backup_jobs

    return backup_jobs(deps)


def _continuous_jobs(deps: ApiDeps) -> Iterable[LeaderJob]:
    from orchestr8.master.storage.backups.continuous.jobs import continuous_jobs

    return continuous_jobs(deps)


def _archive_jobs(deps: ApiDeps) -> Iterable[LeaderJob]:
    from orchestr8.master.storage.recovery.archiver import archive_jobs

    return archive_jobs(deps)


def _snapshot_jobs(deps: ApiDeps) -> Iterable[LeaderJob]:
    from orchestr8.master.storage.snapshots.jobs import snapshot_jobs

    return snapshot_jobs(deps)


def _pending_restore_jobs(deps: ApiDeps) -> Iterable[LeaderJob]:
    from orchestr8.master.storage.transfer.pending_restores import pending_restore_jobs

    return pending_restore_jobs(deps)


def _orphaned_lock_jobs(deps: ApiDeps) -> Iterable[LeaderJob]:
    from orchestr8.master.storage.access.orphaned_locks import orphaned_lock_jobs

    return orphaned_lock_jobs(deps)


STORAGE_JOBS = (
    JobSource("a volume backup", _backup_jobs, subjects=(_VOLUME,)),
    JobSource("a continuous backup", _continuous_jobs, subjects=(_VOLUME,)),
    JobSource("a WAL archive", _archive_jobs, (_VOLUME,), subjects=(_VOLUME,)),
    JobSource("a volume operation", _snapshot_jobs, _VOLUMES_AND_SNAPSHOTS, subjects=_VOLUMES_AND_SNAPSHOTS),
    JobSource("the provisioning of an NFS volume", nfs_jobs, (_VOLUME,)),
    JobSource("a restore from the trash", undelete_jobs, _VOLUMES_AND_CLAIMS, subjects=_VOLUMES_AND_CLAIMS),
    JobSource("a pending restore", _pending_restore_jobs, (_VOLUME, "Node"), subjects=(_VOLUME,)),
    JobSource("an interrupted operation", _orphaned_lock_jobs, subjects=(_VOLUME,)),
)
