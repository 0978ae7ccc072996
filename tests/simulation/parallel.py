"""Parallel runner that distributes batches of seeds over one process per core."""

from __future__ import annotations

import logging
import multiprocessing
import os
from collections.abc import Iterator
from concurrent.futures import ProcessPoolExecutor, as_completed

import structlog

from tests.simulation.combinations import batches
from tests.simulation.levels import LEVELS
from tests.simulation.results import Found

_SHARE_SEEDS = 4  # seeds per batch


def cores() -> int:
    return len(os.sched_getaffinity(0))


def be_quiet() -> None:
    """Disable logging, because injected faults make the simulated masters very noisy."""
    structlog.configure(wrapper_class=structlog.make_filtering_bound_logger(logging.CRITICAL))


def run_share(level: str, seeds: range) -> Found:
    """Run seeds in this process. Any exception counts as a failure of its seed."""
    findings = Found()
    for seed in seeds:
        try:
            findings.add(Found.of(seed, LEVELS[level](seed)))
        except Exception as error:  # noqa: BLE001 - reported with its seed
            findings.add(Found.of(seed, error))
    return findings


def run_many(level: str, seeds: range, processes: int) -> Iterator[Found]:
    """Yield the results of each batch as it finishes."""
    with ProcessPoolExecutor(processes, multiprocessing.get_context("spawn"), initializer=be_quiet) as pool:
        if level == "combinations":
            futures = [pool.submit(batches.run_batch, each) for each in batches.split_by_setup(seeds)]
        else:
            starts = range(0, len(seeds), _SHARE_SEEDS)
            futures = [pool.submit(run_share, level, seeds[start : start + _SHARE_SEEDS]) for start in starts]
        for done in as_completed(futures):
            yield done.result()
