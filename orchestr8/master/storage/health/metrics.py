"""Write the series that describe each claim's backups, its copies and whether its data is available."""

from __future__ import annotations

import datetime as dt
from collections.abc import Collection, Iterable

import trio

from orchestr8.api.storage.redundancy import as_replicated
from orchestr8.api.storage.volume import node_of
from orchestr8.master.apiserver.deps import FeatureDeps
from orchestr8.master.storage.health.availability import unavailable_data
from orchestr8.master.storage.health.backups import ClaimedVolume, claimed_volumes
from orchestr8.master.storage.health.failover import FAILOVER_REASONS
from orchestr8.master.volume_rules.volume_backups import backup_health
from orchestr8.problems import Problem
from orchestr8.store.view import View
from orchestr8.util.exposition import Exposition

_CLAIMS_PER_CHECKPOINT = 50  # a few milliseconds of work


async def volume_series(deps: FeatureDeps, problems: Iterable[Problem]) -> bytes:
    now, series = deps.clock.now(), Exposition("orchestr8")
    at_risk = {each.hurts for each in problems if each.reason in FAILOVER_REASONS}
    for number, claimed in enumerate(claimed_volumes(deps.store.view()).values(), 1):
        write_volume(series, deps.store.view(), claimed, now)
        write_replication(series, claimed, at_risk)
        if number % _CLAIMS_PER_CHECKPOINT == 0:
            await trio.lowlevel.checkpoint()
    return series.text()


def write_volume(series: Exposition, view: View, claimed: ClaimedVolume, now: dt.datetime) -> None:
    labels = {"namespace": claimed.namespace, "persistentvolumeclaim": claimed.claim}
    health = backup_health(view, claimed.volume, now)
    series.add({**labels, "state": health.state}, orchestr8_volume_backup_state=1)
    if health.last is not None:
        series.add(
            labels,
            orchestr8_volume_backup_age_seconds=_seconds_since(health.last.at, now),
            orchestr8_volume_at_risk_seconds=_seconds_since(health.saved_until or health.last.at, now),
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
        orchestr8_volume_at_risk_seconds="Age of the oldest write that the backup target may lack.",
        orchestr8_volume_backup_size_bytes="Size of the data in the last successful backup.",
        orchestr8_volume_backup_live_copy="1 if the last backup was read from live files, 0 if from a snapshot.",
        orchestr8_volume_verification_age_seconds="Time since the last trial restore.",
        orchestr8_volume_verification_success="1 if the last trial restore passed.",
        orchestr8_volume_unavailable="1 if the claim's data cannot be used. restore_to is a node that can take it.",
    )


def write_replication(series: Exposition, claimed: ClaimedVolume, at_risk: Collection[str]) -> None:
    """``at_risk`` holds the subjects of the cluster's warnings about failover."""
    if (volume := as_replicated(claimed.volume)) is None:
        return
    labels = {"namespace": claimed.namespace, "persistentvolumeclaim": claimed.claim}
    series.add({**labels, "state": volume.status.state}, orchestr8_volume_replication_state=1)
    series.add(labels, orchestr8_volume_current_copies=len(volume.record.current))
    series.add(labels, orchestr8_volume_failover_at_risk=int(volume.is_protected and claimed.subject in at_risk))
    series.describe(
        orchestr8_volume_failover_at_risk="1 if the volume is Protected, but a lost host could leave its pods down.",
        orchestr8_volume_replication_state="1 for the current state of the claim's replicated volume.",
        orchestr8_volume_current_copies="Number of copies that have every acknowledged write.",
    )


def _seconds_since(moment: dt.datetime, now: dt.datetime) -> int:
    return max(0, int((now - moment).total_seconds()))
