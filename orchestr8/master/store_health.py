"""Describe the health of the replicated store for status, metrics and events.

An alarm is a warning about the data itself: `orchestr8 status` turns red. The leader records events about masters whose
states differ, or that were started with an old copy of their disk.
"""

from __future__ import annotations

from collections.abc import Iterable
from typing import Any

import structlog
import trio

from orchestr8 import limits
from orchestr8.clock import Clock
from orchestr8.errors import Orchestr8Error
from orchestr8.master.batches import transaction
from orchestr8.master.events import EventReport, EventSubject, event_write
from orchestr8.names import NameGenerator
from orchestr8.raft.health.audit import REMEDY
from orchestr8.raft.health.stats import BOUNDS_SECONDS, AuditStatus, RaftStatus, StaleDisk, StoreStats
from orchestr8.raft.leadership import Leadership
from orchestr8.raft.store import ReplicatedStore

STATE_DIFFERS = "StateDiffers"
OLD_COPY_OF_DISK = "OldCopyOfDisk"
SLOW_SYNC_SECONDS = 0.1
FULL_WARNING_SHARE = 0.9
_log = structlog.get_logger("orchestr8.master")


def status_json(raft: RaftStatus) -> dict[str, Any]:
    """Return the store's figures, JSON-able; ages in seconds."""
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
        "bytesMax": limits.STORE_BYTES,
        "journalBytes": stats.journal_bytes,
        "snapshotSecondsAgo": None if ago is None else round(ago, 1),
        "diskFreeBytes": stats.disk_free_bytes,
        "diskTotalBytes": stats.disk_total_bytes,
        "shortOfRoom": stats.low_on_space,
        "fsyncP99Seconds": None if p99 is None else round(p99, 4),
    }


def warnings(raft: RaftStatus) -> list[str]:
    """Return the warnings about the master that answers."""
    messages, stats = [], raft.stats
    if raft.disk_error:
        messages.append(
            f"{raft.node_id} cannot write its journal: {raft.disk_error}; free space on its state directory"
        )
    messages += map(stale_disk_message, raft.stale_disks)
    if stats is None:
        return messages
    for name in stats.masters_low_on_space:
        free = f" ({stats.disk_free_bytes // limits.MIB} MiB)" if name == raft.node_id else ""
        messages.append(
            f"{name}: No space left on the disk of its state directory{free}: it leads no more than it must; free space"
            " there (default /var/lib/orchestr8/master)"
        )
    p99 = stats.sync_p99_seconds
    if p99 is not None and p99 > SLOW_SYNC_SECONDS:
        messages.append(
            f"the disk of {raft.node_id} is slow: one fsync in a hundred takes {p99:.2f} s or more and writes wait:"
            " look who else writes to it (iostat -x), or give the state directory a faster one"
        )
    full = max(stats.objects / limits.STORE_OBJECTS, stats.store_bytes / limits.STORE_BYTES)
    if full > FULL_WARNING_SHARE:
        size = f"{stats.objects} objects, {stats.store_bytes // limits.MIB} MiB"
        messages.append(
            f"the store is {full:.0%} full ({size}): at 100 % nothing can be created; delete what is not needed"
        )
    return messages


def stale_disk_message(copy: StaleDisk) -> str:
    """Describe a master that was started with an old copy of its disk."""
    state = "it does not vote until it has caught up" if copy.is_behind else "it has caught up"
    return (
        f"{copy.name} was started with an old copy of its disk: its log ended at entry {copy.last_index}, and it had"
        f" acknowledged {copy.acknowledged_index}; {state}. Never put back a snapshot of a master's"
        " host: remove the master and add it anew"
    )


def alarms(raft: RaftStatus) -> list[str]:
    return [mismatch_message(raft.audit)] if raft.audit is not None and raft.audit.differs else []


def mismatch_message(audit: AuditStatus) -> str:
    if audit.differing:
        names = ", ".join(audit.differing)
        return f"the state of {names} differs from the majority's at index {audit.index}; it stops: {REMEDY}"
    names = ", ".join(audit.undecided)
    return (
        f"the states of {names} differ at index {audit.index} and no majority agrees; writes are refused: bring the"
        " missing masters back, or restore a backup (orchestr8 backup restore)"
    )


def mismatch_events(audit: AuditStatus) -> tuple[EventReport, ...]:
    """Return one event for each master whose state differs."""
    message = mismatch_message(audit)
    return tuple(
        EventReport(_master(name), "Warning", STATE_DIFFERS, message) for name in (*audit.differing, *audit.undecided)
    )


def stale_disk_events(copies: Iterable[StaleDisk]) -> tuple[EventReport, ...]:
    """Return one event for each master that was started with an old copy of its disk."""
    return tuple(
        EventReport(_master(each.name), "Warning", OLD_COPY_OF_DISK, stale_disk_message(each)) for each in copies
    )


def _master(name: str) -> EventSubject:
    return EventSubject(kind="Master", name=name, api_version="orchestr8.io/v1")


def metrics(raft: RaftStatus) -> str:
    """Return the figures in Prometheus' text format."""
    audit = raft.audit
    lines = [
        "# HELP orchestr8_state_digest_mismatch 1 when the last self-check found masters with different states.",
        "# TYPE orchestr8_state_digest_mismatch gauge",
        f"orchestr8_state_digest_mismatch {int(audit is not None and audit.differs)}",
    ]
    if audit is not None:
        lines += [
            "# HELP orchestr8_state_digest_age_seconds Since the last self-check.",
            "# TYPE orchestr8_state_digest_age_seconds gauge",
            f"orchestr8_state_digest_age_seconds {audit.seconds_ago:.0f}",
        ]
    if raft.stats is not None:
        lines += _stats_metrics(raft.stats)
    return "\n".join(lines) + "\n"


def _stats_metrics(stats: StoreStats) -> list[str]:
    gauges = {
        "orchestr8_store_objects": ("Objects in the store.", stats.objects),
        "orchestr8_store_bytes": ("Bytes of all objects, as the store's limit counts them.", stats.store_bytes),
        "orchestr8_journal_bytes": ("Bytes of the journal on disk.", stats.journal_bytes),
        "orchestr8_disk_free_bytes": ("Free bytes on the disk of the state.", stats.disk_free_bytes),
        "orchestr8_disk_short": ("1 while this master is short of room on its disk.", int(stats.low_on_space)),
    }
    lines = []
    for name, (text, value) in gauges.items():
        lines += [f"# HELP {name} {text}", f"# TYPE {name} gauge", f"{name} {value}"]
    lines += [
        "# HELP orchestr8_fsync_seconds How long the journal's blocks took to be made safe.",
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
    """Write these events whenever this master leads; never returns."""

    async def tell(leadership: Leadership, reports: Iterable[EventReport]) -> None:
        for report in reports:
            step = event_write(
                store.view(), report, component="raft", host=store.node_id, now=clock.now(), uid=names.uid()
            )
            try:
                if step is not None:
                    await leadership.propose(transaction(names.uid(), [step]))
            except Orchestr8Error as error:  # no majority agrees, or this was the odd one: status and metric say so
                _log.warning("could not write the event", reason=error.message)

    async def differences(leadership: Leadership) -> None:
        while True:
            await store.auditor.completed.wait()
            audit = store.status().audit
            await tell(leadership, mismatch_events(audit) if audit is not None else ())

    async def old_copies(leadership: Leadership) -> None:
        reported: set[tuple[str, int]] = set()
        while True:
            copies = [
                each for each in store.stale_disks.status() if (each.name, each.acknowledged_index) not in reported
            ]
            if copies:
                reported |= {(each.name, each.acknowledged_index) for each in copies}
                await tell(leadership, stale_disk_events(copies))
            else:
                await store.stale_disks.changed.wait()

    async def work(leadership: Leadership) -> None:
        async with trio.open_nursery() as nursery:
            nursery.start_soon(differences, leadership)
            nursery.start_soon(old_copies, leadership)

    await store.while_leading(work)
