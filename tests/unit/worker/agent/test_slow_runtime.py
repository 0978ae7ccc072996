"""Tests that a slow runtime harms no running pod. The whole agent runs on a virtual clock."""

from __future__ import annotations

import pytest
import trio
from trio.testing import MockClock

from orchestr8.api.pods.pod import ExecAction, Probe
from orchestr8.worker.agent.node.runtime_health import STALLED_SECONDS
from orchestr8.worker.runtime.base import RuntimeTooSlow
from tests.support.agent.world import World, container, pod, world


async def observe(w: World, seconds: float) -> set[tuple[str, str]]:
    """Return every combination of Ready and RuntimeReady that the node reports during that time."""
    seen = set()
    with trio.move_on_after(seconds):
        while True:
            seen.add((w.cluster.condition("Ready"), w.cluster.condition("RuntimeReady")))
            await w.cluster.changed()
    return seen


async def run_pod(w: World, *command: str) -> None:
    probe = Probe(exec=ExecAction(command=command), failure_threshold=1)
    w.cluster.put(pod(containers=(container(liveness_probe=probe),), termination_grace_period_seconds=0))
    await w.cluster.until(lambda: w.cluster.ready("uid-web"))


async def test_a_busy_runtime_that_answers_pings_is_healthy(autojump_clock: MockClock) -> None:
    async with world() as w:
        await run_pod(w, "true")
        w.runtime.delay_seconds = lambda verb: 0 if verb == "ping" else 90
        assert await observe(w, 400) == {("True", "True")}
        assert w.cluster.ready("uid-web") and w.cluster.restarts("uid-web") == 0


async def test_slow_pings_keep_new_pods_off_but_the_node_stays_ready(autojump_clock: MockClock) -> None:
    async with world() as w:
        await run_pod(w, "true")
        w.runtime.delay_seconds = lambda verb: 90
        assert await observe(w, 400) == {("True", "True"), ("True", "False")}
        assert w.cluster.ready("uid-web") and w.cluster.restarts("uid-web") == 0


@pytest.mark.slow
async def test_a_runtime_that_answers_only_pings_is_reported_as_slow(autojump_clock: MockClock) -> None:
    async with world() as w:
        await run_pod(w, "true")
        w.runtime.fail = lambda verb: None if verb == "ping" else RuntimeTooSlow("timeout")
        assert await observe(w, STALLED_SECONDS) == {("True", "True")}
        assert await observe(w, 200) == {("True", "True"), ("True", "False")}
        w.runtime.fail = lambda verb: None
        await w.cluster.until(lambda: w.cluster.condition("RuntimeReady") == "True")
        assert w.cluster.restarts("uid-web") == 0


async def test_a_listing_that_times_out_at_startup_leaves_the_node_ready(autojump_clock: MockClock) -> None:
    async with world(agent=False) as w:
        w.runtime.fail = lambda verb: RuntimeTooSlow("timeout") if verb == "list_sandboxes" else None
        await w.start_agent()
        await w.cluster.until(lambda: w.cluster.condition("RuntimeReady") == "False")
        assert await observe(w, 200) == {("True", "False")}


@pytest.mark.slow
@pytest.mark.parametrize("how", ["hangs", "gone"])
async def test_an_exec_probe_does_not_fail_because_of_the_runtime(how: str, autojump_clock: MockClock) -> None:
    async with world() as w:
        await run_pod(w, "true")
        before = await w.running("uid-web")
        w.runtime.hangs, w.runtime.available = how == "hangs", how != "gone"
        await trio.sleep(150)
        w.runtime.hangs, w.runtime.available = False, True
        await trio.sleep(150)
        assert await w.running("uid-web") == before
        assert any("errored" in message for reason, message in w.cluster.events if reason == "Unhealthy")


async def test_exec_probe_timeout_still_applies_on_a_slow_runtime(autojump_clock: MockClock) -> None:
    async with world() as w:
        w.runtime.delay_seconds = lambda verb: 30 if verb == "exec" else 0
        await run_pod(w, "sleep", "2")
        await w.cluster.until(lambda: w.cluster.restarts("uid-web") == 1)
        assert ("Unhealthy", "Liveness probe failed: timed out after 1 s") in w.cluster.events
