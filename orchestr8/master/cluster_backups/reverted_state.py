"""Prepares a restored state for a target that was returned to an earlier time."""

from __future__ import annotations

import datetime as dt

from orchestr8.api.meta import with_metadata
from orchestr8.api.storage.volume import RESTORE_PENDING, RESTORE_REPLACES, PersistentVolume
from orchestr8.errors import from_code
from orchestr8.master.state.batches import put
from orchestr8.master.volume_rules.backup_lock import BackupLock
from orchestr8.master.volume_rules.backup_target import lock_writes, read_lock
from orchestr8.store.command import Txn, encode_batch
from orchestr8.store.state import State


def mark_reverted(state: State, now: dt.datetime) -> None:
    """Lock everything again, and replace the data that nodes have, which is an intruder's or from a wrong time."""
    view = state.view()
    pending = (each for each in view.list(PersistentVolume) if RESTORE_PENDING in each.metadata.annotations)
    writes = [
        put(with_metadata(each, annotations={**each.metadata.annotations, RESTORE_REPLACES: "true"}))
        for each in pending
    ]
    if lock := read_lock(view):
        fresh = BackupLock(days=lock.days, set_at=now, since=now, is_reverted=True, obstacle=lock.obstacle)
        writes += lock_writes(view, fresh)[1]
    for write in writes:
        (result,) = state.apply(encode_batch([Txn("", (), (write,))]))
        if result.error:
            raise from_code(result.error, result.message)
