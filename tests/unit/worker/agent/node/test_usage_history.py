"""Tests of the ring buffers that hold a day of usage history."""

from __future__ import annotations

import random

import pytest

from orchestr8.rpc.methods.nodes import ContainerUsage, NodeUsage, PodUsage
from orchestr8.util.clock import Clock
from orchestr8.worker.agent.assignments import Assignments
from orchestr8.worker.agent.node.usage_history import FILE, Ring, UsageHistory
from tests.bench.node.records import POD_BYTES, pod_bytes
from tests.fakes.host import GIB, FakeHost
from tests.support.agent.world import pod

NOW = 30_000_000  # minutes since the epoch


def test_point_holds_mean_cpu_and_peak_memory():
    ring = Ring.of_columns(2)
    for minute, cores, gib in ((NOW, 1.0, 1), (NOW, 2.0, 3), (NOW, 3.0, 2), (NOW + 1, 4.0, 1)):
        ring.add(minute, cores, gib * GIB)
    assert ring.read(NOW - 1, 4, 1) == [[None, 2.0, 4.0, None], [None, 3 * GIB, GIB, None]]
    assert ring.read(NOW, 2, 2) == [[3.0, None], [3 * GIB, None]]


@pytest.mark.parametrize(("cores", "amount"), [(0.0003, 300_000), (0.25, 123_456_789), (191.0, 3_000 * GIB)])
def test_small_and_large_amounts_are_nearly_exact(cores, amount):
    ring = Ring.of_columns(2)
    ring.add(NOW, cores, amount)
    assert ring.read(NOW, 1, 1) == [[pytest.approx(cores, rel=1e-3)], [pytest.approx(amount, rel=1e-3)]]


def test_ring_returns_each_value_only_at_its_own_minute():
    rng, ring, minute, model = random.Random(1), Ring.of_columns(2), NOW, {}
    for number in range(60):
        minute += rng.choice((1, 1, 2, 700, 1439, 1440, 1441, 5_000, -1, -30, -3_000))
        model = {at: value for at, value in model.items() if minute - 1440 < at < minute} | {minute: number}
        ring.add(minute, number, 0)
        assert ring.read(minute - 1500, 1600, 1)[0] == [model.get(at) for at in range(minute - 1500, minute + 100)]


async def test_a_day_of_a_pod_takes_at_most_12_kb_of_memory_and_disk_together():
    assert 6_000 < await pod_bytes() <= POD_BYTES


async def test_history_is_dropped_with_its_pod_and_corrupt_file_is_ignored():
    host, assigned = FakeHost(), [Assignments(objects={("Pod", "default", "web"): pod()})]
    host.saved[FILE] = b"not what was saved"
    history = UsageHistory(host, Clock(0.0), lambda: assigned[0])
    await history.load()
    report = NodeUsage(60, 10, 1, 1, (PodUsage("uid-web", (ContainerUsage("main", 1, 1),)),))
    history.add(report, 1)
    assert set(history._rings) == {"", "uid-web"}
    assigned[0] = Assignments()
    history.add(report, 1)
    assert set(history._rings) == {""}
