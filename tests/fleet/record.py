"""The client's own record of what it wrote to one application, and the comparison with what is there."""

from __future__ import annotations

import enum
import itertools
import math
from collections import Counter
from collections.abc import Collection, Iterator, Mapping
from dataclasses import dataclass, field


class Kind(enum.StrEnum):
    ROW = "row"
    FILE = "file"


class Fate(enum.Enum):
    KEPT = enum.auto()
    GONE = enum.auto()
    OPEN = enum.auto()  # either is right, and the next comparison settles which


@dataclass
class Write:
    """A write without a response may or may not have happened. Times are those of ``time.time``."""

    kind: Kind
    name: str
    sent_at: float
    acknowledged_at: float = math.inf
    path: str = ""  # the URL of a file
    fate: Fate = Fate.OPEN

    @property
    def content(self) -> bytes:
        return f"This is {self.name}.\n".encode() * 500

    def acknowledge(self, now: float, path: str = "") -> None:
        self.acknowledged_at, self.path, self.fate = now, path, Fate.KEPT


@dataclass
class Record:
    writes: list[Write] = field(default_factory=list)
    _numbers: Iterator[int] = field(default_factory=itertools.count)

    def begin(self, kind: Kind, now: float) -> Write:
        self.writes.append(write := Write(kind, f"{kind}-{next(self._numbers):05}", now))
        return write

    def allow_loss(self, since: float, until: float, kinds: Collection[Kind] = tuple(Kind)) -> None:
        """Accept the loss of the writes of this period, once. Those that the next comparison finds must stay."""
        for each in self.writes:
            overlaps = each.acknowledged_at >= since and each.sent_at <= until
            if overlaps and each.kind in kinds and each.fate is Fate.KEPT:
                each.fate = Fate.OPEN

    def expect_undone(self, since: float, until: float, kinds: Collection[Kind] = tuple(Kind)) -> None:
        """Require that the writes of this period are gone, as after a rewind."""
        for each in self.writes:
            if since <= each.sent_at and each.acknowledged_at <= until and each.kind in kinds:
                each.fate = Fate.GONE

    def compare(self, rows: Collection[str], files: Mapping[str, bytes]) -> list[str]:
        """Return the violations. ``files`` has the content of each path that the application serves."""
        counts, names = Counter(rows), {each.name for each in self.writes if each.kind is Kind.ROW}
        violations = [f"{name} was never written" for name in counts if name not in names]
        violations += [f"{name} exists {count} times" for name, count in counts.items() if count > 1]
        for each in self.writes:
            exists = each.name in counts if each.kind is Kind.ROW else each.path in files
            if each.fate is Fate.OPEN:
                each.fate = Fate.KEPT if exists else Fate.GONE
            if exists != (each.fate is Fate.KEPT):
                violations.append(f"{each.name} {'should be gone' if exists else 'is lost'}")
            elif each.kind is Kind.FILE and exists and files[each.path] != each.content:
                violations.append(f"{each.name} is damaged")
        return violations
