"""Benchmark results and their JSON and table formats. Pure.

A figure keeps every measured value, from which the median, minimum and maximum are derived. Comparisons measured in the
same run (``peer`` for another program doing the same work, ``beside`` for anything else) are kept separate from
third-party results (``published``).
"""

from __future__ import annotations

import statistics
from collections.abc import Sequence
from dataclasses import dataclass, field
from typing import Any, Literal


@dataclass(frozen=True)
class Series:
    """A labelled comparison, with one value per repetition in the figure's unit."""

    label: str
    values: Sequence[float]


@dataclass(frozen=True)
class Figure:
    """One benchmark result.

    - ``values``: one per repetition. If ``judged`` is "max", one per process, and the worst must meet the target.
    - ``at_least``: the target is a minimum (for rates) instead of a maximum.
    - ``peer``: if it has as many values as the figure, the two were measured in alternating rounds.
    - ``details``: additional data for interpreting the result.
    """

    name: str
    unit: str
    values: Sequence[float]
    target: float | None = None
    at_least: bool = False
    judged: Literal["median", "max"] = "median"
    peer: Series | None = None
    beside: Sequence[Series] = ()
    published: str = ""
    details: dict[str, Any] = field(default_factory=dict)

    @property
    def judged_value(self) -> float:
        return max(self.values) if self.judged == "max" else statistics.median(self.values)

    @property
    def ratio(self) -> float | None:
        """Return our result divided by the peer's. For alternating rounds, return the median of their ratios."""
        if self.peer is None:
            return None
        theirs = self.peer.values
        if len(theirs) == len(self.values):
            return statistics.median(ours / their for ours, their in zip(self.values, theirs, strict=True))
        return statistics.median(self.values) / statistics.median(theirs)

    @property
    def met(self) -> bool | None:
        """Return whether the target is met, or None if there is no target."""
        if self.target is None:
            return None
        return self.judged_value >= self.target if self.at_least else self.judged_value <= self.target


def as_json(figure: Figure) -> dict[str, Any]:
    return {
        "name": figure.name,
        "unit": figure.unit,
        **_summary(figure.values),
        "judged": figure.judged,
        "target": figure.target,
        "target_is": None if figure.target is None else "at least" if figure.at_least else "at most",
        "met": figure.met,
        "peer": None if figure.peer is None else {"label": figure.peer.label, **_summary(figure.peer.values)},
        "ratio": None if figure.ratio is None else _rounded(figure.ratio),
        "beside": [{"label": series.label, **_summary(series.values)} for series in figure.beside],
        "published": figure.published,
        "details": figure.details,
    }


def table(figures: Sequence[Figure]) -> str:
    """Format one line per figure: result, peer, ratio, target, whether it is met, and other comparisons."""
    rows = [("what", "measured: median (min-max), n", "peer", "ratio", "target", "met", "beside it, in the same run")]
    for figure in figures:
        sign = ">=" if figure.at_least else "<="
        target = "" if figure.target is None else f"{sign} {_number(figure.target)} {figure.unit}"
        met = {None: "", True: "yes", False: "NO"}[figure.met]
        beside = "; ".join(f"{series.label} {spread(series.values, figure.unit)}" for series in figure.beside)
        peer = "" if figure.peer is None else f"{figure.peer.label} {spread(figure.peer.values, figure.unit)}"
        ratio = "" if figure.ratio is None else f"{figure.ratio:.2f}"
        measured = spread(figure.values, figure.unit)
        rows.append((figure.name, measured, peer, ratio, target, met, beside or figure.published))
    widths = [max(len(row[column]) for row in rows) for column in range(6)]
    lines = [
        "  ".join([*(cell.ljust(width) for cell, width in zip(row, widths, strict=False)), row[6]]) for row in rows
    ]
    return "\n".join(line.rstrip() for line in lines)


def _summary(values: Sequence[float]) -> dict[str, Any]:
    return {
        "repetitions": len(values),
        "median": _rounded(statistics.median(values)),
        "min": _rounded(min(values)),
        "max": _rounded(max(values)),
        "values": [_rounded(value) for value in values],
    }


def spread(values: Sequence[float], unit: str) -> str:
    middle = f"{_number(statistics.median(values))} {unit}"
    if len(values) == 1:
        return middle
    return f"{middle} ({_number(min(values))}-{_number(max(values))}), {len(values)}"


def _rounded(value: float) -> float:
    return float(f"{value:.5g}")


def _number(value: float) -> str:
    if value >= 100:
        return f"{value:,.0f}"
    return f"{value:.1f}" if value >= 10 else f"{value:.2f}"
