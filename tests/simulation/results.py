"""The results of a set of seeds."""

from __future__ import annotations

import traceback
import zlib
from collections import Counter
from dataclasses import dataclass, field

from tests.simulation.levels import Life

_STORY_LINES = 60  # lines shown for a failing seed; a replay prints the full log


@dataclass
class Found:
    """Results of a set of seeds.

    ``failed`` maps each failing seed to its report. ``trace`` is the same for the same seeds and the same code.
    """

    seeds: int = 0
    failed: dict[int, str] = field(default_factory=dict)
    figures: Counter[str] = field(default_factory=Counter)
    trace: int = 0

    def add(self, other: Found) -> None:
        self.seeds += other.seeds
        self.failed |= other.failed
        self.figures.update(other.figures)
        self.trace ^= other.trace

    @classmethod
    def of(cls, seed: int, result: Life | Exception) -> Found:
        if isinstance(result, Exception):
            return cls(1, {seed: _describe(result)})
        return cls(1, {}, result.figures(), zlib.crc32(f"{seed} {result.trace:08x}".encode()))


def _describe(error: BaseException) -> str:
    while isinstance(error, BaseExceptionGroup) and len(error.exceptions) == 1:
        notes = getattr(error, "__notes__", [])
        error = error.exceptions[0]
        for note in notes:
            error.add_note(note)
    lines = "".join(traceback.format_exception(error)).splitlines()
    return "\n".join(lines[-_STORY_LINES:])
