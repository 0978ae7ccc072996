"""Writes metrics in Prometheus' text format, for masters and workers. Pure."""

from __future__ import annotations

import datetime as dt
from bisect import bisect_left
from collections import defaultdict
from collections.abc import Iterator, Mapping
from itertools import accumulate

Labels = Mapping[str, str | None]


class Histogram:
    """Histogram of durations. ``counts`` has one bucket per bound, and a final bucket for larger values."""

    def __init__(self, bounds_seconds: tuple[float, ...]) -> None:
        self.bounds_seconds = bounds_seconds
        self.counts = [0] * (len(bounds_seconds) + 1)
        self.sum_seconds = 0.0

    def observe(self, seconds: float) -> None:
        self.counts[bisect_left(self.bounds_seconds, seconds)] += 1
        self.sum_seconds += seconds


class Exposition:
    """Collects samples by metric family. A later sample replaces an earlier one with the same labels.

    ``source`` is the program whose metric names are used; the default help text refers to it. With ``at``, each sample
    carries that timestamp, which metrics-server requires.
    """

    def __init__(self, source: str, at: dt.datetime | None = None) -> None:
        self._families: dict[str, dict[str, float]] = defaultdict(dict)
        self._types: dict[str, str] = {}
        self._helps: dict[str, str] = {}
        self._source = source
        self._end = f" {int(at.timestamp() * 1000)}\n" if at is not None else "\n"

    def describe(self, **helps: str) -> None:
        self._helps |= helps

    def add(self, labels: Labels, **values: float) -> None:
        """Add a sample to each family: a counter if its name ends in ``_total``, else a gauge."""
        pairs = label_pairs(labels)
        for name, value in values.items():
            self.put(name, pairs, value)

    def put(self, name: str, pairs: str, value: float) -> None:
        """Add one sample with precomputed ``label_pairs``, which saves work when many samples share labels."""
        self._families[name][f"{{{pairs}}}" if pairs else ""] = value

    def add_counter(self, labels: Labels, name: str, count: int) -> None:
        """Add a sample of a counter whose name does not end in ``_total``."""
        self._types[name] = "counter"
        self.put(name, label_pairs(labels), count)

    def add_histogram(self, labels: Labels, name: str, histogram: Histogram) -> None:
        self._types[name] = "histogram"
        samples, pairs = self._families[name], label_pairs(labels)
        before, alone = (f"{pairs},", f"{{{pairs}}}") if pairs else ("", "")
        bounds = (*(f"{bound:.15g}" for bound in histogram.bounds_seconds), "+Inf")
        for bound, count in zip(bounds, accumulate(histogram.counts), strict=True):
            samples[f'_bucket{{{before}le="{bound}"}}'] = count
        samples[f"_sum{alone}"] = histogram.sum_seconds
        samples[f"_count{alone}"] = sum(histogram.counts)

    def families(self) -> Iterator[bytes]:
        """Yield the text of each family, and discard its samples to free memory."""
        for name in sorted(self._families):
            type_ = self._types.get(name, "counter" if name.endswith("_total") else "gauge")
            help_ = self._helps.get(name) or f"Means the same as in {self._source}."
            lines = [f"{name}{labels} {value}{self._end}" for labels, value in self._families.pop(name).items()]
            yield f"# HELP {name} {help_}\n# TYPE {name} {type_}\n{''.join(lines)}".encode()

    def text(self) -> bytes:
        return b"".join(self.families())


def label_pairs(labels: Labels) -> str:
    """Return ``a="x",b="y"``. Prometheus treats an empty label as a missing label."""
    return ",".join([f'{name}="{_escaped(labels[name] or "")}"' for name in sorted(labels)])


def _escaped(text: str) -> str:
    return text.replace("\\", "\\\\").replace('"', '\\"').replace("\n", "\\n")
