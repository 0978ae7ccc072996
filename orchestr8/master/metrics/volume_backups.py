"""Write the series that describe each claim's backups and whether its data is available. Pure."""

from __future__ import annotations

import datetime as dt

from orchestr8.api.storage.volume import node_of
from orchestr8.master.state.volume_backups import backup_health
from orchestr8.master.volume_health.availability import unavailable_data
from orchestr8.master.volume_health.backups import ClaimedVolume
from orchestr8.store.view import View
from orchestr8.util.exposition import Exposition


def write_volume(series: Exposition, view: View, claimed: ClaimedVolume, now: dt.datetime) -> None:
    labels = {"namespace": claimed.namespace, "persistentvolumeclaim": claimed.claim}
    health = backup_health(view, claimed.volume, now)
    series.add({**labels, "state": health.state}, orchestr8_volume_backup_state=1)
    if health.last is not None:
        series.add(
            labels,
            orchestr8_volume_backup_age_seconds=_seconds_since(health.last.at, now),
            orchestr8_volume_backup_size_bytes=health.last.size_bytes,
            orchestr8_volume_backup_live_copy=int(health.last.is_live_copy),
        )
    if health.verified is not None:
        series.add(
            labels,
            orchestr8_volume_verification_age_seconds=_seconds_since(health.verified.at, now),
            orchestr8_volume_verification_success=int(not health.verified.error),
        )
    if (found := unavailable_data(view, claimed, now)) is not None:
        details = {"node": node_of(claimed.volume), "reason": found.problem.reason, "restore_to": found.restore_to}
        series.add(labels | details, orchestr8_volume_unavailable=1)
    series.describe(
        orchestr8_volume_backup_state="1 for the current state of the claim's backups.",
        orchestr8_volume_backup_age_seconds="Age of the claim's last successful backup.",
        orchestr8_volume_backup_size_bytes="Size of the data in the last successful backup.",
        orchestr8_volume_backup_live_copy="1 if the last backup was read from live files, 0 if from a snapshot.",
        orchestr8_volume_verification_age_seconds="Time since the last trial restore.",
        orchestr8_volume_verification_success="1 if the last trial restore passed.",
        orchestr8_volume_unavailable="1 if the claim's data cannot be used. restore_to is a node that can take it.",
    )


def _seconds_since(moment: dt.datetime, now: dt.datetime) -> int:
    return max(0, int((now - moment).total_seconds()))
