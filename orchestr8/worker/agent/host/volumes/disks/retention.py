"""Choose the restore points that a volume has too many of, and the snapshots that are its last way back. Pure.

Every sequence holds automatic snapshots, oldest first.
"""

from __future__ import annotations

import datetime as dt
from collections import defaultdict
from collections.abc import Sequence

from orchestr8.limits import REWIND_SECONDS
from orchestr8.rpc.methods.volumes import RESTORES, SCOPE, SnapshotInfo

POINTS_PER_SCOPE, POINTS_MAX, UNDOS_MAX = 10, 100, 25
_UNDO_LASTS = dt.timedelta(seconds=REWIND_SECONDS)
_RECENT = dt.timedelta(days=1)  # the default interval of backups


def in_order_of_deletion(snapshots: Sequence[SnapshotInfo]) -> list[SnapshotInfo]:
    """Return the periodic snapshots and then the restore points, each oldest first.

    A rollback first snapshots the present, which must not push out the snapshot that it restores.
    """
    points = [each for each in snapshots if not each.is_periodic]
    restored = {each[-1].note.get(RESTORES) for each in _by_scope(points)}
    older = sorted(points[:-1], key=lambda each: each.id in restored)
    return [*(each for each in snapshots if each.is_periodic), *older, *points[-1:]]


def choose_excess(snapshots: Sequence[SnapshotInfo], now: dt.datetime) -> list[SnapshotInfo]:
    """Return the restore points to delete. The scope that has the most loses one, so it cannot displace another's.

    The point that undoes a rewind may have the only copy of the replaced data. It lasts as long as the trash would,
    unless the volume has too many such points.
    """
    ordered = in_order_of_deletion(snapshots)
    undoing = [each for each in ordered if RESTORES in each.note and now - each.created_at <= _UNDO_LASTS]
    others = [each for each in ordered if each not in undoing]
    return _choose_beyond(others, POINTS_PER_SCOPE, POINTS_MAX) + _choose_beyond(undoing, UNDOS_MAX, UNDOS_MAX)


def _choose_beyond(snapshots: Sequence[SnapshotInfo], per_scope: int, total: int) -> list[SnapshotInfo]:
    scopes, excess = _by_scope(snapshots), []
    while len(largest := max(scopes, key=len, default=[])) > per_scope or sum(map(len, scopes)) > total:
        excess.append(largest.pop(0))
    return excess


def last_way_back(snapshots: Sequence[SnapshotInfo], now: dt.datetime) -> set[str]:
    """Return the IDs of the snapshots for every moment of the last day, and of each scope's newest release.

    Any of them may have a deleted file, so newer ones cannot replace older ones.
    """
    earlier = [each for each in snapshots if each.is_periodic and now - each.created_at > _RECENT]
    releases = _by_scope([each for each in snapshots if RESTORES not in each.note])
    recent = (each for each in snapshots if now - each.created_at <= _RECENT)
    return {each.id for each in (*earlier[-1:], *recent, *(points[-1] for points in releases))}


def _by_scope(snapshots: Sequence[SnapshotInfo]) -> list[list[SnapshotInfo]]:
    """Group the restore points. Those up to 0.3.0 name no scope, and form a group of their own."""
    groups = defaultdict(list)
    for each in snapshots:
        if not each.is_periodic:
            groups[each.note.get(SCOPE)].append(each)
    return list(groups.values())
