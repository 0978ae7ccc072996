"""Measures how far a container's memory has grown beyond its usual size, which is what marks a leak. Pure.

The usual size is an average over the container's life, in which each moment weighs as much as its age. The growth of a
start therefore fades within a minute, while a steady leak keeps a third of its size, however slow it is.
"""

from __future__ import annotations

import msgspec

from orchestr8.api.pods.pod import Pod
from orchestr8.applications.databases.objects import DATABASE_LABEL

_START_SECONDS = 4.0  # a container counts as empty for this long, so one that is large at once has grown
_AGE_SECONDS_MAX = 14 * 86_400.0
_CHANGE_SECONDS = 2.0  # a large change is sampled within this time
_DATABASE_DISCOUNT = 8  # its buffers grow by design, and its restart interrupts all of its clients


class MemoryTrend(msgspec.Struct, frozen=True, array_like=True):
    """A container's last sample of the memory that the kernel cannot reclaim, and its average."""

    last_bytes: int = 0
    usual_bytes: float = 0.0
    age_seconds: float = _START_SECONDS

    def sampled(self, used_bytes: int, seconds: float) -> MemoryTrend:
        """Add a sample, ``seconds`` after the last. A container that quadruples at once counts as starting again."""
        trend = self._held(self.last_bytes, max(seconds - _CHANGE_SECONDS, 0))
        if used_bytes > 4 * self.last_bytes:
            trend = MemoryTrend(self.last_bytes, trend.usual_bytes if self.last_bytes else 0)
        return trend._held(used_bytes, min(seconds, _CHANGE_SECONDS))

    def _held(self, used_bytes: int, seconds: float) -> MemoryTrend:
        age = self.age_seconds + seconds
        usual = used_bytes + (self.usual_bytes - used_bytes) * (self.age_seconds / age) ** 2
        return MemoryTrend(used_bytes, usual, min(age, _AGE_SECONDS_MAX))


def is_database(pod: Pod) -> bool:
    return DATABASE_LABEL in pod.metadata.labels


def suspect_bytes(pod: Pod, trend: MemoryTrend) -> int:
    """Return how much of a container's memory may have leaked."""
    growth = max(trend.last_bytes - round(trend.usual_bytes), 0)
    return growth // _DATABASE_DISCOUNT if is_database(pod) else growth
