"""Replay one seed (`python -m tests.simulation replica 17 [--story]`) or run many (`... --seeds 500 [--from 0]`).

Without a level, all levels run: every seed at the replica and replication levels, a tenth as many at the store
level, and a twentieth as many at the cluster and combinations levels.
"""

from __future__ import annotations

import argparse
import sys
import time
from collections import Counter

from orchestr8 import logs
from tests.simulation import parallel
from tests.simulation.levels import LEVELS, SHARES
from tests.simulation.results import Found


def main() -> int:
    parser = argparse.ArgumentParser(prog="python -m tests.simulation", description=__doc__)
    parser.add_argument("level", nargs="?", choices=[*LEVELS, "all"], default="all")
    parser.add_argument("seed", nargs="?", type=int, help="replay this one")
    parser.add_argument("--story", action="store_true", help="tell what happened, also if nothing was found")
    parser.add_argument("--seeds", type=int, default=500, help="how many to try")
    parser.add_argument("--from", type=int, default=0, dest="first", help="the first of them")
    parser.add_argument("--processes", type=int, default=parallel.cores())
    asked = parser.parse_args()
    if asked.seed is not None:
        if asked.level == "all":
            parser.error("say at which level the seed is to be replayed")
        return replay(asked.level, asked.seed, asked.story)
    levels = list(LEVELS) if asked.level == "all" else [asked.level]
    failed = 0
    for level in levels:
        share = SHARES[level] if asked.level == "all" else 1
        seeds = range(asked.first // share, (asked.first + asked.seeds) // share)
        failed += many(level, seeds, asked.processes)
    return 1 if failed else 0


def replay(level: str, seed: int, story: bool) -> int:
    logs.configure(level="warning", format="console", journal=False)
    life = LEVELS[level](seed)  # on failure, the exception includes the event log
    if story:
        print(life.story.text())
    print(f"{level} {seed}: nothing found; trace {life.trace:08x}; {_words(life.figures())}")
    return 0


def many(level: str, seeds: range, processes: int) -> int:
    """Run the seeds and return the number of failures.

    Print each failure with its replay command as it is found, followed by progress and throughput.
    """
    started = output = time.monotonic()
    total = Found()
    for findings in parallel.run_many(level, seeds, processes):
        total.add(findings)
        for seed, what in findings.failed.items():
            print(f"\n{what}\n{level} {seed} failed: .venv/bin/python -m tests.simulation {level} {seed} --story")
        now = time.monotonic()
        if now - output > 10:
            output = now
            left = (len(seeds) - total.seeds) * (now - started) / total.seeds
            print(f"  {level}: {total.seeds} of {len(seeds)} seeds, {left:.0f} s to go", flush=True)
    seconds = time.monotonic() - started
    print(
        f"{level}: seeds {seeds.start} to {seeds.stop - 1} on {processes} processes in {seconds:.1f} s, "
        f"{len(seeds) / seconds:.1f} seeds/s, {len(total.failed)} failed{_list(total.failed)}\n"
        f"  traces {total.trace:08x}; {_words(total.figures)}",
        flush=True,
    )
    return len(total.failed)


def _list(failed: dict[int, str]) -> str:
    return f": {sorted(failed)}" if failed else ""


def _words(figures: Counter[str]) -> str:
    return ", ".join(f"{count:g} {what}" for what, count in sorted(figures.items()))


if __name__ == "__main__":
    sys.exit(main())
