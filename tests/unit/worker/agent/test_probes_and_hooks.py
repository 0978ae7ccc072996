"""Tests of the effect of each type of probe and lifecycle hook, on a virtual clock."""

from __future__ import annotations

from typing import Any

import pytest
import trio
from trio.testing import MockClock

from orchestr8.api.pods.container import GRPCAction, TCPSocketAction
from orchestr8.api.pods.pod import HTTPGetAction, Lifecycle, LifecycleHandler, Probe
from orchestr8.worker.agent.host.base import HttpRequest
from tests.support.agent.world import container, pod, world

conformance, param = pytest.mark.conformance, pytest.param
HTTP = {"http_get": HTTPGetAction(port=80, path="/healthz")}
TCP = {"tcp_socket": TCPSocketAction(port=80)}
GRPC = {"grpc": GRPCAction(port=80)}


@pytest.mark.parametrize(
    "asked",
    [
        param(HTTP, marks=conformance("Pod liveness probe, using http endpoint, failure"), id="http"),
        param(TCP, marks=conformance("Pod liveness probe, using tcp socket, no restart"), id="tcp"),
        param(GRPC, marks=conformance("Pod liveness probe, using grpc call, success"), id="grpc"),
    ],
)
async def test_passing_liveness_probe_causes_no_restart(asked: dict[str, Any], autojump_clock: MockClock) -> None:
    requests: list[HttpRequest] = []
    async with world() as w:
        w.host.http = lambda request: requests.append(request) or 200  # type: ignore[func-returns-value]
        probe = Probe(**asked, period_seconds=5, failure_threshold=1)
        w.cluster.put(pod(containers=(container(liveness_probe=probe),)))
        await w.cluster.until(lambda: w.cluster.ready("uid-web"))
        await trio.sleep(60)
        assert len(requests) > 10 and w.cluster.restarts("uid-web") == 0


@pytest.mark.slow
@pytest.mark.parametrize(
    "asked",
    [
        param(
            HTTP,
            marks=conformance(
                "Pod liveness probe, using http endpoint, multiple restarts (slow)",
                "Pod liveness probe, using http endpoint, restart",
            ),
            id="http",
        ),
        param(GRPC, marks=conformance("Pod liveness probe, using grpc call, failure"), id="grpc"),
    ],
)
async def test_failing_liveness_probe_restarts_the_container_each_time(
    asked: dict[str, Any], autojump_clock: MockClock
) -> None:
    async with world() as w:
        w.host.http = lambda request: 500
        probe = Probe(**asked, initial_delay_seconds=10, period_seconds=1, failure_threshold=1)
        w.cluster.put(pod(containers=(container(liveness_probe=probe),), termination_grace_period_seconds=1))
        await w.cluster.until(lambda: w.cluster.phase("uid-web") == "Running")
        for times in range(1, 6):
            await w.cluster.until(lambda times=times: w.cluster.restarts("uid-web") == times)  # type: ignore[misc]


@pytest.mark.conformance("Pod readiness probe, with initial delay")
async def test_pod_is_not_ready_before_the_initial_delay(autojump_clock: MockClock) -> None:
    async with world() as w:
        probe = Probe(**HTTP, initial_delay_seconds=30, period_seconds=1)
        w.cluster.put(pod(containers=(container(readiness_probe=probe),)))
        await w.cluster.until(lambda: w.cluster.phase("uid-web") == "Running")
        started = trio.current_time()
        await w.cluster.until(lambda: w.cluster.ready("uid-web"))
        assert trio.current_time() - started > 29 and w.cluster.restarts("uid-web") == 0


@pytest.mark.conformance("Pod readiness probe, failure")
async def test_failing_readiness_probe_keeps_pod_running_but_unready(autojump_clock: MockClock) -> None:
    async with world() as w:
        w.host.http = lambda request: 500
        w.cluster.put(pod(containers=(container(readiness_probe=Probe(**HTTP, period_seconds=1)),)))
        await w.cluster.until(lambda: w.cluster.phase("uid-web") == "Running")
        await trio.sleep(100)
        assert not w.cluster.ready("uid-web") and w.cluster.restarts("uid-web") == 0


@pytest.mark.conformance("Pod Lifecycle, post start http hook", "Pod Lifecycle, prestop http hook")
async def test_http_hooks_can_target_other_pods(autojump_clock: MockClock) -> None:
    requests: list[tuple[str, str, int]] = []

    def note(request: HttpRequest) -> int:
        requests.append((request.path, request.host, request.port))
        return 200

    def hook(event: str) -> LifecycleHandler:
        return LifecycleHandler(http_get=HTTPGetAction(host="10.70.1.9", port=8080, path=f"/{event}"))

    async with world() as w:
        w.host.http = note
        lifecycle = Lifecycle(post_start=hook("started"), pre_stop=hook("stopping"))
        web = pod(containers=(container(lifecycle=lifecycle),))
        w.cluster.put(web)
        await w.cluster.until(lambda: w.cluster.ready("uid-web"))
        assert requests == [("/started", "10.70.1.9", 8080)]
        w.cluster.delete(web, w.clock)
        await w.cluster.until(lambda: bool(w.cluster.finished))
        assert requests[1:] == [("/stopping", "10.70.1.9", 8080)]


async def test_probes_on_the_hosts_network_follow_its_address(autojump_clock: MockClock) -> None:
    dialed = set()
    async with world() as w:
        w.host.http = lambda request: dialed.add(request.host) or 200
        w.cluster.put(pod(containers=(container(readiness_probe=Probe(**HTTP)),), host_network=True))
        await w.cluster.until(lambda: w.cluster.ready("uid-web"))
        w.network.moved_to = ("10.0.0.77",)
        await w.cluster.until(lambda: "10.0.0.77" in dialed)
        assert len(dialed) == 2 and w.cluster.restarts("uid-web") == 0
