"""Sets of indexes in the format of an indexed Job: ``1,3-5,7``.

Source: the Kubernetes API reference, "Job" (completedIndexes).
"""

from __future__ import annotations

import contextlib
import re
from bisect import bisect_right
from collections.abc import Iterable, Iterator

import msgspec

_PART = re.compile(r"(0|[1-9][0-9]{0,9})(?:-([1-9][0-9]{0,9}))?")


class Indexes(msgspec.Struct, frozen=True):
    """A set of indexes, stored as sorted (first, last) ranges of consecutive numbers."""

    ranges: tuple[tuple[int, int], ...] = ()

    @staticmethod
    def of(numbers: Iterable[int]) -> Indexes:
        return _merge_ranges((number, number) for number in numbers)

    @staticmethod
    def parse(text: str) -> Indexes:
        """Parse a set of indexes. Raises ValueError if it is malformed or not in ascending order."""
        ranges: list[tuple[int, int]] = []
        for part in text.split(",") if text else ():
            match = _PART.fullmatch(part)
            if match is None:
                raise ValueError(f"{part[:32]!r} is neither an index nor a range; use a list such as 0,2-4")
            first, last = int(match[1]), int(match[2] or match[1])
            if match[2] and first >= last:
                raise ValueError(f"{part!r} must end after it starts, such as 2-4")
            if ranges and first <= ranges[-1][1]:
                raise ValueError(f"{part!r} is out of order; list each index once, in ascending order")
            ranges.append((first, last))
        return _merge_ranges(ranges)

    @staticmethod
    def parse_leniently(text: str | None) -> Indexes:
        """Parse the indexes in a status, skipping malformed parts, because any client may have written it."""
        ranges: list[tuple[int, int]] = []
        for part in text.split(",") if text else ():
            with contextlib.suppress(ValueError):
                ranges += Indexes.parse(part).ranges
        return _merge_ranges(ranges)

    def __str__(self) -> str:
        """Format the set. Two consecutive indexes are listed separately, and three or more form a range."""
        parts = (
            str(first) if first == last else f"{first}{',' if last == first + 1 else '-'}{last}"
            for first, last in self.ranges
        )
        return ",".join(parts)

    def __len__(self) -> int:
        return sum(last - first + 1 for first, last in self.ranges)

    def __contains__(self, number: int) -> bool:
        position = bisect_right(self.ranges, number, key=lambda range_: range_[0])
        return position > 0 and number <= self.ranges[position - 1][1]

    def __or__(self, other: Indexes) -> Indexes:
        return _merge_ranges((*self.ranges, *other.ranges))

    def below(self, bound: int) -> Indexes:
        return Indexes(tuple((first, min(last, bound - 1)) for first, last in self.ranges if first < bound))

    def missing(self, bound: int) -> Iterator[int]:
        """Yield the indexes from 0 to ``bound`` - 1 that are not in the set, in order."""
        start = 0
        for first, last in self.ranges:
            yield from range(start, min(first, bound))
            start = last + 1
        yield from range(start, bound)


def _merge_ranges(ranges: Iterable[tuple[int, int]]) -> Indexes:
    joined: list[tuple[int, int]] = []
    for first, last in sorted(ranges):
        if joined and first <= joined[-1][1] + 1:
            joined[-1] = (joined[-1][0], max(last, joined[-1][1]))
        else:
            joined.append((first, last))
    return Indexes(tuple(joined))
