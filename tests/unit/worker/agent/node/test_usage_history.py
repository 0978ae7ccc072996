"""Tests of the ring buffers that hold a day of usage history."""

from __future__ import annotations

import random

import pytest
from msgspec.structs import replace

from orchestr8.api.core.namespace import Namespace
from orchestr8.api.meta import ObjectMeta, OwnerReference
from orchestr8.api.storage.claim_usage import claim_key
from orchestr8.rpc.methods.nodes import ContainerUsage, NodeUsage, PodUsage
from orchestr8.util.clock import Clock
from orchestr8.worker.agent.assignments import Assignments
from orchestr8.worker.agent.node import usage_history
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


def test_merged_rings_are_summed_without_their_last_minutes():
    total = Ring.of_columns(2)
    for first, last in ((0, 2), (2, 5), (1, 4), (-1500, -1440)):
        ring = Ring.of_columns(2)
        for minute in range(NOW + first, NOW + last + 1):
            ring.add(minute, 1.0, GIB)
        total.merge(ring)
    cores, memory = total.read(NOW - 70, 76, 1)
    assert cores == [*[None] * 70, 1, 2, 2, 2, 1, None]
    assert memory[-2:] == [GIB, None]


async def test_workloads_of_deleted_pods_are_limited_and_expire(monkeypatch):
    monkeypatch.setattr(usage_history, "_MAX_WORKLOADS", 2)
    objects = {("Namespace", "", "default"): Namespace(metadata=ObjectMeta(name="default", uid="n"))}
    history = UsageHistory(FakeHost(), Clock(0.0), lambda: Assignments(objects=objects))
    for minute, kind in enumerate(("DaemonSet", "StatefulSet", "ReplicaSet", "Job", "Job"), 1):
        owner = OwnerReference(api_version="apps/v1", kind=kind, name="web", uid="o", controller=True)
        meta = replace(pod().metadata, uid=f"p{minute}", owner_references=(owner,))
        objects["Pod", "default", "web"] = replace(pod(), metadata=meta)
        history.add(NodeUsage(60 * minute, 10, 1, 1, (PodUsage(meta.uid, (ContainerUsage("main", 1, 1),)),)), 1)
    assert set(history._rings) == {"", "p5", "n/StatefulSet/web", "n/ReplicaSet/web"}
    history.add(NodeUsage(60 * (2 + 1440), 10, 1, 1, ()), 1)
    assert set(history._rings) == {"", "p5", "n/ReplicaSet/web"}


async def test_largest_claims_are_kept_and_displace_no_workload(monkeypatch):
    monkeypatch.setattr(usage_history, "_MAX_WORKLOADS", 1)
    monkeypatch.setattr(usage_history, "_MAX_CLAIMS", 2)
    history, (a, b, c) = UsageHistory(FakeHost(), Clock(0.0), Assignments), (claim_key("n", each) for each in "abc")
    history._rings["n/Deployment/web"] = Ring.of_columns(2)
    for minute, sizes in enumerate(({a: 3 * GIB, b: GIB, c: 2 * GIB}, {a: 4 * GIB, b: GIB}), 1):
        history.set_claim_bytes(sizes)
        history.add(NodeUsage(60 * minute, 10, 1, 1, ()), 1)
    assert set(history._rings) == {"", "n/Deployment/web", a, b}
    assert [history._rings[each].read(1, 2, 1)[1] for each in (a, b)] == [[3 * GIB, 4 * GIB], [None, GIB]]
    history.set_claim_bytes({})
    history.add(NodeUsage(60 * (2 + 1440), 10, 1, 1, ()), 1)
    assert set(history._rings) == {""}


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
