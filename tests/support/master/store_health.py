"""Sample statistics of a healthy store."""

from __future__ import annotations

from orchestr8.raft.health.stats import StoreStats

HELD = StoreStats(
    objects=10,
    store_bytes=5_000,
    journal_bytes=70_000,
    snapshot_seconds_ago=12.34,
    disk_total_bytes=10 << 30,
    disk_free_bytes=9 << 30,
    has_reserve=True,
    low_on_space=False,
    masters_low_on_space=(),
    sync_p99_seconds=0.004,
    sync_counts=(1, 2, 3, 0, 0, 0, 0, 0, 0, 0, 0, 1),
    sync_sum_seconds=3.5,
)
