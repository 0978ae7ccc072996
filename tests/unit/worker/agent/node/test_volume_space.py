"""Tests of when a volume asks for more space, and of how much of its disk a node offers."""

from __future__ import annotations

import pytest

from orchestr8.api.cluster.node_settings import NodeSettings
from orchestr8.api.storage.growth import SpaceRequest
from orchestr8.worker.agent.host.volumes.base import FreeSpace
from orchestr8.worker.agent.node.volume_space import space_request, spare_to_report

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


def test_spare_space_stays_clear_of_disk_pressure_and_ignores_small_changes():
    def spare(available_gib, reported=None):
        return spare_to_report(FreeSpace(100 * GIB, int(available_gib * GIB)), NodeSettings(), reported)

    assert spare(16) == spare(3) == 0
    assert spare(26) == spare(25.5, 9 * GIB) == spare(27, 9 * GIB) == 9 * GIB
    assert spare(24, 9 * GIB) < 8 * GIB
    assert spare(36, 9 * GIB) == 18 * GIB
