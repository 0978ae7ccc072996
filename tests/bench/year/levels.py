"""Decides whether the use of a resource has levelled off. Pure."""

from __future__ import annotations

import statistics
from collections.abc import Mapping, Sequence

# The growth that counts as noise: about one image with its copies, or one pod with its events.
TOLERANCES = {
    "disk MB": 100,
    "master MB": 5,
    "worker MB": 5,
    "other MB": 20,
    "master files": 5,
    "worker files": 10,
    "processes": 5,
    "mounts": 5,
    "objects": 25,
}


def measure_growth(values: Sequence[float]) -> float:
    """Return how far both the lower and the upper quartile rose from the first half of the values to the second.

    A leak raises both. A spike raises neither, and nor does a cache that is repeatedly filled and emptied.
    """
    half = len(values) // 2
    early, late = (statistics.quantiles(each, method="inclusive") for each in (values[:half], values[-half:]))
    return min(late[0] - early[0], late[-1] - early[-1])


def find_leaks(samples: Sequence[Mapping[str, float]]) -> dict[str, float]:
    """Return the growth of each resource that has not levelled off. Requires at least four samples."""
    growth = {name: measure_growth([sample[name] for sample in samples]) for name in TOLERANCES}
    return {name: amount for name, amount in growth.items() if amount > TOLERANCES[name]}
