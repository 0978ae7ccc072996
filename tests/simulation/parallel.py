"""Parallel runner that distributes batches of seeds over one process per core."""

from __future__ import annotations

import logging
import multiprocessing
import os
import traceback
import zlib
from collections import Counter
from collections.abc import Iterator
from concurrent.futures import ProcessPoolExecutor, as_completed
from dataclasses import dataclass, field

import structlog

from tests.simulation.levels import LEVELS

_SHARE_SEEDS = 4  # seeds per batch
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


def cores() -> int:
    return len(os.sched_getaffinity(0))


def be_quiet() -> None:
    """Disable logging, because injected faults make the simulated masters very noisy."""
    structlog.configure(wrapper_class=structlog.make_filtering_bound_logger(logging.CRITICAL))


def run_share(level: str, seeds: range) -> Found:
    """Run seeds in this process. Any exception counts as a failure of its seed."""
    findings = Found(seeds=len(seeds))
    for seed in seeds:
        try:
            life = LEVELS[level](seed)
        except Exception as error:  # noqa: BLE001 - reported with its seed
            findings.failed[seed] = _describe(error)
        else:
            findings.figures.update(life.figures())
            findings.trace ^= zlib.crc32(f"{seed} {life.trace:08x}".encode())
    return findings


def run_many(level: str, seeds: range, processes: int) -> Iterator[Found]:
    """Yield the results of each batch as it finishes."""
    shares = [seeds[start : start + _SHARE_SEEDS] for start in range(0, len(seeds), _SHARE_SEEDS)]
    with ProcessPoolExecutor(processes, multiprocessing.get_context("spawn"), initializer=be_quiet) as pool:
        for done in as_completed([pool.submit(run_share, level, share) for share in shares]):
            yield done.result()


def _describe(error: BaseException) -> str:
    while isinstance(error, BaseExceptionGroup) and len(error.exceptions) == 1:
        notes = getattr(error, "__notes__", [])
        error = error.exceptions[0]
        for note in notes:
            error.add_note(note)
    lines = "".join(traceback.format_exception(error)).splitlines()
    return "\n".join(lines[-_STORY_LINES:])
