"""Tests of when a volume asks for more space, and of how much of its disk a node offers."""

from __future__ import annotations

from types import SimpleNamespace
from unittest.mock import AsyncMock

import pytest
import trio

from orchestr8.api.cluster.node import Node
from orchestr8.api.cluster.node_settings import NodeSettings
from orchestr8.api.meta import ObjectMeta
from orchestr8.api.storage import volume as storage
from orchestr8.api.storage.growth import SpaceRequest
from orchestr8.api.storage.layout import DISK_FEATURE
from orchestr8.util.wakeup import Wakeup
from orchestr8.worker.agent.assignments import Assignments
from orchestr8.worker.agent.host.base import FileSystem
from orchestr8.worker.agent.host.volumes.base import FreeSpace
from orchestr8.worker.agent.node.volume_space import (
    SpaceReporter,
    directory_request,
    fixed_request,
    space_request,
    spare_to_report,
    use_record,
)

MIB, GIB = 1 << 20, 1 << 30


@pytest.mark.parametrize(
    ("size", "total", "available", "written", "expected"),
    [
        (512, 832, 700, 0, None),
        (1024, 1408, 600, 0, None),
        (1024, 1408, 500, 0, SpaceRequest(1792 * MIB)),
        (1024, 1408, 900, 500, SpaceRequest(1792 * MIB)),  # a fast writer needs more headroom
        (1024, 1408, 20, 0, SpaceRequest(2048 * MIB, is_nearly_full=True)),
        (1024, 1408, 0, 0, SpaceRequest(2048 * MIB, is_nearly_full=True, is_full=True)),
        (102_400, 115_456, 30_000, 0, None),
        (102_400, 115_456, 28_000, 0, SpaceRequest(132_352 * MIB)),
    ],
)
def test_volume_asks_for_space_before_it_is_full(size, total, available, written, expected):
    assert space_request(size * MIB, FreeSpace(total * MIB, available * MIB), written * MIB) == expected


@pytest.mark.parametrize(
    ("used", "free", "recorded", "size", "flags"),
    [
        (40, 8192, 0, 0, ""),
        (1000, 8192, 0, 1280, ""),
        (1200, 8192, 1280, 1280, ""),
        (700, 8192, 1280, 1280, ""),
        (500, 8192, 1280, 768, ""),
        (20, 24, 0, 0, ""),  # an idle volume on a critical disk
        (2000, 200, 2304, 2304, "nearly disk"),
        (100, 15, 0, 0, "nearly full disk"),
        (10_000, 1776, 10_240, 12_032, "nearly"),  # at its limit, so it asks for more than that
        (11_776, 0, 12_032, 12_032, "nearly full"),
    ],
)
def test_thin_volume_records_its_use_and_what_stops_it(used, free, recorded, size, flags):
    expected = SpaceRequest(size * MIB, "nearly" in flags, "full" in flags, True, "disk" in flags)
    assert use_record(10 * GIB, FreeSpace((used + free) * MIB, free * MIB, is_thin=True), recorded * MIB) == expected


@pytest.mark.parametrize(
    ("total", "free", "expected"),
    [
        (1408, 100, None),
        (1408, 0, SpaceRequest(GIB, is_nearly_full=True, is_full=True)),
        (700, 400, None),
        (700, 0, SpaceRequest(GIB, is_nearly_full=True, is_full=True, is_disk_short=True)),
    ],
)
def test_fixed_volume_reports_whether_its_size_or_the_disk_stops_it(total, free, expected):
    assert fixed_request(GIB, FreeSpace(total * MIB, free * MIB, is_thin=True)) == expected


def test_spare_space_stays_clear_of_disk_pressure_and_ignores_small_changes():
    def spare(available_gib, reported=None):
        return spare_to_report(FreeSpace(100 * GIB, int(available_gib * GIB)), NodeSettings(), reported)

    assert spare(16) == spare(3) == 0
    assert spare(26) == spare(25.5, 9 * GIB) == spare(27, 9 * GIB) == 9 * GIB
    assert spare(24, 9 * GIB) < 8 * GIB
    assert spare(36, 9 * GIB) == 18 * GIB


@pytest.mark.parametrize(
    ("free_mib", "inodes_free", "was_full", "is_full"),
    [(15, 9, False, True), (20, 9, False, False), (20, 9, True, True), (32, 9, True, False), (500, 0, False, True)],
)
def test_a_directory_is_full_with_its_disk(free_mib, inodes_free, was_full, is_full):
    full = SpaceRequest(0, is_nearly_full=True, is_full=True, is_disk_short=True)
    disk = FileSystem(total_bytes=10 << 30, available_bytes=free_mib << 20, inodes=100, inodes_free=inodes_free)
    assert directory_request(disk, full if was_full else None) == (full if is_full else None)


@pytest.mark.parametrize("is_full", [False, True])
async def test_resting_volume_is_measured_only_while_it_has_something_to_report(nursery, autojump_clock, is_full):
    async def free_space(names):
        measured.extend(trio.current_time() for _ in names)
        return FreeSpace(GIB, GIB), dict.fromkeys(names, FreeSpace(GIB, 0 if is_full else GIB))

    volume = storage.PersistentVolume(
        metadata=ObjectMeta(name="pv", annotations={storage.PROVISIONED_BY: storage.DISK_PROVISIONER}),
        spec=storage.PersistentVolumeSpec(capacity={"storage": "1Gi"}, local=storage.LocalVolumeSource()),
    )
    objects = {("PersistentVolume", "", "pv"): volume, ("Node", "", "w1"): Node(metadata=ObjectMeta(name="w1"))}
    measured, resting, woken = [], {"pv"}, Wakeup()
    disks = SimpleNamespace(is_resting=resting.__contains__, wait_until_woken=woken.wait)
    volumes = SimpleNamespace(disks=disks, free_space=free_space, features=AsyncMock(return_value=[DISK_FEATURE]))
    context = SimpleNamespace(
        host=SimpleNamespace(volumes=volumes),
        settings=SimpleNamespace(node_name="w1"),
        assignments=lambda: Assignments(objects=objects),
    )
    nursery.start_soon(SpaceReporter(context, lambda: None).run)
    await trio.sleep(17)
    resting.clear()
    await trio.sleep(5)
    assert measured == ([0, 5, 10, 15, 20] if is_full else [0, 20])
