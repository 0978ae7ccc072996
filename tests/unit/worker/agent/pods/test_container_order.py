"""Tests of sidecars, start and stop order, and pods that the node terminates."""

from __future__ import annotations

import msgspec
import pytest
import trio
from trio.testing import MockClock

from orchestr8.api.pods.pod import ExecAction, Lifecycle, LifecycleHandler, Pod, Probe
from orchestr8.util.workqueue import Generation
from orchestr8.worker.agent.host.base import VolumeFile
from orchestr8.worker.agent.pods import container_order
from orchestr8.worker.agent.pods.decision import CreateContainer, DesiredPod, FreePod, RunPreStop, StopContainer
from orchestr8.worker.agent.pods.observed import ObservedPod, PodEnding, ProbeState
from orchestr8.worker.agent.pods.sync import decide
from orchestr8.worker.runtime.base import RuntimeContainer
from tests.support.agent.sync import observed, state, steps
from tests.support.agent.world import container, pod, world

FIRST = container("first", restart_policy="Always")
LAST = container("last", restart_policy="Always")
WITH_SIDECARS = pod(init_containers=(FIRST, container("init"), LAST))
OBEDIENT = "trap 'exit 0' TERM; serve"


def seen(*states: RuntimeContainer, started: tuple[str, ...] = ()) -> ObservedPod:
    observed_pod = observed(*states)
    probes = {item.name: ProbeState(container_id=item.id, started=item.name in started) for item in states}
    return msgspec.structs.replace(observed_pod, probes=probes, images=frozenset(("first", "last", "init", "main")))


def created(wanted: Pod, observed_pod: ObservedPod) -> list[str]:
    return [step.container for step in steps(wanted, observed_pod) if isinstance(step, CreateContainer)]


def test_next_init_container_waits_for_the_sidecar_to_start() -> None:
    assert created(WITH_SIDECARS, seen()) == ["first"]
    assert created(WITH_SIDECARS, seen(state("first"))) == []
    assert created(WITH_SIDECARS, seen(state("first"), started=("first",))) == ["init"]
    through = (state("first"), state("init", phase="exited", code=0))
    assert created(WITH_SIDECARS, seen(*through, started=("first",))) == ["last"]
    assert created(WITH_SIDECARS, seen(*through, state("last"), started=("first", "last"))) == ["main"]


@pytest.mark.parametrize(("policy", "code"), [("Always", 1), ("OnFailure", 0), ("Never", 0), ("Never", 9)])
def test_sidecar_restarts_regardless_of_restart_policy(policy: str, code: int) -> None:
    wanted = msgspec.structs.replace(
        WITH_SIDECARS, spec=msgspec.structs.replace(WITH_SIDECARS.spec, restart_policy=policy)
    )
    ended = seen(state("first", phase="exited", code=code), state("main"), state("last"), started=("last", "main"))
    assert steps(wanted, ended) == [CreateContainer(container="first", attempt=1)]


def test_main_containers_are_stopped_first_then_sidecars_in_reverse_order() -> None:
    desired = DesiredPod(pod=WITH_SIDECARS, stop_deadline=130.0)
    stopped = []
    left = [state("first"), state("last"), state("main")]
    while left:
        next_steps = decide(desired, seen(*left), {}, 100.0).steps
        assert all(isinstance(step, StopContainer) for step in next_steps)
        stopped.append([step.container for step in next_steps])
        left = [item for item in left if item.name not in stopped[-1]]
    assert stopped == [["main"], ["last"], ["first"]]


def test_sidecar_pre_stop_hook_runs_at_once_but_sigterm_waits() -> None:
    hook = Lifecycle(pre_stop=LifecycleHandler(exec=ExecAction(command=("true",))))
    wanted = pod(init_containers=(container("first", restart_policy="Always", lifecycle=hook),))
    desired, running = DesiredPod(pod=wanted, stop_deadline=130.0), seen(state("first"), state("main"))
    assert [type(step) for step in decide(desired, running, {}, 100.0).steps] == [StopContainer, RunPreStop]
    hooked = msgspec.structs.replace(running, pre_stop_begun=frozenset(("first-0",)))
    assert [step.container for step in decide(desired, hooked, {}, 100.0).steps] == ["main"]


def test_pod_finishes_after_its_sidecars_are_stopped() -> None:
    wanted = pod(init_containers=(FIRST,), restart_policy="Never", termination_grace_period_seconds=5)
    done = seen(state("first"), state("main", phase="exited", code=0))
    (step,) = steps(wanted, done)
    assert isinstance(step, StopContainer) and (step.container, step.deadline) == ("first", 105.0)
    assert container_order.outcome(wanted, done) == "Succeeded" and container_order.terminal_phase(wanted, done) is None
    killed = seen(state("first", phase="exited", code=137), state("main", phase="exited", code=0))
    assert container_order.terminal_phase(wanted, killed) == "Succeeded" and steps(wanted, killed) == []


def test_init_containers_rerun_after_a_sandbox_restart() -> None:
    ended = (state("init", phase="exited", code=0), state("main", phase="exited", code=-1))
    wanted, observed_pod = pod(init_containers=(container("init"),)), seen(*ended)
    assert created(wanted, observed_pod) == ["main"]
    restarted = msgspec.structs.replace(observed_pod, sandbox_since=101.0)
    assert steps(wanted, restarted) == [CreateContainer(container="init", attempt=1)]


def test_pod_terminated_by_the_node_stays_failed() -> None:
    ending = PodEnding(reason="DeadlineExceeded", message="too long", deadline=110.0)
    running = msgspec.structs.replace(seen(state("main")), ending=ending)
    assert steps(pod(), running) == [StopContainer(container="main", container_id="main-0", deadline=110.0)]
    ended = msgspec.structs.replace(seen(state("main", phase="exited", code=0)), ending=ending)
    assert container_order.terminal_phase(pod(), ended) == "Failed" and steps(pod(), ended) == []


def test_an_evicted_pod_leaves_nothing_behind_when_it_has_stopped() -> None:
    ending = PodEnding(reason="Evicted", message="no room", deadline=110.0)
    assert len(steps(pod(), msgspec.structs.replace(seen(state("main")), ending=ending))) == 1, "it stops first"
    ended = msgspec.structs.replace(seen(state("main", phase="exited", code=137)), ending=ending)
    assert steps(pod(), ended) == [FreePod()]
    gone = msgspec.structs.replace(ended, sandbox=None, containers={}, files=Generation())
    assert steps(pod(), gone) == [] and container_order.terminal_phase(pod(), gone) == "Failed"


# -- the whole agent --------------------------------------------------------------------------------------------


async def test_a_sidecar_counts_for_readiness_and_ends_after_the_job(autojump_clock: MockClock) -> None:
    async with world() as w:
        probe = Probe(exec=ExecAction(command=("sh", "-c", "sleep 2")), timeout_seconds=5, period_seconds=1)
        sidecar = container("proxy", OBEDIENT, restart_policy="Always", readiness_probe=probe)
        w.cluster.put(
            pod(containers=(container(script="sleep 20"),), init_containers=(sidecar,), restart_policy="Never")
        )
        await w.cluster.until(lambda: w.cluster.phase("uid-web") == "Running")
        assert not w.cluster.ready("uid-web")
        await w.cluster.until(lambda: w.cluster.ready("uid-web"))
        (status,) = w.cluster.statuses["uid-web"].init_container_statuses
        assert status.ready and status.started and status.state is not None and status.state.running is not None
        await w.cluster.until(lambda: w.cluster.phase("uid-web") == "Succeeded")
        assert await w.running("uid-web") == []


async def test_containers_start_promptly_after_sidecars_without_masters(autojump_clock: MockClock) -> None:
    async with world() as w:
        inits = (container("a", restart_policy="Always"), container("b", restart_policy="Always"))
        w.cluster.put(pod(init_containers=inits))
        await w.cluster.until(lambda: "uid-web" in w.cluster.statuses)
        for master in w.masters:
            await w.stop_master(master)
        with trio.fail_after(5):
            while len(await w.running("uid-web")) < 3:  # noqa: ASYNC110 - the runtime has to be polled
                await trio.sleep(0.1)


async def test_active_deadline_is_enforced_across_an_agent_restart(
    autojump_clock: MockClock,
) -> None:
    async with world() as w:
        w.cluster.put(pod(active_deadline_seconds=60, termination_grace_period_seconds=3))
        await w.cluster.until(lambda: w.cluster.ready("uid-web"))
        await w.kill_agent()
        await trio.sleep(20)
        started = trio.current_time()
        await w.start_agent()
        await w.cluster.until(lambda: w.cluster.phase("uid-web") == "Failed")
        assert 38 < trio.current_time() - started < 45
        status = w.cluster.statuses["uid-web"]
        assert status.reason == "DeadlineExceeded" and await w.running("uid-web") == []


@pytest.mark.parametrize(
    ("policy", "code", "file", "output"),
    [
        ("File", 3, b"disk full", "disk full"),
        ("File", 3, b"", None),
        ("FallbackToLogsOnError", 3, b"", "last words\n"),
        ("FallbackToLogsOnError", 3, b"disk full", "disk full"),
        ("FallbackToLogsOnError", 0, b"", None),
        ("File", 0, b"x" * 5000, "x" * 4096),
    ],
)
async def test_termination_message_comes_from_file_or_log(
    policy: str, code: int, file: bytes, output: str | None, autojump_clock: MockClock
) -> None:
    async with world() as w:
        script = f"sleep 5; echo last words; exit {code}"
        w.cluster.put(
            pod(containers=(container(script=script, termination_message_policy=policy),), restart_policy="Never")
        )
        await w.cluster.until(lambda: w.cluster.ready("uid-web"))
        w.host.files[("uid-web", "message-main-0")] = {"message-main-0": VolumeFile(file, 0o666)}
        await w.cluster.until(lambda: w.cluster.phase("uid-web") in ("Failed", "Succeeded"))
        (status,) = w.cluster.statuses["uid-web"].container_statuses
        assert status.state is not None and status.state.terminated is not None
        assert status.state.terminated.message == output
