"""The types of operations that users can request. The leader imports this module for its first operation."""

from __future__ import annotations

from functools import partial

from orchestr8.api.cluster.drain import DRAIN
from orchestr8.api.operation import BACKUP, DATABASE_UPGRADE, MOVE, NODE_RESTORE, RELEASE, RESTORE, REWIND, WATCH
from orchestr8.master.applications.release import perform_release
from orchestr8.master.applications.undo import undo_release
from orchestr8.master.applications.watch import perform_watch
from orchestr8.master.clones.operation import perform_clone, undo_clone
from orchestr8.master.clones.request import CLONE
from orchestr8.master.databases.upgrade import perform_upgrade, undo_upgrade
from orchestr8.master.drain.operation import perform_drain, undo_drain
from orchestr8.master.node_restore.fencing import unfence_step
from orchestr8.master.node_restore.operation import perform_node_restore, undo_node_restore
from orchestr8.master.operations.declarations import (
    declare_backup,
    declare_clone,
    declare_drain,
    declare_release,
    declare_replacement,
    declare_rewind,
    declare_upgrade,
    declare_watch,
)
from orchestr8.master.operations.requested import OperationType
from orchestr8.master.past.operation import perform_rewind, undo_rewind
from orchestr8.master.status.operation_checks import perform_and_confirm, undo_and_confirm
from orchestr8.master.storage.access.lock_steps import release_all_step
from orchestr8.master.storage.backups.jobs import perform_backup
from orchestr8.master.storage.transfer.manager import undo_replacement
from orchestr8.master.storage.transfer.move import perform_move
from orchestr8.master.storage.transfer.restore import perform_restore


def _confirmed(kind: OperationType) -> OperationType:
    """Wrap a type that stops pods. It ends by storing its result, and succeeds only after a check."""
    return kind._replace(perform=partial(perform_and_confirm, kind), undo=partial(undo_and_confirm, kind))


OPERATION_TYPES = {
    BACKUP: OperationType(perform_backup, declare_backup),
    RESTORE: _confirmed(OperationType(perform_restore, declare_replacement, undo_replacement, release_all_step)),
    MOVE: _confirmed(OperationType(perform_move, declare_replacement, undo_replacement, release_all_step)),
    RELEASE: OperationType(perform_release, declare_release, undo_release),  # it checks by itself
    WATCH: OperationType(perform_watch, declare_watch, undo_release, is_cluster_wide=True),  # it takes no turn
    DRAIN: OperationType(perform_drain, declare_drain, undo_drain, is_cluster_wide=True),
    DATABASE_UPGRADE: _confirmed(OperationType(perform_upgrade, declare_upgrade, undo_upgrade)),
    REWIND: _confirmed(OperationType(perform_rewind, declare_rewind, undo_rewind, release_all_step)),
    # Its restores declare what they use, in their own namespaces.
    NODE_RESTORE: OperationType(
        perform_node_restore, lambda *_: (), undo_node_restore, unfence_step, is_cluster_wide=True
    ),
    CLONE: OperationType(perform_clone, declare_clone, undo_clone),
}
