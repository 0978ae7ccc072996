"""Report the health of the replicated store in the status, metrics and events.

The leader records events for masters whose state has diverged or that were started from an old copy of their disk. A
master that has preserved a log containing lost writes records that event itself.
"""

from __future__ import annotations

from collections.abc import Iterable
from typing import Any

import structlog
import trio

from orchestr8 import limits
from orchestr8.api.core.events import EventReport, EventSubject
from orchestr8.errors import Orchestr8Error
from orchestr8.master.state.batches import transaction
from orchestr8.master.state.events import event_write
from orchestr8.master.status.problems.masters import (
    OLD_COPY_OF_DISK,
    STATE_DIFFERS,
    old_copy,
    state_differs,
    writes_lost,
)
from orchestr8.raft.health.stats import BOUNDS_SECONDS, AuditStatus, RaftStatus, StaleDisk, StoreStats
from orchestr8.raft.leadership import Leadership
from orchestr8.raft.store import ReplicatedStore
from orchestr8.util.clock import Clock
from orchestr8.util.names import NameGenerator

_EVENT_RETRY_SECONDS = 5.0

_log = structlog.get_logger("orchestr8.master")


def status_json(raft: RaftStatus) -> dict[str, Any]:
    """Return the store's statistics as JSON-compatible data. Ages are in seconds."""
    audit, stats = raft.audit, raft.stats
    return {
        **(_stats_json(stats) if stats is not None else {}),
        "selfCheck": None
        if audit is None
        else {
            "secondsAgo": round(audit.seconds_ago, 1),
            "index": audit.index,
            "odd": list(audit.differing),
            "undecided": list(audit.undecided),
        },
    }


def _stats_json(stats: StoreStats) -> dict[str, Any]:
    ago, p99 = stats.snapshot_seconds_ago, stats.sync_p99_seconds
    return {
        "objects": stats.objects,
        "objectsMax": limits.STORE_OBJECTS,
        "bytes": stats.store_bytes,
        "bytesMax": stats.store_bytes_max,
        "journalBytes": stats.journal_bytes,
        "snapshotSecondsAgo": None if ago is None else round(ago, 1),
        "diskFreeBytes": stats.disk_free_bytes,
        "diskTotalBytes": stats.disk_total_bytes,
        "shortOfRoom": stats.low_on_space,
        "fsyncP99Seconds": None if p99 is None else round(p99, 4),
    }


def mismatch_events(audit: AuditStatus) -> tuple[EventReport, ...]:
    """Return one event for each master whose state differs."""
    message = state_differs(audit).text()
    return tuple(
        EventReport(_master(name), "Warning", STATE_DIFFERS, message) for name in (*audit.differing, *audit.undecided)
    )


def stale_disk_events(copies: Iterable[StaleDisk]) -> tuple[EventReport, ...]:
    """Return one event for each master that was started from an old copy of its disk."""
    return tuple(EventReport(_master(each.name), "Warning", OLD_COPY_OF_DISK, old_copy(each).text()) for each in copies)


def _master(name: str) -> EventSubject:
    return EventSubject(kind="Master", name=name, api_version="orchestr8.io/v1")


def metrics(raft: RaftStatus) -> str:
    """Return the statistics in the Prometheus text format."""
    audit = raft.audit
    lines = [
        "# HELP orchestr8_state_digest_mismatch 1 if the last self-check found masters with different states.",
        "# TYPE orchestr8_state_digest_mismatch gauge",
        f"orchestr8_state_digest_mismatch {int(audit is not None and audit.differs)}",
    ]
    if audit is not None:
        lines += [
            "# HELP orchestr8_state_digest_age_seconds Time since the last self-check.",
            "# TYPE orchestr8_state_digest_age_seconds gauge",
            f"orchestr8_state_digest_age_seconds {audit.seconds_ago:.0f}",
        ]
    if raft.stats is not None:
        lines += _stats_metrics(raft.stats)
    return "\n".join(lines) + "\n"


def _stats_metrics(stats: StoreStats) -> list[str]:
    gauges = {
        "orchestr8_store_objects": ("Objects in the store.", stats.objects),
        "orchestr8_store_bytes": (
            "Total size of all objects, as counted against the store's limit.",
            stats.store_bytes,
        ),
        "orchestr8_journal_bytes": ("Size of the journal on disk.", stats.journal_bytes),
        "orchestr8_disk_free_bytes": ("Free space on the disk that holds the state.", stats.disk_free_bytes),
        "orchestr8_disk_short": ("1 if this master is low on disk space.", int(stats.low_on_space)),
    }
    lines = []
    for name, (text, value) in gauges.items():
        lines += [f"# HELP {name} {text}", f"# TYPE {name} gauge", f"{name} {value}"]
    lines += [
        "# HELP orchestr8_fsync_seconds Time taken to sync journal blocks to disk.",
        "# TYPE orchestr8_fsync_seconds histogram",
    ]
    total = 0
    for bound, count in zip((*BOUNDS_SECONDS, "+Inf"), stats.sync_counts, strict=True):
        total += count
        lines.append(f'orchestr8_fsync_seconds_bucket{{le="{bound}"}} {total}')
    return [
        *lines,
        f"orchestr8_fsync_seconds_sum {stats.sync_sum_seconds:.6f}",
        f"orchestr8_fsync_seconds_count {total}",
    ]


async def record_store_events(store: ReplicatedStore, clock: Clock, names: NameGenerator) -> None:
    """Record diverged-state and stale-disk events whenever this master is the leader. Never returns."""

    async def record(leadership: Leadership, reports: Iterable[EventReport]) -> None:
        for report in reports:
            step = event_write(
                store.view(), report, component="raft", host=store.node_id, now=clock.now(), uid=names.uid()
            )
            try:
                if step is not None:
                    await leadership.propose(transaction(names.uid(), [step]))
            # no majority agrees, or this master has diverged: status and metrics still show it
            except Orchestr8Error as error:
                _log.warning("could not write the event", reason=error.message)

    async def report_mismatches(leadership: Leadership) -> None:
        while True:
            await store.auditor.completed.wait()
            audit = store.status().audit
            await record(leadership, mismatch_events(audit) if audit is not None else ())

    async def report_stale_disks(leadership: Leadership) -> None:
        reported: set[tuple[str, int]] = set()
        while True:
            copies = [
                each for each in store.stale_disks.status() if (each.name, each.acknowledged_index) not in reported
            ]
            if copies:
                reported |= {(each.name, each.acknowledged_index) for each in copies}
                await record(leadership, stale_disk_events(copies))
            else:
                await store.stale_disks.changed.wait()

    async def work(leadership: Leadership) -> None:
        async with trio.open_nursery() as nursery:
            nursery.start_soon(report_mismatches, leadership)
            nursery.start_soon(report_stale_disks, leadership)

    await store.while_leading(work)


async def record_lost_writes(store: ReplicatedStore, clock: Clock, names: NameGenerator) -> None:
    """Record an event, and renew it before it expires, while this master has a preserved log with lost writes."""
    problem = writes_lost(store.node_id)
    report = EventReport(_master(store.node_id), "Warning", problem.reason, problem.text())
    while store.kept_logs.exist:
        pause_seconds = _EVENT_RETRY_SECONDS
        try:
            await store.read_barrier()
            step = event_write(
                store.view(), report, component="raft", host=store.node_id, now=clock.now(), uid=names.uid()
            )
            if step is not None:
                await store.propose(transaction(names.uid(), [step]))
                pause_seconds = limits.EVENT_KEEP_SECONDS / 2
        except Orchestr8Error as error:
            _log.warning("could not write the event", reason=error.message)
        await trio.sleep(pause_seconds)
