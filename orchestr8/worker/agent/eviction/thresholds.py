"""Evaluates eviction thresholds against measurements and derives the node's pressure conditions. Pure.

A signal is the available amount of a resource, and a threshold is the minimum that must stay available. Names, defaults
and rules follow Kubernetes ("Node-pressure Eviction"): a hard threshold triggers eviction immediately, a soft one after
its grace period, and both set the node condition immediately. The hard memory threshold applies both to the host and to
allocatable memory, so that pods cannot consume the system reservation.

``advance`` computes the next immutable state from each measurement. To avoid flapping, a condition stays set for the
transition period after the last measurement that raised it. A threshold stays met until its minimum reclaim has been
freed as well.
"""

from __future__ import annotations

from collections.abc import Iterator, Mapping
from functools import lru_cache

import msgspec

from orchestr8.api.cluster.node_settings import DEFAULT_EVICTION_HARD, DEFAULT_THRESHOLD_CAP_BYTES, NodeSettings
from orchestr8.api.machinery import durations, quantity
from orchestr8.worker.agent.host.base import HostMeasurement

MEMORY, DISK, PIDS = "MemoryPressure", "DiskPressure", "PIDPressure"
# How long a condition outlasts the pressure. Memory usage fluctuates, whereas disk space is usually freed by an
# operator who expects the node to recover promptly.
TRANSITION_SECONDS = {MEMORY: 300.0, DISK: 30.0, PIDS: 300.0}
DEFAULT_SOFT_GRACE_SECONDS = 30
_MARGIN_PERCENT, _MARGIN_BYTES_MAX = 10, 5 << 30
ALLOCATABLE = "allocatableMemory.available"
_HOST_MEMORY = "memory.available"
_RESOURCES = {  # signal -> (condition, resource name in messages), in the order they are handled
    _HOST_MEMORY: (MEMORY, "memory"),  # first, because running out of memory does harm soonest
    ALLOCATABLE: (MEMORY, "memory"),
    "nodefs.available": (DISK, "ephemeral-storage"),
    "nodefs.inodesFree": (DISK, "inodes"),
    "imagefs.available": (DISK, "ephemeral-storage"),
    "imagefs.inodesFree": (DISK, "inodes"),
    "pid.available": (PIDS, "pids"),
}


class SignalLevel(msgspec.Struct, frozen=True):
    """The total and available amounts of a resource, in bytes or as a count."""

    total: int
    available: int


class Threshold(msgspec.Struct, frozen=True, kw_only=True):
    """The minimum amount of a resource that must stay available.

    ``amount`` and ``reclaim`` are quantities or percentages of the total, as configured. ``at_most`` caps the amount; 0
    means no cap.
    """

    signal: str
    amount: str
    hard: bool
    grace_seconds: float = 0.0
    reclaim: str = "0"
    at_most: int = 0

    @property
    def condition(self) -> str:
        return _RESOURCES[self.signal][0]

    @property
    def resource(self) -> str:
        return _RESOURCES[self.signal][1]

    @property
    def key(self) -> tuple[str, bool]:
        return (self.signal, self.hard)

    def wanted(self, total: int) -> int:
        quantity_left = amount(self.amount, total)
        return min(quantity_left, self.at_most) if self.at_most else quantity_left

    def missing(self, level: SignalLevel, *, reclaiming: bool) -> int:
        """Return the shortfall, which is 0 or less if enough is available.

        ``reclaiming`` means that the threshold was already met, so the minimum reclaim is added.
        """
        more = amount(self.reclaim, level.total) if reclaiming else 0
        return self.wanted(level.total) + more - level.available


@lru_cache(maxsize=64)  # every measurement needs the same few amounts, and fractions are slow
def amount(text: str, total: int) -> int:
    """Parse a quantity such as ``200Mi``, or a percentage of ``total`` such as ``10%``."""
    if text.endswith("%"):
        return int(total * quantity.parse(text[:-1]) / 100)
    return quantity.memory_bytes(text)


def signal_levels(measured: HostMeasurement) -> dict[str, SignalLevel]:
    """Return the level of each signal, omitting inodes for file systems that do not count them."""
    node, images = measured.node, measured.images
    levels = {
        "memory.available": SignalLevel(measured.memory_bytes, measured.memory_available_bytes),
        "nodefs.available": SignalLevel(node.total_bytes, node.available_bytes),
        "nodefs.inodesFree": SignalLevel(node.inodes, node.inodes_free),
        "imagefs.available": SignalLevel(images.total_bytes, images.available_bytes),
        "imagefs.inodesFree": SignalLevel(images.inodes, images.inodes_free),
        "pid.available": SignalLevel(measured.pids, measured.pids_available),
    }
    return {signal: level for signal, level in levels.items() if level.total}


def allocatable_level(settings: NodeSettings, host_bytes: int, allocatable_bytes: int, pods_bytes: int) -> SignalLevel:
    """Return the unused allocatable memory plus the hard threshold. ``host_bytes`` is the host's total memory."""
    capacity = allocatable_bytes + hard_amount(settings, _HOST_MEMORY, host_bytes)
    return SignalLevel(host_bytes, max(capacity - pods_bytes, 0))


def hard_amount(settings: NodeSettings, signal: str, total: int) -> int:
    """Return how much of ``total`` the signal's hard threshold keeps free, or 0 if it is disabled."""
    return next((each.wanted(total) for each in _thresholds(settings) if each.key == (signal, True)), 0)


def _hard_amounts(settings: NodeSettings) -> dict[str, str]:
    """Return the hard threshold of each signal, omitting disabled (zero) thresholds."""
    amounts = {**DEFAULT_EVICTION_HARD, **settings.eviction_hard}
    return {signal: text for signal, text in amounts.items() if quantity.parse(text.removesuffix("%"))}


def thresholds(settings: NodeSettings) -> tuple[Threshold, ...]:
    """Return the thresholds in the order they are handled."""
    order = tuple(_RESOURCES)
    return tuple(sorted(_thresholds(settings), key=lambda each: (order.index(each.signal), not each.hard)))


def _thresholds(settings: NodeSettings) -> Iterator[Threshold]:
    reclaim: Mapping[str, str] = settings.eviction_minimum_reclaim
    for signal, text in _hard_amounts(settings).items():
        at_most = 0 if signal in settings.eviction_hard else DEFAULT_THRESHOLD_CAP_BYTES.get(signal, 0)
        for each in (signal, ALLOCATABLE) if signal == _HOST_MEMORY else (signal,):
            yield Threshold(signal=each, amount=text, hard=True, reclaim=reclaim.get(signal, "0"), at_most=at_most)
    for signal, text in settings.eviction_soft.items():
        grace = durations.parse_seconds(settings.eviction_soft_grace_period.get(signal, "0"))
        yield Threshold(signal=signal, amount=text, hard=False, grace_seconds=grace, reclaim=reclaim.get(signal, "0"))


Key = tuple[str, bool]


class Shortage(msgspec.Struct, frozen=True, kw_only=True):
    """A threshold that requires action now. ``missing`` is the amount to free, in the signal's unit."""

    threshold: Threshold
    level: SignalLevel
    missing: int


def find_low_disk(thresholds: tuple[Threshold, ...], levels: Mapping[str, SignalLevel]) -> Shortage | None:
    """Return the disk that is furthest from having a margin of free space above its threshold, if any lacks it."""
    low = []
    for each in thresholds:
        if each.resource == "ephemeral-storage" and (level := levels.get(each.signal)):
            margin = min(level.total * _MARGIN_PERCENT // 100, _MARGIN_BYTES_MAX)
            if (missing := each.missing(level, reclaiming=False) + margin) > 0:
                low.append(Shortage(threshold=each, level=level, missing=missing))
    return max(low, key=lambda each: each.missing, default=None)


class Pressure(msgspec.Struct, frozen=True, kw_only=True):
    """The pressure state accumulated over measurements.

    ``met_since`` records when each threshold was first met and ``raised`` when each condition was last raised, in
    monotonic seconds. ``shortages`` lists the thresholds that require action, in order.
    """

    met_since: Mapping[Key, float] = {}
    raised: Mapping[str, float] = {}
    shortages: tuple[Shortage, ...] = ()

    @property
    def conditions(self) -> frozenset[str]:
        return frozenset(self.raised)


NO_PRESSURE = Pressure()


def _has_spare_memory(thresholds: tuple[Threshold, ...], levels: Mapping[str, SignalLevel]) -> bool:
    """Return whether twice each threshold is available, as after the end of a leak."""
    memory = [(each, levels.get(each.signal)) for each in thresholds if each.condition == MEMORY]
    return all(level is not None and level.available >= 2 * each.wanted(level.total) for each, level in memory)


def advance(
    before: Pressure,
    thresholds: tuple[Threshold, ...],
    levels: Mapping[str, SignalLevel],
    now: float,
    *,
    transition_seconds: float | None,
) -> Pressure:
    """Return the pressure state after one more measurement.

    A signal that was not measured raises no condition. If ``transition_seconds`` is None, the defaults apply.
    """

    def is_in_transition(condition: str, since: float) -> bool:
        # While the condition lasts, the node starts neither the evicted pod's successor nor any neighbour's release.
        default = 0 if condition == MEMORY and _has_spare_memory(thresholds, levels) else TRANSITION_SECONDS[condition]
        return now - since < (default if transition_seconds is None else transition_seconds)

    met = {
        threshold.key: before.met_since.get(threshold.key, now)
        for threshold in thresholds
        if threshold.signal in levels
        and threshold.missing(levels[threshold.signal], reclaiming=threshold.key in before.met_since) > 0
    }
    raised = {condition: since for condition, since in before.raised.items() if is_in_transition(condition, since)} | {
        threshold.condition: now for threshold in thresholds if threshold.key in met
    }
    short = tuple(
        Shortage(
            threshold=threshold,
            level=levels[threshold.signal],
            missing=threshold.missing(levels[threshold.signal], reclaiming=True),
        )
        for threshold in thresholds
        if threshold.key in met and now - met[threshold.key] >= threshold.grace_seconds
    )
    return Pressure(met_since=met, raised=raised, shortages=short)
