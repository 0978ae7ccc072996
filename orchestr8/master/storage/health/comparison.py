"""Report replicated volumes whose copies differed when they were last compared. Pure."""

from __future__ import annotations

from orchestr8.api.storage.replication import read_replication, read_status
from orchestr8.master.storage.health.backups import ClaimedVolume
from orchestr8.problems import Problem


def difference_warning(claimed: ClaimedVolume) -> Problem | None:
    """Return a warning that lasts until a comparison finds the copies equal."""
    record, status = read_replication(claimed.volume), read_status(claimed.volume)
    if record is None or status is None or status.comparison is None or not status.comparison.is_alarming:
        return None
    return Problem(
        reason="VolumeCopiesDiffered",
        cause=f"{status.comparison.describe_difference()}, so the primary's blocks were copied to the secondary",
        hurts=claimed.subject,
        remedy=f"wait a day for the next comparison; if they differ again, check the disks and the memory of nodes "
        f"{' and '.join(record.nodes)}",
        since=status.comparison.finished_at,
    )
