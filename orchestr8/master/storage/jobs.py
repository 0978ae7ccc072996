"""The storage work of the leader: the types of operations that users request, and the work that volumes call for."""

from __future__ import annotations

from orchestr8.api.operation import BACKUP, MOVE, RESTORE, ROLLBACK
from orchestr8.master.operations.declarations import declare_backup, declare_replacement, declare_rollback
from orchestr8.master.operations.requested import OperationType
from orchestr8.master.operations.runner import JobSource
from orchestr8.master.storage.access.lock_steps import release_all_step
from orchestr8.master.storage.backups.jobs import backup_jobs, perform_backup
from orchestr8.master.storage.provisioning.nas import nfs_jobs
from orchestr8.master.storage.recovery.archiver import archive_jobs
from orchestr8.master.storage.rollback.runner import orphaned_lock_jobs, perform_rollback, undo_rollback
from orchestr8.master.storage.snapshots.jobs import snapshot_jobs
from orchestr8.master.storage.snapshots.objects import CONTENT_KIND, SNAPSHOT_KIND
from orchestr8.master.storage.transfer.manager import undo_replacement
from orchestr8.master.storage.transfer.move import perform_move
from orchestr8.master.storage.transfer.pending_restores import pending_restore_jobs
from orchestr8.master.storage.transfer.restore import perform_restore
from orchestr8.master.storage.trash.undelete import undelete_jobs

_VOLUME = "PersistentVolume"
_VOLUMES_AND_CLAIMS = (_VOLUME, "PersistentVolumeClaim")
_VOLUMES_AND_SNAPSHOTS = (_VOLUME, CONTENT_KIND, SNAPSHOT_KIND)


STORAGE_OPERATIONS = {
    BACKUP: OperationType(perform_backup, declare_backup),
    RESTORE: OperationType(perform_restore, declare_replacement, undo_replacement, release_all_step),
    MOVE: OperationType(perform_move, declare_replacement, undo_replacement, release_all_step),
    ROLLBACK: OperationType(perform_rollback, declare_rollback, undo_rollback, release_all_step),
}
STORAGE_JOBS = (
    JobSource("a volume backup", backup_jobs, subjects=(_VOLUME,)),
    JobSource("a WAL archive", archive_jobs, (_VOLUME,), subjects=(_VOLUME,)),
    JobSource("a volume operation", snapshot_jobs, _VOLUMES_AND_SNAPSHOTS, subjects=_VOLUMES_AND_SNAPSHOTS),
    JobSource("the provisioning of an NFS volume", nfs_jobs, (_VOLUME,)),
    JobSource("a restore from the trash", undelete_jobs, _VOLUMES_AND_CLAIMS, subjects=_VOLUMES_AND_CLAIMS),
    JobSource("a pending restore", pending_restore_jobs, (_VOLUME, "Node"), subjects=(_VOLUME,)),
    JobSource("an interrupted operation", orphaned_lock_jobs, subjects=(_VOLUME,)),
)
