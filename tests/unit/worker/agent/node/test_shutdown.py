"""Tests of graceful node shutdown: the order and grace periods of pods, and their restart after boot."""

from __future__ import annotations

from typing import Any

import pytest
import trio
from trio.testing import MockClock

from orchestr8.api.cluster.node_settings import NodeSettings, ShutdownGracePeriodByPodPriority
from orchestr8.api.cluster.settings import NAME, ClusterSettings, ClusterSettingsSpec
from orchestr8.api.meta import ObjectMeta
from orchestr8.worker.agent.node.shutdown import ShutdownClass, enabled, shutdown_classes, total_seconds
from tests.support.agent.world import World, container, pod, world

OBEDIENT = "trap 'exit 0' TERM; serve"
STUBBORN = "trap '' TERM; serve"
CRITICAL = 2_000_000_000


def by_priority(*pairs: tuple[int, int]) -> NodeSettings:
    chosen = [ShutdownGracePeriodByPodPriority(priority=p, shutdown_grace_period_seconds=s) for p, s in pairs]
    return NodeSettings(shutdown_grace_period_by_pod_priority=tuple(chosen))


@pytest.mark.parametrize(
    ("settings", "expected"),
    [
        (NodeSettings(), [ShutdownClass(20, ("uid-high", "uid-low")), ShutdownClass(10, ("uid-critical",))]),
        (
            NodeSettings(shutdown_grace_period="1m", shutdown_grace_period_critical_pods="15s"),
            [ShutdownClass(45, ("uid-high", "uid-low")), ShutdownClass(15, ("uid-critical",))],
        ),
        (
            by_priority((1000, 30), (0, 60), (CRITICAL, 5)),
            [ShutdownClass(60, ("uid-low",)), ShutdownClass(30, ("uid-high",)), ShutdownClass(5, ("uid-critical",))],
        ),
        (by_priority((1000, 30)), [ShutdownClass(30, ("uid-critical", "uid-high", "uid-low"))]),
    ],
)
def test_pods_are_stopped_by_priority(settings: NodeSettings, expected: list[ShutdownClass]) -> None:
    pods = [pod("critical", priority=CRITICAL), pod("high", priority=1000), pod("low")]
    assert shutdown_classes(pods, settings) == expected


def test_zero_grace_period_disables_graceful_shutdown() -> None:
    off = NodeSettings(shutdown_grace_period="0s")
    assert not enabled(off) and total_seconds(off) == 0
    assert enabled(NodeSettings()) and 30 < total_seconds(NodeSettings()) < 60


# -- the whole agent --------------------------------------------------------------------------------------------


def settings(**nodes: Any) -> ClusterSettings:
    return ClusterSettings(metadata=ObjectMeta(name=NAME), spec=ClusterSettingsSpec(nodes=NodeSettings(**nodes)))


async def running(w: World, *names: str) -> None:
    await w.cluster.until(lambda: all(w.cluster.ready(f"uid-{name}") for name in names))


async def reboot(w: World, boot_id: str = "boot-2") -> None:
    await w.kill_agent()
    w.runtime.lose_power()
    w.network.addresses.clear()
    w.host.boot_id = boot_id
    await w.start_agent()


def ready_reason(w: World) -> tuple[str, str | None]:
    condition = next(each for each in w.cluster.node_status.conditions if each.type == "Ready")
    return condition.status, condition.reason


async def test_pods_restart_after_boot_with_the_same_uid_and_ip(
    autojump_clock: MockClock,
) -> None:
    async with world() as w:
        w.cluster.put(pod("web", containers=(container(script=OBEDIENT),)))
        await running(w, "web")
        before = w.cluster.statuses["uid-web"].pod_ip
        await w.shutdown()
        assert ready_reason(w) == ("False", "NodeShutdown")
        assert await w.running("uid-web") == [] and not w.cluster.ready("uid-web")
        assert w.cluster.phase("uid-web") == "Running", "it has not ended: it waits for the boot"
        await reboot(w)
        await w.cluster.until(lambda: w.cluster.ready("uid-web"))
        assert w.cluster.restarts("uid-web") == 1 and w.cluster.statuses["uid-web"].pod_ip == before
        assert ready_reason(w)[0] == "True"


async def test_shutdown_stops_containers_then_sidecars_then_critical_pods(
    autojump_clock: MockClock,
) -> None:
    sidecar = container("proxy", OBEDIENT, restart_policy="Always")
    async with world() as w:
        w.cluster.put(pod("web", containers=(container(script=OBEDIENT),), init_containers=(sidecar,)))
        w.cluster.put(pod("dns", containers=(container(script=OBEDIENT),), priority=CRITICAL))
        await running(w, "web", "dns")
        await w.shutdown()
        ends = {
            (uid, state.name): state.finished_at for uid in ("uid-web", "uid-dns") for state in await w.containers(uid)
        }
        main, proxy, dns = ends["uid-web", "main"], ends["uid-web", "proxy"], ends["uid-dns", "main"]
        assert main is not None and proxy is not None and dns is not None
        assert main < proxy < dns


async def test_shutdown_is_bounded_by_the_grace_periods(autojump_clock: MockClock) -> None:
    async with world() as w:
        w.cluster.put(settings(shutdown_grace_period="8s", shutdown_grace_period_critical_pods="3s"))
        for name, priority in (("a", 0), ("b", 7), ("c", CRITICAL)):
            w.cluster.put(pod(name, containers=(container(script=STUBBORN),), priority=priority))
        await running(w, "a", "b", "c")
        started = trio.current_time()
        await w.shutdown()
        assert 8 <= trio.current_time() - started <= 8 + 2 * 3 + 4
        for name in ("a", "b", "c"):
            assert await w.running(f"uid-{name}") == []


async def test_job_terminated_by_shutdown_does_not_count_as_succeeded(autojump_clock: MockClock) -> None:
    async with world() as w:
        w.cluster.put(pod("job", containers=(container(script=OBEDIENT),), restart_policy="OnFailure"))
        await running(w, "job")
        await w.shutdown()
        assert w.cluster.phase("uid-job") == "Running"
        await reboot(w)
        await w.cluster.until(lambda: w.cluster.ready("uid-job"))
        assert w.cluster.restarts("uid-job") == 1


async def test_no_pod_starts_while_the_host_shuts_down(autojump_clock: MockClock) -> None:
    async with world() as w:
        w.cluster.put(pod("slow", containers=(container(script=STUBBORN),), termination_grace_period_seconds=10))
        await running(w, "slow")
        async with trio.open_nursery() as nursery:
            nursery.start_soon(w.shutdown)
            await trio.sleep(1)
            w.cluster.put(pod("late"))
        assert await w.containers("uid-late") == []
        await reboot(w)
        await running(w, "slow", "late")


async def test_agent_restart_stops_no_pod(autojump_clock: MockClock) -> None:
    async with world() as w:
        w.cluster.put(pod("web"))
        await running(w, "web")
        before = [state.id for state in await w.running("uid-web")]
        await w.kill_agent()
        await w.start_agent()
        await trio.sleep(30)
        assert [state.id for state in await w.running("uid-web")] == before and w.cluster.restarts("uid-web") == 0
