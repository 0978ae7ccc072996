"""Write the series that describe the copies of a replicated claim. Pure."""

from __future__ import annotations

from collections.abc import Collection

from orchestr8.api.storage.redundancy import as_replicated
from orchestr8.master.volume_health.backups import ClaimedVolume
from orchestr8.util.exposition import Exposition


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
