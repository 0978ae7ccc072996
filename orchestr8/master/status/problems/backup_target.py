"""Report that the cluster does not own its backup target, or that the lock on it does not hold. Pure."""

from __future__ import annotations

import datetime as dt
from collections.abc import Iterator

from orchestr8.backup.ownership import FOREIGN, OWNED
from orchestr8.master.volume_rules.backup_target import (
    explain_ownership,
    read_lock,
    read_ownership,
    read_target,
    set_again_command,
)
from orchestr8.problems import CLUSTER, FAILURE, WARNING, Problem, Severity
from orchestr8.store.view import View


def unowned_target(view: View) -> Iterator[Problem]:
    if (ownership := read_ownership(view)) != OWNED:
        cause, remedy = explain_ownership(read_target(view), ownership)
        severity: Severity = FAILURE if ownership == FOREIGN else WARNING
        yield Problem(reason="BackupTargetNotOwned", cause=cause, hurts=CLUSTER, remedy=remedy, severity=severity)


def lock_problems(view: View, now: dt.datetime) -> Iterator[Problem]:
    target, lock = read_target(view), read_lock(view)
    if target is None or lock is None or read_ownership(view) != OWNED:
        return
    command = set_again_command(target)
    if lock.weakened_at:
        yield Problem(
            reason="BackupLockWeakened",
            cause="the lock on new backups was weakened: somebody with the target's keys has removed or shortened the "
            "bucket's default retention. The leader puts it back if it can",
            hurts=CLUSTER,
            remedy=f"{command}  # unless you made that change, first replace the keys: an intruder may have them",
            severity=FAILURE,
            since=lock.weakened_at,
        )
    if lock.is_overdue(now):
        until = lock.locked_until
        risk = f"backups can be deleted from {until:%Y-%m-%d %H:%M} UTC" if until else "older backups can be deleted"
        yield Problem(
            reason="BackupLockNotRenewed",
            cause=f"the lock on the backups is not being renewed, so {risk}: {lock.error or 'no renewal has finished'}",
            hurts=CLUSTER,
            remedy=f"{command}  # this tests the bucket and its keys, and renews the lock",
            severity=FAILURE,
            since=lock.due_at,
        )
    if lock.leak:
        yield Problem(
            reason="BackupVersionsNotRemoved",
            cause=f"pruning frees no space in the backup target: {lock.leak}",
            hurts=CLUSTER,
            remedy=f"{command}  # first allow its keys s3:DeleteObjectVersion",
        )
