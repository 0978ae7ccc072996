"""The safety promise of a replicated volume, checked against the acknowledged writes and the contents of the disks.

The promise excludes exactly three cases, in which a run ends with ``Excluded``:

1. A disk fails, and its node loses power before it has recorded the failure, and the masters do not learn of the
   failure from the other node either. If that disk works again, nothing shows that it is stale.
2. The disk of the only current copy fails. Its data is then lost by definition, and DRBD may serve the stale data of
   a peer that it was about to resynchronize until the worker takes the device down.
3. A host is restored from a backup, the masters know of no count since that backup, and its copy is the next to be
   promoted.
"""

from __future__ import annotations

from collections.abc import Mapping

from orchestr8.api.storage.replication import Replication
from tests.simulation.replication.device import Device
from tests.simulation.replication.disk import FILE_SYSTEM, Disk
from tests.simulation.story import Violation


class Excluded(Exception):
    """Data was lost through a combination of faults that the promise excludes."""


class Checker:
    """``acknowledged`` holds the writes that must survive, and ``forgotten`` the nodes under the first exclusion."""

    def __init__(self) -> None:
        self.acknowledged = 0
        self.forgotten: set[str] = set()
        self._is_rewind_witnessed: dict[str, bool] = {}
        self._last_block = FILE_SYSTEM
        self._promotions: list[Device] = []  # the latest first
        self._writer: Device | None = None

    def new_block(self) -> int:
        self._last_block <<= 1
        return self._last_block

    def note_promotion(self, device: Device) -> None:
        self._promotions.insert(0, device)

    def note_rewind(self, node: str, *, is_witnessed: bool) -> None:
        self._is_rewind_witnessed[node] = is_witnessed

    def note_cluster_restore(self) -> None:
        self._is_rewind_witnessed.clear()

    def note_decision(self, old: Replication, new: Replication) -> None:
        """A copy that the masters have dropped has no excuse for becoming current again without a resync."""
        self.forgotten -= set(old.current) - set(new.current)

    def acknowledge(self, device: Device, block: int, record: Replication) -> None:
        """Check a write that was acknowledged to a pod as durable."""
        writer = self._writer
        if writer is None or self._promotions.index(device) <= self._promotions.index(writer):
            self._writer = device
            self.check_use(device, record)
        elif not writer.disk.writes & block:  # a paused host may be late with a write that both disks already had
            raise Violation(f"two writers: {device.node} acknowledged a write after {writer.node} had taken over")
        self.acknowledged |= block

    def check_use(self, device: Device, record: Replication) -> None:
        """Check that a device on which a pod starts or writes has every acknowledged write."""
        visible = device.read()
        if visible is None or not (missing := self.acknowledged & ~visible):
            return
        if device.node in self.forgotten and device.disk.has_failed:
            raise Excluded("an unrecorded disk failure")
        if device.disk.was_rewound and not self._is_rewind_witnessed.get(device.node):
            raise Excluded("a rewind that the masters cannot know of")
        if not device.has_disk and record.current == (device.node,):
            raise Excluded("a failure of the only current disk")
        raise Violation(f"lost write: {device.node} uses the volume without {_describe(missing)}")

    def check_format(self, node: str) -> None:
        if self.acknowledged:
            raise Violation(f"lost write: {node} formats a volume that has data")

    def check_current_copies(self, record: Replication, disks: Mapping[str, Disk | None]) -> None:
        """Check that one more fault could not lose a write: a current copy has them all, or is marked as stale."""
        for node in record.current:
            disk = disks[node]
            if disk is None or disk.has_failed or disk.was_rewound or disk.state != "Consistent":
                continue
            if missing := self.acknowledged & ~disk.writes:
                raise Violation(f"stale copy: {node} is current and looks intact without {_describe(missing)}")


def _describe(writes: int) -> str:
    return f"the writes {[number for number in range(writes.bit_length()) if writes >> number & 1]}"
