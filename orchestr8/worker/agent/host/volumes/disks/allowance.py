"""Decide how much each thin volume may hold, given the free space of the node's disk. Pure.

docs/development/design/volumes.md explains the rules.
"""

from __future__ import annotations

from collections.abc import Mapping
from typing import NamedTuple

from orchestr8.limits import MIB

RUNWAY_BYTES = 512 * MIB  # a volume keeps this much of its free space when other writers take the disk
COPY_RUNWAY_BYTES, _COPY_MARGIN_BYTES_MAX = 128 * MIB, 2048 * MIB
_RUNWAY_BYTES_MIN = 24 * MIB  # PostgreSQL needs room for a whole WAL segment
_AHEAD_BYTES = 8192 * MIB  # lasts the fastest writer several seconds
_RESERVE_BYTES_MAX, _CRITICAL_BYTES_MAX = 1024 * MIB, 2048 * MIB
_ACTIVE_WEIGHT = 8
_UNUSED_BYTES_MIN = 16 * MIB


class HostSpace(NamedTuple):
    """The node's disk. ``available_bytes`` excludes what the volumes have accepted but not yet written.

    ``kept_bytes`` must stay free to avoid disk pressure. ``held_bytes`` is the present size of the node's reserve.
    """

    total_bytes: int
    available_bytes: int
    kept_bytes: int = 0
    held_bytes: int = 0

    @property
    def reserve_bytes(self) -> int:
        return min(self.total_bytes // 40, _RESERVE_BYTES_MAX) // MIB * MIB

    @property
    def affordable_reserve_bytes(self) -> int:
        """The reserve itself must not cause disk pressure, which evicts pods and deletes trash."""
        return min(self.reserve_bytes, (self.held_bytes + self.available_bytes - self.kept_bytes) // MIB * MIB)

    @property
    def critical_bytes(self) -> int:
        return min(self.total_bytes // 8, _CRITICAL_BYTES_MAX)

    @property
    def is_critical(self) -> bool:
        """Return whether the disk may be full at any moment. That lasts until it has room for the reserve again."""
        return self.available_bytes + self.held_bytes < self.critical_bytes + self.reserve_bytes

    @property
    def spare_bytes(self) -> int:
        return self.available_bytes - max(self.kept_bytes, self.critical_bytes + 2 * RUNWAY_BYTES)

    @property
    def room_for_copies(self) -> int:
        """Copies stop well before the disk is short, so that production has room to grow after them."""
        return max(self.spare_bytes - min(self.total_bytes // 8, _COPY_MARGIN_BYTES_MAX), 0)

    def room_for(self, growth_bytes: int) -> int:
        """Return how much more a volume may take. The more it has taken recently, the earlier it must stop."""
        return max(self.spare_bytes, (self.available_bytes - self.critical_bytes - growth_bytes) // 2, 0)


class ThinUsage(NamedTuple):
    """A mounted thin volume. ``allocated_bytes`` is what its own image takes of the node's disk.

    ``shared_bytes`` is the data that a copy still reads from its seeds. It counts as both capacity and usage.
    """

    capacity_bytes: int
    used_bytes: int
    allocated_bytes: int
    shared_bytes: int = 0

    @property
    def own_bytes(self) -> int:
        return self.used_bytes - self.shared_bytes

    @property
    def free_bytes(self) -> int:
        return max(self.capacity_bytes - self.used_bytes, 0)

    @property
    def unwritten_bytes(self) -> int:
        """Return the space of buffered writes and of fallocate(2), which the node's disk must still provide."""
        return max(self.own_bytes - self.allocated_bytes, 0)

    @property
    def unused_bytes(self) -> int:
        return max(self.allocated_bytes - self.own_bytes, 0)

    def is_worth_trimming(self, untrimmable_bytes: int) -> bool:
        return self.unused_bytes - untrimmable_bytes > max(self.own_bytes // 16, _UNUSED_BYTES_MIN)


def choose_capacity(
    usage: ThinUsage, size_bytes: int, limit_bytes: int, room_bytes: int, runway_bytes: int = RUNWAY_BYTES
) -> int:
    """Return the capacity for a volume of this size and limit. Each change is a commit, so small ones are skipped."""
    used_bytes, capacity_bytes = usage.used_bytes, usage.capacity_bytes
    ahead_bytes = max(_AHEAD_BYTES, used_bytes // 2)
    lowest = min(limit_bytes, max(size_bytes, used_bytes + ahead_bytes // 2), used_bytes + room_bytes // 2)
    highest = min(limit_bytes, used_bytes + max(room_bytes, runway_bytes + _UNUSED_BYTES_MIN))
    if lowest <= capacity_bytes + MIB and capacity_bytes <= highest + MIB:
        return capacity_bytes
    wanted_bytes = max(size_bytes, used_bytes + ahead_bytes)
    return min(limit_bytes, wanted_bytes, used_bytes + max(room_bytes * 3 // 4, min(usage.free_bytes, runway_bytes)))


def share_reserve(host: HostSpace, is_active: Mapping[str, bool]) -> dict[str, int]:
    """Return the free space that each volume keeps on a critical disk, where all of it must be allocated."""
    pool_bytes = host.held_bytes + max(host.available_bytes, 0) // 2  # a reserve that was released may be gone
    weights = {name: _ACTIVE_WEIGHT if active else 1 for name, active in is_active.items()}
    unit_bytes = pool_bytes // max(sum(weights.values()), 1)
    return {name: min(max(weight * unit_bytes, _RUNWAY_BYTES_MIN), RUNWAY_BYTES) for name, weight in weights.items()}
