"""Describe WAL archives, and report those that are late or have a gap. Pure."""

from __future__ import annotations

import datetime as dt
from collections.abc import Iterator
from itertools import pairwise

from orchestr8.api.machinery.columns import age
from orchestr8.api.storage.backup_status import VolumeBackupStatus
from orchestr8.problems import Problem

DELAYED = "ArchiveDelayed"
_REPORTED_DELAY = dt.timedelta(seconds=90)  # one failed upload, as during a restart, sends no alert


def archive_problems(subject: str, arguments: str, status: VolumeBackupStatus, now: dt.datetime) -> Iterator[Problem]:
    if (archive := status.archive) is None:
        return
    if archive.late_since is not None and now - archive.late_since >= _REPORTED_DELAY:
        why = archive.error or "the database writes faster than the node can upload"
        cause = f"its WAL archive is {age(archive.late_since, now)} behind; a lost host would cost those writes: {why}"
        remedy = "orchestr8 backup target show  # and check that the volume's node can write to the target"
        yield Problem(reason=DELAYED, cause=cause, hurts=subject, remedy=remedy, since=archive.late_since)
    if archive.lost_at is not None and (status.last is None or status.last.at < archive.lost_at):
        cause = "its WAL archive has a gap until the next backup; the volume lacked space for the pending WAL"
        yield Problem(reason="ArchiveGap", cause=cause, hurts=subject, remedy=f"orchestr8 volume backup {arguments}")


def describe_archive(status: VolumeBackupStatus) -> str:
    """Say what the archive of a lost volume can restore, as a phrase that follows "has", or return ""."""
    if (archive := status.archive) is None or status.last is None or not archive.ranges:
        return ""
    # After these events, newer WAL is of no use until the next backup.
    if not archive.epoch or any(at and at > status.last.at for at in (archive.base_due_at, archive.lost_at)):
        reach = f"its writes until at least {archive.ranges[-1][1]:%F %T} UTC"
    elif archive.late_since is not None:
        reach = f"its writes until about {archive.late_since:%F %T} UTC"
    else:
        reach = "all but the last minute of its writes"
    return f"a WAL archive that can restore {reach}"


def describe_gap(claim: str, status: VolumeBackupStatus) -> str:
    """Describe the newest gap. Once it has ended nothing can fill it, so it is a fact and not a problem."""
    for (_, start), (end, _) in list(pairwise(status.archive.ranges if status.archive else ()))[-1:]:
        return f"the WAL archive of {claim} has a gap of {age(start, end)} after {start:%F %T} UTC"
    return ""
