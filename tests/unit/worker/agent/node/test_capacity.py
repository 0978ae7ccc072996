"""Tests of node capacity and allocatable resources."""

from __future__ import annotations

import msgspec
import pytest
import trio
from trio.testing import MockClock

from orchestr8.api.cluster.node_settings import NodeSettings
from orchestr8.api.machinery import quantity
from orchestr8.worker.agent.context import AgentSettings
from orchestr8.worker.agent.host.base import HostFacts
from orchestr8.worker.agent.node.capacity import all_pods_limits, allocatable, capacity, default_reserve
from orchestr8.worker.runtime.base import RuntimeFailed
from orchestr8.worker.runtime.isolation import ResourceLimits
from tests.fakes.host import FakeHost
from tests.support.agent.world import pod, world

MIB, GIB = 1024**2, 1024**3
SETTINGS = AgentSettings(node_name="w1", node_ip="10.0.0.9", masters=("m1:7443",))
SMALL = {"eviction_hard": {"memory.available": "0", "nodefs.available": "0"}}


async def facts(**changes: object) -> HostFacts:
    return msgspec.structs.replace(await FakeHost().facts(), **changes)


@pytest.mark.parametrize(
    ("cpus", "memory_bytes", "millis", "kept_bytes"),
    [
        (1, 256 * MIB, 100, 64 * MIB),
        (1, GIB, 100, 128 * MIB),
        (4, 8 * GIB, 130, 8 * GIB // 20),
        (64, 512 * GIB, 730, 2 * GIB),
    ],
)
async def test_the_reserve_grows_with_the_host(cpus: int, memory_bytes: int, millis: int, kept_bytes: int) -> None:
    kept = default_reserve(await facts(cpu_count=cpus, memory_bytes=memory_bytes))
    assert (kept.cpu_millis, kept.memory_bytes) == (millis, kept_bytes)


async def test_capacity_counts_cpu_memory_storage_pods_and_huge_pages() -> None:
    resources = capacity(await facts(huge_pages={"2Mi": 64 * MIB, "1Gi": 0}), SETTINGS)
    assert resources == {
        "cpu": "4",
        "memory": "8Gi",
        "ephemeral-storage": "100Gi",
        "pods": "110",
        "hugepages-2Mi": "64Mi",
        "hugepages-1Gi": "0",
    }


async def test_allocatable_excludes_reserve_thresholds_and_huge_pages() -> None:
    settings = NodeSettings(
        system_reserved={"cpu": "500m", "memory": "1Gi", "ephemeral-storage": "10Gi"},
        eviction_hard={"memory.available": "512Mi", "nodefs.available": "20%"},
    )
    resources = allocatable(await facts(huge_pages={"2Mi": 512 * MIB}), SETTINGS, settings)
    assert quantity.cpu_millis(resources["cpu"]) == 3500
    assert quantity.memory_bytes(resources["memory"]) == 6 * GIB
    assert quantity.memory_bytes(resources["ephemeral-storage"]) == 70 * GIB
    assert resources["hugepages-2Mi"] == "512Mi" and resources["pods"] == "110"


async def test_the_hosts_own_configuration_wins_over_the_clusters_settings() -> None:
    own = msgspec.structs.replace(SETTINGS, reserved_cpu_millis=0, reserved_memory_bytes=GIB)
    nodes = NodeSettings(system_reserved={"cpu": "2", "memory": "2Gi"}, **SMALL)  # type: ignore[arg-type]
    resources = allocatable(await facts(), own, nodes)
    assert resources["cpu"] == "4" and resources["memory"] == "7Gi"


async def test_reserve_above_capacity_leaves_zero_allocatable() -> None:
    resources = allocatable(await facts(), SETTINGS, NodeSettings(system_reserved={"cpu": "99", "memory": "99Gi"}))
    assert (resources["cpu"], resources["memory"]) == ("0", "0")


async def test_limit_of_all_pods_excludes_reserve_and_huge_pages() -> None:
    settings = NodeSettings(system_reserved={"cpu": "500m", "memory": "1Gi"}, eviction_hard={"memory.available": "1Gi"})
    limits = all_pods_limits(await facts(huge_pages={"2Mi": 512 * MIB}), SETTINGS, settings)
    assert limits == ResourceLimits(memory_bytes=6 * GIB + 512 * MIB, cpu_shares=3584)


async def test_the_limit_of_all_pods_is_retried_until_the_runtime_applies_it(autojump_clock: MockClock) -> None:
    async with world(agent=False) as w:
        w.runtime.fail = lambda verb: RuntimeFailed("systemd is busy") if verb == "limit_all_pods" else None
        await w.start_agent()
        w.cluster.put(pod())
        await w.cluster.until(lambda: w.cluster.ready("uid-web"))
        assert w.runtime.all_pods_limits == ResourceLimits()
        w.runtime.fail = lambda verb: None
        await trio.sleep(11)  # virtual time
        assert w.runtime.all_pods_limits.memory_bytes == 8 * GIB - 8 * GIB // 20
