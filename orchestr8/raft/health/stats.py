"""Collect what a master's store holds in memory and on disk, for `orchestr8 status` and for metrics."""

from __future__ import annotations

from bisect import bisect_left
from collections import deque
from dataclasses import dataclass

from orchestr8.raft.driver import Driver
from orchestr8.raft.health.disk_reserve import DiskReserve
from orchestr8.raft.membership.replaced import Replacement
from orchestr8.raft.transport import PeerTransport


@dataclass(frozen=True, slots=True)
class AuditStatus:
    """Summarise the last comparison of the masters' states: where, how long ago, and who differs (see audit.py)."""

    index: int
    seconds_ago: float
    differing: tuple[str, ...]
    undecided: tuple[str, ...]

    @property
    def differs(self) -> bool:
        return bool(self.differing or self.undecided)


@dataclass(frozen=True, slots=True)
class StaleDisk:
    """Describe a master that started with an old copy of its disk.

    Its log ended at ``last_index`` although it had acknowledged entries up to ``acknowledged_index``; ``is_behind``
    tells whether it still does.
    """

    name: str
    last_index: int
    acknowledged_index: int
    is_behind: bool


@dataclass(frozen=True, slots=True)
class RaftStatus:
    """Hold what `orchestr8 status` shows of one master. ``disk_error`` is "" while the journal can be written.

    ``last_contact_seconds`` is the time since a leader was heard or a majority followed this master; whatever was
    acknowledged since then may be missing here. It is None if that never happened since the start. ``role`` is leader,
    candidate, follower, learner or removed. ``members`` maps names to addresses, ``refusal_reasons`` says why a peer
    does not let this master take part, and ``versions`` has the masters' program versions as far as known.

    ``has_kept_log``: this master's disk holds acknowledged writes that the cluster has lost. ``longer_log`` names a
    connected master with a longer log while there is no leader. ``replacement`` is set if this master was replaced.
    """

    node_id: str
    role: str
    leader: str | None
    term: int
    commit_index: int
    applied_index: int
    last_index: int
    durable_index: int
    snapshot_index: int
    revision: int
    claim: int
    members: dict[str, str]
    voters: tuple[str, ...]
    epoch: int
    refusal_reasons: dict[str, str]
    versions: dict[str, str]
    connected: tuple[str, ...]
    last_contact_seconds: float | None
    disk_error: str
    audit: AuditStatus | None = None
    stats: StoreStats | None = None
    stale_disks: tuple[StaleDisk, ...] = ()
    has_kept_log: bool = False
    longer_log: str = ""
    replacement: Replacement | None = None


@dataclass(frozen=True, slots=True)
class StoreStats:
    """Hold the sizes and timings of one master's store.

    ``store_bytes`` is the objects' JSON, as limits.STORE_BYTES counts it. ``masters_low_on_space`` names the masters
    whose disk is nearly full, this one included. ``snapshot_seconds_ago`` is None if none was made since the start.
    ``sync_*`` tell how long it took to make blocks of the journal durable; ``sync_p99_seconds`` is of the last minute,
    None with too few blocks.
    """

    objects: int
    store_bytes: int
    journal_bytes: int
    snapshot_seconds_ago: float | None
    disk_total_bytes: int
    disk_free_bytes: int
    has_reserve: bool
    low_on_space: bool
    masters_low_on_space: tuple[str, ...]
    sync_p99_seconds: float | None
    sync_counts: tuple[int, ...]
    sync_sum_seconds: float


def collect(driver: Driver, reserve: DiskReserve, sync_latency: SyncLatency, now: float) -> StoreStats:
    state, at = driver.replica.state, driver.snapshots.newest_since
    return StoreStats(
        objects=state.count,
        store_bytes=state.json_bytes,
        journal_bytes=driver.replica.journal.bytes_on_disk,
        snapshot_seconds_ago=None if at is None else now - at,
        disk_total_bytes=reserve.space.total_bytes,
        disk_free_bytes=reserve.space.free_bytes,
        has_reserve=reserve.has_reserve,
        low_on_space=reserve.low_on_space,
        masters_low_on_space=tuple(sorted(reserve.masters_low_on_space())),
        sync_p99_seconds=sync_latency.recent_p99_seconds(now),
        sync_counts=tuple(sync_latency.counts),
        sync_sum_seconds=sync_latency.sum_seconds,
    )


BOUNDS_SECONDS = (0.001, 0.0025, 0.005, 0.01, 0.025, 0.05, 0.1, 0.25, 0.5, 1.0, 2.5)
_RECENT_SAMPLES = 512
_RECENT_SECONDS = 60.0
_SAMPLES_MIN = 20  # fewer make no 99th percentile that is worth a warning


class SyncLatency:
    """Count durations by bound; the last count is of those above every bound."""

    def __init__(self) -> None:
        self.counts = [0] * (len(BOUNDS_SECONDS) + 1)
        self.sum_seconds = 0.0
        self._recent: deque[tuple[float, float]] = deque(maxlen=_RECENT_SAMPLES)

    def add(self, seconds: float, now: float) -> None:
        self.counts[bisect_left(BOUNDS_SECONDS, seconds)] += 1
        self.sum_seconds += seconds
        self._recent.append((now, seconds))

    def recent_p99_seconds(self, now: float) -> float | None:
        """Return the 99th percentile of the last minute, or None with too few samples.

        A single slow one does not count.
        """
        durations = sorted(seconds for at, seconds in self._recent if at >= now - _RECENT_SECONDS)
        return (
            durations[min(len(durations) * 99 // 100, len(durations) - 2)] if len(durations) >= _SAMPLES_MIN else None
        )


def last_contact_seconds(driver: Driver, now: float) -> float | None:
    """Return ``RaftStatus.last_contact_seconds`` alone, for every read that is answered from this master's memory."""
    seconds = max(0.0, now - driver.replica.election.last_contact)
    return seconds if seconds < float("inf") else None


def raft_status(
    driver: Driver,
    transport: PeerTransport,
    *,
    stats: StoreStats,
    audit: AuditStatus | None,
    stale_disks: tuple[StaleDisk, ...],
    has_kept_log: bool,
    longer_log: str,
    now: float,
) -> RaftStatus:
    """Return what this master reports of itself."""
    replica, newest = driver.replica, driver.snapshots.newest
    return RaftStatus(
        node_id=replica.me,
        role=replica.role,
        leader=replica.leader,
        term=replica.term,
        commit_index=replica.core.commit_index,
        applied_index=replica.applied_index,
        last_index=replica.journal.last_index,
        durable_index=replica.journal.durable_index,
        snapshot_index=newest.index if newest is not None else 0,
        revision=replica.state.revision,
        claim=replica.state.claim,
        members=replica.members.addresses,
        voters=replica.members.voters,
        epoch=replica.members.epoch,
        refusal_reasons=dict(transport.refusal_reasons),
        connected=tuple(sorted(replica.connected)),
        last_contact_seconds=last_contact_seconds(driver, now),
        disk_error=driver.disk_error,
        audit=audit,
        stats=stats,
        versions=dict(transport.versions),
        stale_disks=stale_disks,
        has_kept_log=has_kept_log,
        longer_log=longer_log,
        replacement=transport.replacement,
    )
