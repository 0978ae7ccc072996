"""Choose the periodic snapshots to delete, so that a limited number of them covers a week. Pure."""

from __future__ import annotations

from collections.abc import Sequence

from orchestr8.limits import PERIODIC_SNAPSHOT_SECONDS, REWIND_SECONDS


def choose_surplus(times: Sequence[float], limit: int) -> set[int]:
    """Return the indexes of the snapshots to delete. ``times`` are in seconds, oldest first.

    The snapshot that leaves the smallest gap for its age goes first, so a burst of snapshots only thins itself. At most
    one snapshot expires in a call, so a wrong clock cannot delete them all at once.
    """

    def relative_gap(position: int) -> float:
        before = times[kept[position - 1]]
        after = times[kept[position + 1]]
        return abs(after - before) / (abs(times[-1] - after) + PERIODIC_SNAPSHOT_SECONDS)

    kept = list(range(len(times)))
    if kept[1:] and times[-1] - times[1] > REWIND_SECONDS:
        del kept[0]
    while len(kept) > limit:
        del kept[min(range(1, len(kept) - 1), key=relative_gap)]
    return set(range(len(times))).difference(kept)
