"""Detection of regressions against the last committed run, corrected for the speed of the machine.

A figure with a peer is compared by its ratio to that peer. Other times and rates are corrected by the median slowdown
of all peers. Sizes and timer-bound durations are compared without correction.
"""

from __future__ import annotations

import json
import statistics
from collections.abc import Collection, Mapping
from pathlib import Path
from typing import Any

_DIRECTORY = Path(__file__).with_name("committed")
_TOLERATED = 1.1
_RATES = ("/s", "1/s", "MB/s")
_BY_SPEED = (*_RATES, "s", "ms", "us", "µs", "%", "% of a core")
_MORE_IS_BETTER = (*_RATES, "ratio")

Medians = Mapping[str, Mapping[str, Any]]  # figure name -> unit, ours, peer


def record(results: Mapping[str, Any]) -> None:
    """Save a run as the baseline for later runs, keeping the figures that it did not measure."""
    medians = {**_committed(results["program"]), **medians_of(results)}
    lines = [f" {json.dumps(name)}: {json.dumps(each)}" for name, each in medians.items()]
    _DIRECTORY.mkdir(exist_ok=True)
    (_DIRECTORY / f"{results['program']}.json").write_text("{\n" + ",\n".join(lines) + "\n}\n")


def report(results: Mapping[str, Any]) -> str:
    before, now = _committed(results["program"]), medians_of(results)
    worse = worse_by(before, now, {each["name"] for each in results["figures"] if each["is_set_by_timers"]})
    head = (
        f"worse than in the last committed run by more than a tenth: {len(worse)} of {len(before.keys() & now.keys())}"
    )
    return "\n".join([head, *(f"  {factor:.2f} x  {name}" for name, factor in worse.items())])


def medians_of(results: Mapping[str, Any]) -> Medians:
    return {
        each["name"]: {"unit": each["unit"], "ours": each["median"], "peer": each["peer"] and each["peer"]["median"]}
        for each in results["figures"]
    }


def worse_by(before: Medians, now: Medians, set_by_timers: Collection[str]) -> dict[str, float]:
    """Return the figures that regressed by more than 10%, each with its factor."""
    ours, peers = _factors(before, now, "ours"), _factors(before, now, "peer")
    by_speed = {name for name, each in now.items() if each["unit"] in _BY_SPEED and name not in set_by_timers}
    peers = {name: factor for name, factor in peers.items() if name in by_speed}
    machine = statistics.median(peers.values()) if peers else 1.0
    corrected = {
        name: factor / peers.get(name, machine) if name in by_speed else factor for name, factor in ours.items()
    }
    return {name: factor for name, factor in corrected.items() if factor > _TOLERATED}


def _factors(before: Medians, now: Medians, whose: str) -> dict[str, float]:
    """Return the regression factor of each figure that is in both runs."""
    return {
        name: (each[whose] / before[name][whose]) ** (-1 if each["unit"] in _MORE_IS_BETTER else 1)
        for name, each in now.items()
        if name in before and each[whose] and before[name][whose]
    }


def _committed(program: str) -> Medians:
    file = _DIRECTORY / f"{program}.json"
    return json.loads(file.read_text()) if file.exists() else {}
