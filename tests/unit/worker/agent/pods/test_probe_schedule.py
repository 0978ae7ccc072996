"""A new container is probed often, without losing any of the time that its thresholds allow."""

from __future__ import annotations

import math
from collections import defaultdict

import msgspec
import pytest
import trio

from orchestr8.api.meta import with_metadata
from orchestr8.api.pods.pod import ContainerPort, ExecAction, Probe, TCPSocketAction
from orchestr8.applications.objects import APPLICATION_LABEL
from orchestr8.util.listening_sockets import ListeningSocket
from orchestr8.worker.agent.host.base import ProbeFailed
from orchestr8.worker.agent.pods.observed import ProbeState
from orchestr8.worker.agent.pods.probes import ProbeTotals, proves_readiness, run_probes
from tests.support.agent.world import container, pod, world

TCP, EXEC = Probe(tcp_socket=TCPSocketAction(port=80)), Probe(exec=ExecAction(command=("true",)))
changed = msgspec.structs.replace


async def probe_for(seconds, *, serves_at, listens_at=0.0, attempt_seconds=0.0, **probes):
    """Return the times of the attempts, and when the container became ready or unhealthy."""
    attempts, changes, began = [], {}, trio.current_time()

    def age():
        return trio.current_time() - began

    async def attempt(probe):
        attempts.append(age())
        await trio.sleep(attempt_seconds)
        if age() < serves_at:
            raise ProbeFailed("refused")

    async def may_be_serving():
        return age() >= listens_at

    def report(state):
        changes.setdefault("unhealthy" if state.unhealthy else "ready" if state.ready else "started", age())

    with trio.move_on_after(seconds):
        state, totals = ProbeState(container_id="1"), defaultdict(ProbeTotals)
        await run_probes(container(**probes), state, attempt, report, lambda *_: None, totals, may_be_serving)
    return attempts, changes


@pytest.mark.parametrize("field", ["startup_probe", "readiness_probe"])
@pytest.mark.parametrize("serves_at", [0.05, 0.4, 7])
async def test_container_is_ready_soon_after_it_serves(autojump_clock, field, serves_at):
    attempts, changes = await probe_for(100, serves_at=serves_at, **{field: TCP})
    assert serves_at <= changes["ready"] <= serves_at * 1.1 + 0.02
    assert len([each for each in attempts if each > changes["ready"]]) <= 10


async def test_extra_attempts_do_not_count_against_the_threshold(autojump_clock):
    _, changes = await probe_for(100, serves_at=math.inf, startup_probe=changed(TCP, period_seconds=2))
    assert changes == {"unhealthy": pytest.approx(4)}


async def test_extra_attempts_end_for_a_container_that_never_serves(autojump_clock):
    attempts, _ = await probe_for(1000, serves_at=math.inf, readiness_probe=changed(TCP, period_seconds=100))
    assert [each for each in attempts if each > 70] == pytest.approx(range(100, 1000, 100))


@pytest.mark.parametrize(
    ("probes", "expected"),
    [
        ({"liveness_probe": TCP}, [0, 10, 20]),
        ({"readiness_probe": changed(TCP, success_threshold=2)}, [0, 10, 20]),
        ({"readiness_probe": changed(TCP, initial_delay_seconds=24)}, [24]),
    ],
)
async def test_other_probes_keep_their_times(autojump_clock, probes, expected):
    attempts, _ = await probe_for(25, serves_at=5, **probes)
    assert attempts == pytest.approx(expected)


async def test_command_runs_once_if_the_container_serves_when_its_port_opens(autojump_clock):
    attempts, changes = await probe_for(5, serves_at=0.3, listens_at=0.3, startup_probe=EXEC, readiness_probe=EXEC)
    assert attempts == [changes["ready"]] == [pytest.approx(0.32, abs=0.02)]


async def test_command_runs_in_each_period_if_the_port_never_opens(autojump_clock):
    attempts, _ = await probe_for(25, serves_at=math.inf, listens_at=math.inf, readiness_probe=EXEC)
    assert attempts == pytest.approx([1, 11, 21])


async def test_costly_probe_backs_off(autojump_clock):
    attempts, _ = await probe_for(10, serves_at=math.inf, attempt_seconds=0.1, readiness_probe=EXEC)
    assert 5 < len(attempts) < 15


@pytest.mark.parametrize(
    ("readiness", "is_proven"),
    [
        (changed(TCP, period_seconds=5, failure_threshold=1), True),
        (changed(TCP, tcp_socket=TCPSocketAction(port=81)), False),
        (changed(TCP, initial_delay_seconds=5), False),
        (changed(TCP, success_threshold=2), False),
        (changed(TCP, timeout_seconds=3), False),
    ],
)
def test_startup_probe_proves_readiness_only_with_the_same_check(readiness, is_proven):
    assert proves_readiness(TCP, readiness) == is_proven


async def test_agent_runs_the_command_when_a_declared_port_opens(autojump_clock):
    async with world() as w:
        w.host.sockets = lambda pid: {ListeningSocket(81)}
        w.cluster.put(pod(containers=(container(ports=(ContainerPort(container_port=80),), startup_probe=EXEC),)))
        while not await w.running("uid-web"):  # noqa: ASYNC110
            await trio.sleep(0.01)
        await trio.sleep(0.4)
        assert not w.cluster.ready("uid-web")
        w.host.sockets = lambda pid: {ListeningSocket(80)}
        await trio.sleep(0.3)
        assert w.cluster.ready("uid-web")


async def test_a_server_that_exits_just_after_the_connection_has_not_started(autojump_clock):
    async with world() as w:
        responses = iter([200])
        w.host.http = lambda _: next(responses, 500)
        web = pod(containers=(container(startup_probe=changed(TCP, failure_threshold=9)),))
        w.cluster.put(with_metadata(web, labels={APPLICATION_LABEL: "web"}))
        await trio.sleep(5)
        assert next(responses, None) is None and not w.cluster.ready("uid-web")


@pytest.mark.parametrize("labels", [{APPLICATION_LABEL: "web"}, {}], ids=["application", "manifest"])
async def test_an_application_starts_only_when_its_server_accepts_connections(autojump_clock, labels):
    async with world() as w:
        w.host.sockets = lambda pid: {ListeningSocket(80, has_backlog=True)}
        w.cluster.put(
            with_metadata(pod(containers=(container(startup_probe=changed(TCP, failure_threshold=9)),)), labels=labels)
        )
        await trio.sleep(5)
        assert w.cluster.ready("uid-web") == (not labels)
        w.host.sockets = lambda pid: {ListeningSocket(80)}
        await trio.sleep(2)
        assert w.cluster.ready("uid-web")
