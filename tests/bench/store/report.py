"""Ratios and text tables for the store benchmark. Pure.

Ratios are computed per round, so that both systems ran under the same machine load. The median round is reported.
"""

from __future__ import annotations

import statistics
from collections.abc import Mapping, Sequence
from typing import Any

Run = Mapping[str, Any]


def ratios(runs: Sequence[Run]) -> dict[str, dict[str, list[float]]]:
    """Return the per-round ratios of masters to etcd for each workload: throughput, p50, p99, CPU and syncs."""
    by_cell: dict[str, dict[str, list[float]]] = {}
    for cell in dict.fromkeys(run["cell"] for run in runs):
        rounds = sorted({run["round"] for run in runs if run["cell"] == cell})
        pairs = [(_one(runs, cell, "masters", each), _one(runs, cell, "etcd", each)) for each in rounds]
        both = [(ours, theirs) for ours, theirs in pairs if ours is not None and theirs is not None]
        if both:
            by_cell[cell] = {
                what: [_value(ours, what) / _value(theirs, what) for ours, theirs in both] for what in _VALUES
            }
    return by_cell


_VALUES = {
    "throughput": lambda run: run["requests_per_second"],
    "p50": lambda run: run["writes"]["p50_ms"],
    "p99": lambda run: run["writes"]["p99_ms"],
    "cpu": lambda run: run["cpu_us_per_request"],
    "syncs": lambda run: run["syncs_per_write"],
}


def values(runs: Sequence[Run]) -> dict[str, list[float]]:
    """Return the values of all runs, keyed by metric."""
    return {what: [_value(run, what) for run in runs] for what in _VALUES}


def middle_of(samples: Sequence[float]) -> float:
    return statistics.median(samples)


def _value(run: Run, what: str) -> float:
    return float(_VALUES[what](run))


def _one(runs: Sequence[Run], cell: str, system: str, number: int) -> Run | None:
    return next((r for r in runs if (r["cell"], r["system"], r["round"]) == (cell, system, number)), None)


def text(document: Mapping[str, Any]) -> str:
    runs = document["runs"]
    lines = []
    for cell, by_value in document["ratios"].items():
        lines.append(cell + ": " + ", ".join(f"{what} {_middle(samples)}" for what, samples in by_value.items()))
        for system in dict.fromkeys(run["system"] for run in runs if run["cell"] == cell):
            own = [run for run in runs if (run["cell"], run["system"]) == (cell, system)]
            figures = {what: middle_of(each) for what, each in values(own).items()}
            client = statistics.median(run.get("cpu_share", 0.0) for run in own)
            rate = f"{figures['throughput']:>8,.0f}/s  p50 {figures['p50']:.2f} ms  p99 {figures['p99']:.1f} ms"
            cost = f"{figures['cpu']:.0f} us CPU  {figures['syncs']:.2f} fsyncs a write"
            lines.append(f"    {system:<11} {rate}  {cost}  client {client:.0%} of a core")
    for what in ("killed", "memory"):
        for system, measured in document[what].items():
            lines.append(f"{what} {system}: {measured}")
    return "\n".join(lines)


def _middle(samples: Sequence[float]) -> str:
    return f"{middle_of(samples):.2f} ({min(samples):.2f}-{max(samples):.2f})"
