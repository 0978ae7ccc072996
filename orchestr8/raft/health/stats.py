"""Status and statistics of a master's store, for `orchestr8 status` and for metrics."""

from __future__ import annotations

from bisect import bisect_left
from collections import deque
from dataclasses import dataclass, field

from orchestr8 import limits
from orchestr8.raft.driver import Driver
from orchestr8.raft.health.disk_reserve import DiskReserve
from orchestr8.raft.membership.replaced import Replacement
from orchestr8.raft.transport import PeerTransport
from orchestr8.rpc.methods.nodes import RaftHistory


@dataclass(frozen=True, slots=True)
class AuditStatus:
    """Summary of the last comparison of the masters' states (see audit.py)."""

    index: int
    seconds_ago: float
    differing: tuple[str, ...]
    undecided: tuple[str, ...]

    @property
    def differs(self) -> bool:
        return bool(self.differing or self.undecided)


@dataclass(frozen=True, slots=True)
class StaleDisk:
    """A master that started from an old copy of its disk.

    Its log ended at ``last_index`` although it had acknowledged entries up to ``acknowledged_index``. ``is_behind`` is
    true until it has caught up.
    """

    name: str
    last_index: int
    acknowledged_index: int
    is_behind: bool


@dataclass(frozen=True, slots=True)
class RaftStatus:
    """The Raft status of one master, as `orchestr8 status` shows it.

    - ``role`` is leader, candidate, follower, learner or removed.
    - ``members`` maps names to addresses, and ``versions`` maps names to program versions where known.
    - ``refusal_reasons`` says why each peer that rejects this master does so.
    - ``last_contact_seconds`` is the time since the last contact with a leader or, on the leader, with a majority.
      Writes acknowledged since then may be missing here. It is None if there was no contact since startup.
    - ``disk_error`` is "" while the journal is writable.
    - ``has_kept_log`` means that this master's disk has acknowledged writes that the cluster has lost.
    - ``longer_log`` names a connected master with a longer log while there is no leader.
    - ``replacement`` is set if the cluster was recovered or restored without this master.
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
    history: RaftHistory = field(default_factory=RaftHistory)


@dataclass(frozen=True, slots=True)
class StoreStats:
    """The sizes and latencies of one master's store.

    ``store_bytes`` is the size of the objects' JSON, which ``store_bytes_max`` limits. ``masters_low_on_space`` lists
    the masters whose disk is nearly full, including this one. ``snapshot_seconds_ago`` is None if there was no snapshot
    since startup. The ``sync_*`` fields describe the latency of journal flushes; ``sync_p99_seconds`` covers the last
    minute, and is None if there are too few samples.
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
    sync_min_seconds: float = 0.0  # of the last minute
    store_bytes_max: int = limits.STORE_BYTES


def collect(driver: Driver, reserve: DiskReserve, sync_latency: SyncLatency, now: float) -> StoreStats:
    state, at = driver.replica.state, driver.snapshots.newest_since
    return StoreStats(
        objects=state.count,
        store_bytes=state.json_bytes,
        store_bytes_max=state.view().capacity.bytes,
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
        sync_min_seconds=sync_latency.recent_min_seconds(now),
    )


BOUNDS_SECONDS = (0.001, 0.0025, 0.005, 0.01, 0.025, 0.05, 0.1, 0.25, 0.5, 1.0, 2.5)
_RECENT_SAMPLES = 512
_RECENT_SECONDS = 60.0
_SAMPLES_MIN = 20  # with fewer samples, the 99th percentile is too noisy to warn about


class SyncLatency:
    """Histogram of journal flush latencies. The last bucket counts samples above the highest bound."""

    def __init__(self) -> None:
        self.counts = [0] * (len(BOUNDS_SECONDS) + 1)
        self.sum_seconds = 0.0
        self._recent: deque[tuple[float, float]] = deque(maxlen=_RECENT_SAMPLES)

    def add(self, seconds: float, now: float) -> None:
        self.counts[bisect_left(BOUNDS_SECONDS, seconds)] += 1
        self.sum_seconds += seconds
        self._recent.append((now, seconds))

    def recent_min_seconds(self, now: float) -> float:
        return min((seconds for at, seconds in self._recent if at >= now - _RECENT_SECONDS), default=0.0)

    def recent_p99_seconds(self, now: float) -> float | None:
        """Return the 99th percentile of the last minute, or None if there are too few samples.

        A single outlier is ignored.
        """
        durations = sorted(seconds for at, seconds in self._recent if at >= now - _RECENT_SECONDS)
        return (
            durations[min(len(durations) * 99 // 100, len(durations) - 2)] if len(durations) >= _SAMPLES_MIN else None
        )


def last_contact_seconds(driver: Driver, now: float) -> float | None:
    """Return only ``RaftStatus.last_contact_seconds``, which every read from local memory needs."""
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
        history=replica.members.history,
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
        replacement=transport.succession.replacement,
    )
