"""Tests of eviction thresholds and of how pressure conditions change over time."""

from __future__ import annotations

import pytest

from orchestr8.api.cluster.node_settings import NodeSettings
from orchestr8.worker.agent.eviction.thresholds import (
    ALLOCATABLE,
    DISK,
    MEMORY,
    NO_PRESSURE,
    PIDS,
    Pressure,
    advance,
    allocatable_level,
    hard_amount,
    signal_levels,
    thresholds,
)
from orchestr8.worker.agent.host.base import FileSystem, HostMeasurement

MIB, GIB = 1024**2, 1024**3


def disk(available_bytes: int = 50 * GIB, *, total_bytes: int = 100 * GIB, inodes_free: int = 900) -> FileSystem:
    return FileSystem(total_bytes=total_bytes, available_bytes=available_bytes, inodes=1000, inodes_free=inodes_free)


def measured(
    memory: int = 4 * GIB, node: FileSystem | None = None, images: FileSystem | None = None, pids: int = 30_000
) -> HostMeasurement:
    return HostMeasurement(
        memory_bytes=8 * GIB,
        memory_available_bytes=memory,
        memory_used_bytes=0,
        node=node or disk(),
        images=images or disk(),
        pids=32_768,
        pids_available=pids,
        cpu_nanoseconds=0,
    )


def after(
    *measures: tuple[float, HostMeasurement], settings: NodeSettings | None = None, transition: float = 300
) -> Pressure:
    """Return the pressure state after the given (time, measurement) pairs."""
    state = NO_PRESSURE
    for now, measurement in measures:
        state = advance(
            state,
            thresholds(settings or NodeSettings()),
            signal_levels(measurement),
            now,
            transition_seconds=transition,
        )
    return state


def signals(state: Pressure) -> list[str]:
    return [each.threshold.signal for each in state.shortages]


@pytest.mark.parametrize(
    ("measurement", "conditions", "short"),
    [
        (measured(), set(), []),
        (measured(memory=100 * MIB), set(), []),
        (measured(memory=100 * MIB - 1), {MEMORY}, ["memory.available"]),
        (measured(node=disk(10 * GIB - 1)), {DISK}, ["nodefs.available"]),
        (measured(images=disk(14 * GIB)), {DISK}, ["imagefs.available"]),
        (measured(node=disk(inodes_free=49)), {DISK}, ["nodefs.inodesFree"]),
        (measured(images=disk(inodes_free=49)), {DISK}, ["imagefs.inodesFree"]),
        (measured(pids=999), {PIDS}, ["pid.available"]),
        (measured(memory=0, pids=0), {MEMORY, PIDS}, ["memory.available", "pid.available"]),
    ],
)
def test_default_thresholds_match_kubernetes(
    measurement: HostMeasurement, conditions: set[str], short: list[str]
) -> None:
    state = after((0, measurement))
    assert state.conditions == conditions
    assert signals(state) == short


def test_large_disk_needs_less_than_ten_percent_free_by_default() -> None:
    large = disk(20 * GIB, total_bytes=4096 * GIB)
    assert after((0, measured(node=large, images=large))).conditions == set()
    asked = NodeSettings(eviction_hard={"nodefs.available": "10%"})
    assert after((0, measured(node=large, images=large)), settings=asked).conditions == {DISK}


def test_file_system_without_inodes_has_no_inode_pressure() -> None:
    without = FileSystem(total_bytes=GIB, available_bytes=GIB, inodes=0, inodes_free=0)
    assert after((0, measured(node=without, images=without))).conditions == set()


def test_threshold_can_be_disabled_or_overridden() -> None:
    off = NodeSettings(eviction_hard={"memory.available": "0"})
    assert after((0, measured(memory=0)), settings=off).conditions == set()
    more = NodeSettings(eviction_hard={"memory.available": "50%"})
    assert after((0, measured(memory=4 * GIB - 1)), settings=more).conditions == {MEMORY}
    assert hard_amount(more, "memory.available", 8 * GIB) == 4 * GIB
    assert hard_amount(off, "memory.available", 8 * GIB) == 0


SOFT = NodeSettings(eviction_soft={"memory.available": "1Gi"}, eviction_soft_grace_period={"memory.available": "1m30s"})


def test_soft_threshold_sets_condition_at_once_and_evicts_after_grace() -> None:
    low = measured(memory=GIB - 1)
    assert after((0, low), settings=SOFT).conditions == {MEMORY}
    assert signals(after((0, low), (89, low), settings=SOFT)) == []
    assert signals(after((0, low), (90, low), settings=SOFT)) == ["memory.available"]
    assert signals(after((0, low), (50, measured()), (90, low), settings=SOFT)) == [], "the grace begins anew"


def test_a_condition_stays_for_the_transition_period() -> None:
    low, fine = measured(memory=MIB), measured()
    assert after((0, low), (299, fine)).conditions == {MEMORY}
    assert signals(after((0, low), (1, fine))) == []
    assert after((0, low), (300, fine)).conditions == set()
    assert after((0, low), (200, low), (400, fine)).conditions == {MEMORY}


def test_minimum_reclaim_frees_more_than_the_threshold() -> None:
    settings = NodeSettings(eviction_minimum_reclaim={"memory.available": "500Mi"})
    low, little, enough = measured(memory=50 * MIB), measured(memory=500 * MIB), measured(memory=600 * MIB)
    (short,) = after((0, low), settings=settings).shortages
    assert short.missing == 550 * MIB
    assert signals(after((0, little), settings=settings)) == [], "it was never short"
    assert signals(after((0, low), (1, little), settings=settings)) == ["memory.available"]
    assert signals(after((0, low), (1, enough), (2, little), settings=settings)) == []


@pytest.mark.parametrize(
    ("pods", "settings", "short"),
    [
        (7 * GIB, NodeSettings(), []),
        (7 * GIB + 1, NodeSettings(), [ALLOCATABLE]),
        (7 * GIB + 1, NodeSettings(eviction_hard={"memory.available": "0"}), []),
        (7 * GIB + 1, NodeSettings(eviction_hard={"memory.available": "10%"}), [ALLOCATABLE]),
    ],
)
def test_usage_above_allocatable_causes_memory_pressure(pods: int, settings: NodeSettings, short: list[str]) -> None:
    """The limit applies even though the host has 4 GiB left."""
    level = allocatable_level(settings, 8 * GIB, 7 * GIB, pods)
    state = advance(
        NO_PRESSURE, thresholds(settings), {**signal_levels(measured()), ALLOCATABLE: level}, 0, transition_seconds=300
    )
    assert signals(state) == short and state.conditions == ({MEMORY} if short else set())
