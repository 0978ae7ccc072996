"""A copy's disk and DRBD metadata, and the comparison of two disks that decides the direction of a resync.

Every write has a block of its own, so a set of writes is also a set of blocks. Such sets are bit masks.
"""

from __future__ import annotations

import enum
from dataclasses import dataclass, field
from typing import NamedTuple

from orchestr8.api.storage.replication import DiskState

ALL_BLOCKS = -1
FILE_SYSTEM = 1  # the write that formats the volume
BLANK = "blank"  # the current UUID of new metadata


class Uuids(NamedTuple):
    """The generations of a disk's data. ``bitmap`` is the generation since which the bitmap has tracked changes."""

    current: object = BLANK
    bitmap: object = None
    history: tuple[object, ...] = ()

    def with_new_generation(self) -> Uuids:
        return Uuids(object(), self.current, self.history)

    def with_bitmap(self, uuid: object) -> Uuids:
        """Replace the bitmap's UUID. The history keeps the last two."""
        history = self.history if self.bitmap is None else (self.bitmap, *self.history[:1])
        return Uuids(self.current, uuid, history)


@dataclass
class Disk:
    """The state that survives a power cut.

    ``active`` is the activity log, which covers the writes in flight. Two fields are known only to the checker, and
    last until the disk is in sync with its peer again: ``has_failed`` and ``was_outdated_by_hand``. A third,
    ``was_rewound``, lasts from a restore of the host until the end of a resync.
    """

    writes: int = 0
    out_of_sync: int = 0
    active: int = 0
    uuids: Uuids = field(default_factory=Uuids)
    state: DiskState = "Inconsistent"
    is_peer_outdated: bool = False
    was_primary: bool = False
    is_crashed_primary: bool = False
    has_failed: bool = False
    was_outdated_by_hand: bool = False
    was_rewound: bool = False


def forget_generation(disk: Disk) -> None:
    """Run ``drbdmeta set-gi`` with the UUID of new metadata, and clear every flag but "consistent"."""
    disk.uuids, disk.state = Uuids(), "Inconsistent" if disk.state == "Inconsistent" else "Outdated"
    disk.is_peer_outdated = disk.was_primary = disk.is_crashed_primary = False


class Greeting(NamedTuple):
    """A device's handshake with its peer. Without a disk, ``uuids`` names the data that the device last served."""

    node: str
    state: DiskState
    uuids: Uuids
    is_primary: bool
    is_crashed_primary: bool
    discards: bool


class Outcome(enum.Enum):
    IN_SYNC = "no resync"
    SOURCE = "resync source"
    TARGET = "resync target"
    SPLIT_BRAIN = "split brain"
    UNRELATED = "unrelated data"


def negotiate(own: Greeting, peer: Greeting) -> tuple[Outcome, bool]:
    """Return the outcome of a handshake for ``own``, and whether a resync must copy every block."""
    outcome, is_full = _compare_generations(own, peer)
    if outcome is Outcome.UNRELATED:
        return outcome, False
    if (own.state == "Inconsistent") != (peer.state == "Inconsistent"):
        return _direction(peer.state == "Inconsistent"), is_full
    if outcome is Outcome.SPLIT_BRAIN and own.discards != peer.discards:
        return _direction(peer.discards), False
    return outcome, is_full


def _compare_generations(own: Greeting, peer: Greeting) -> tuple[Outcome, bool]:
    ours, theirs = own.uuids, peer.uuids
    if BLANK in (ours.current, theirs.current):
        return (Outcome.IN_SYNC, False) if ours.current == theirs.current else (_direction(ours.current != BLANK), True)
    if ours.current == theirs.current:
        return _compare_same_generation(own, peer), False
    for older, newer, outcome in ((ours, theirs, Outcome.TARGET), (theirs, ours, Outcome.SOURCE)):
        if older.current == newer.bitmap or older.current in newer.history:
            return outcome, older.current != newer.bitmap
    if ours.bitmap is not None and ours.bitmap == theirs.bitmap:
        return Outcome.SPLIT_BRAIN, False
    return (Outcome.UNRELATED, False) if set(ours.history).isdisjoint(theirs.history) else (Outcome.SPLIT_BRAIN, True)


def _compare_same_generation(own: Greeting, peer: Greeting) -> Outcome:
    if (own.uuids.bitmap is None) != (peer.uuids.bitmap is None):  # the source missed the end of a resync
        return _direction(peer.uuids.bitmap is None)
    if not own.is_crashed_primary and not peer.is_crashed_primary:
        return Outcome.IN_SYNC
    if own.is_primary or peer.is_primary:
        return _direction(own.is_primary)
    if own.is_crashed_primary and peer.is_crashed_primary:
        return _direction(own.node < peer.node)
    return _direction(own.is_crashed_primary)


def _direction(is_source: bool) -> Outcome:
    return Outcome.SOURCE if is_source else Outcome.TARGET
