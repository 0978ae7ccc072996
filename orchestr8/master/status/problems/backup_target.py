"""Report that the cluster does not own its backup target. Pure."""

from __future__ import annotations

from collections.abc import Iterator

from orchestr8.backup.ownership import FOREIGN, OWNED
from orchestr8.master.volume_rules.backup_target import explain_ownership, read_ownership, read_target
from orchestr8.problems import CLUSTER, FAILURE, WARNING, Problem, Severity
from orchestr8.store.view import View


def unowned_target(view: View) -> Iterator[Problem]:
    if (ownership := read_ownership(view)) != OWNED:
        cause, remedy = explain_ownership(read_target(view), ownership)
        severity: Severity = FAILURE if ownership == FOREIGN else WARNING
        yield Problem(reason="BackupTargetNotOwned", cause=cause, hurts=CLUSTER, remedy=remedy, severity=severity)
