"""The history of a writer's records, and the two properties of a replicated volume that it must satisfy. Pure.

The ledger hands out the record numbers in increasing order, so a number proves that its record was written after every
event that the ledger saw earlier. No check depends on a clock.
"""

from __future__ import annotations

from collections.abc import Iterable
from dataclasses import dataclass


@dataclass(eq=False)
class Instance:
    """One run of the writer's container.

    ``found`` holds the records of its latest read. ``took_over_at`` is the highest number that had been issued when it
    acknowledged its first record.
    """

    node: str
    found: frozenset[int] = frozenset()
    acknowledged: int = 0
    took_over_at: int | None = None


class Ledger:
    def __init__(self) -> None:
        self.instances: list[Instance] = []
        self.acknowledged: set[int] = set()
        self.violations: list[str] = []
        self.last_issued = 0

    def add_instance(self, node: str) -> Instance:
        self.instances.append(instance := Instance(node))
        return instance

    def issue_number(self) -> int:
        self.last_issued += 1
        return self.last_issued

    def acknowledge(self, instance: Instance, number: int) -> None:
        """Record a successful fsync. An instance must not acknowledge a record that it wrote after being replaced."""
        for successor in self.instances[self.instances.index(instance) + 1 :]:
            if successor.took_over_at is not None and number > successor.took_over_at:
                self.violations.append(
                    f"two writers: {instance.node} acknowledged record {number}, "
                    f"which it wrote after {successor.node} had acknowledged a write"
                )
        self.acknowledged.add(number)
        instance.acknowledged += 1
        if instance.took_over_at is None:
            instance.took_over_at = self.last_issued

    def check_read(self, place: str, expected: Iterable[int], found: Iterable[int]) -> None:
        """Check a read of the volume. ``expected`` holds the records that were acknowledged before the read began."""
        if missing := sorted(set(expected).difference(found)):
            self.violations.append(f"lost writes: {place} lacks {len(missing)} acknowledged records: {missing[:10]}")

    def forget_after(self, number: int) -> set[int]:
        """Stop expecting the later records, because the test discards them on purpose. Return their numbers."""
        discarded = {each for each in self.acknowledged if each > number}
        self.acknowledged -= discarded
        return discarded
