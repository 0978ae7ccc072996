"""Decide which part of the two copies the primary compares next. Pure.

The kernel compares one range at a time, and marks the blocks that differ. The pauses between the ranges limit the rate,
and the node records each range, so a comparison continues after a restart.
"""

from __future__ import annotations

import datetime as dt

from msgspec.structs import replace

from orchestr8.api.storage.replication import Comparison, ReplicationStatus
from orchestr8.worker.agent.host.volumes.replicas import ComparedRange, LocalCopy, ObservedCopy

RANGE_BYTES, RANGE_SECONDS = 256 << 20, 15.0  # for all volumes of a node together: 1 TiB takes 17 hours
_INTERVAL, _INTERVAL_AFTER_DIFFERENCE = dt.timedelta(days=7), dt.timedelta(days=1)


def latest(copy: LocalCopy, status: ReplicationStatus, created_at: dt.datetime) -> Comparison:
    """Return the last comparison by either node. The creation of the volume counts as one that covered nothing."""
    known = [each for each in (copy.comparison, status.comparison) if each is not None]
    return max(known, key=lambda each: each.finished_at, default=Comparison(finished_at=created_at))


def _is_due(previous: Comparison, now: dt.datetime) -> bool:
    return now - previous.finished_at >= (_INTERVAL_AFTER_DIFFERENCE if previous.differing_bytes else _INTERVAL)


def advanced(observed: ObservedCopy, previous: Comparison, now: dt.datetime, *, is_turn: bool) -> LocalCopy | None:
    """Return the node's next record, whose range must be compared if it has one, or None if there is nothing to do.

    ``is_turn``: the pause after the node's previous range has ended.
    """
    copy, device = observed.copy, observed.device
    if copy is None or device is None or device.is_comparing:
        return None
    last, epoch = copy.compared_range, copy.record.epoch
    if not _is_due(previous, now):  # the other node may have finished a comparison in the meantime
        return None if last is None else replace(copy, compared_range=None)
    if not device.is_primary or not device.is_synchronized or len(copy.record.current) < 2:
        return None
    # A broken link ends the range early, and leads to a new epoch.
    start = 0 if last is None else last.end_bytes if last.epoch == epoch else last.start_bytes
    differing_bytes = max(device.out_of_sync_bytes, last.differing_bytes if last is not None else 0)
    if start >= observed.size_bytes:
        result = Comparison(
            finished_at=now,
            differing_bytes=differing_bytes,
            size_bytes=observed.size_bytes,
            has_new_space=observed.is_on_lvm and observed.size_bytes > previous.size_bytes,
        )
        return replace(copy, compared_range=None, comparison=result)
    if not is_turn and not differing_bytes:
        return None
    # The repair waits for the end of the comparison, so the rest is compared without pauses.
    end = observed.size_bytes if differing_bytes else start + RANGE_BYTES
    following = ComparedRange(start_bytes=start, end_bytes=end, epoch=epoch, differing_bytes=differing_bytes)
    return replace(copy, compared_range=following)
