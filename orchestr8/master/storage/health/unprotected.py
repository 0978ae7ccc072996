"""Report data that the backups leave out although nobody has excluded it. Pure."""

from __future__ import annotations

import datetime as dt
from collections.abc import Iterator
from shlex import quote

from orchestr8.api.storage.backup_policy import ENABLED
from orchestr8.api.storage.unprotected_data import UNSUPPORTED, UnprotectedData
from orchestr8.master.volume_rules.backup_target import read_target
from orchestr8.master.volume_rules.unprotected import all_unprotected
from orchestr8.problems import Problem, affected_object
from orchestr8.store.view import View


def exclusion_command(data: UnprotectedData) -> str:
    return (
        f"orchestr8 annotate {quote(data.workload or f'pvc/{data.claim}')} -n {data.namespace} --overwrite "
        f"{ENABLED}=false"
    )


def unprotected_problems(view: View, now: dt.datetime) -> Iterator[Problem]:
    """A cluster without a target expects no backups, and no claim could replace what a DaemonSet keeps on each node."""
    for each in all_unprotected(view) if read_target(view) else ():
        if each.reason == UNSUPPORTED and not each.is_per_node:
            kind, _, name = (each.workload or f"PersistentVolumeClaim/{each.claim}").partition("/")
            yield Problem(
                reason="DataNotBackedUp",
                cause=f"its data is in no backup: {each.place} ({each.why}). To protect it, keep it in a claim of the "
                "class disk or local",
                hurts=affected_object(kind, each.namespace, name),
                remedy=f"{exclusion_command(each)}  # only if it needs no backup, or another tool makes one",
                lasting=True,
            )
