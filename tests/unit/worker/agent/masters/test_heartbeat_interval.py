"""Tests of a worker whose masters allow it to skip heartbeats, as those of a large cluster do."""

from __future__ import annotations

import trio

from orchestr8.api.encoding import codec
from orchestr8.api.network import load_balancer
from tests.support.agent.world import world


async def count_heartbeats(w, seconds):
    before = len(w.cluster.heartbeats)
    await trio.sleep(seconds)
    return len(w.cluster.heartbeats) - before


async def test_worker_skips_heartbeats_unless_it_announces_an_address(autojump_clock):
    condition = {"type": load_balancer.CONDITION, "status": "True", "reason": load_balancer.ANNOUNCED, "message": "w1"}
    service = {
        "metadata": {"name": "web", "namespace": "default"},
        "spec": {"type": "LoadBalancer", "clusterIP": "10.96.0.9", "ports": [{"port": 80, "protocol": "TCP"}]},
        "status": {"loadBalancer": {"ingress": [{"ip": "10.0.0.200"}]}, "conditions": [condition]},
    }
    async with world(masters=("m1",)) as w:
        w.masters["m1"].heartbeat_seconds = 10.0
        await trio.sleep_until(15.5)
        assert await count_heartbeats(w, 30) == 3
        w.cluster.put(codec.from_builtins("Service", service))
        await trio.sleep(2)
        assert await count_heartbeats(w, 5) == 5


async def test_session_survives_a_master_that_is_busy_for_seconds(autojump_clock):
    async with world(masters=("m1",)) as w:
        w.masters["m1"].heartbeat_seconds = 10.0
        await trio.sleep(15)
        session = w.connection()
        w.masters["m1"].heartbeat_delay_seconds = 12
        await trio.sleep(60)
        assert w.connection() is session
