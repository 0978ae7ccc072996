"""Tests of the whole agent on a virtual clock, with real sessions and a fake runtime, host and network."""

from __future__ import annotations

import msgspec
import pytest
import trio
from trio.testing import MockClock

from orchestr8 import limits
from orchestr8.api.core.configuration import ConfigMap
from orchestr8.api.meta import ObjectMeta
from orchestr8.api.pods.pod import (
    ConfigMapKeySelector,
    ConfigMapVolumeSource,
    EnvVar,
    EnvVarSource,
    EphemeralContainer,
    ExecAction,
    HTTPGetAction,
    Lifecycle,
    LifecycleHandler,
    Pod,
    Probe,
    Volume,
    VolumeMount,
)
from orchestr8.errors import BadRequest, NotFound, Orchestr8Error, Unavailable
from orchestr8.worker.agent.host.base import HttpRequest, ProbeFailed
from orchestr8.worker.agent.node.services import RESYNC_SECONDS
from orchestr8.worker.agent.pods.step_queue import REMOVAL_DELAY_SECONDS
from orchestr8.worker.network.base import ProxyPort
from orchestr8.worker.runtime.base import ContainerPhase, RuntimeContainer, RuntimeEvent, RuntimeFailed, SandboxSpec
from tests.support.agent.logs import read_logs
from tests.support.agent.world import IMAGE, Master, container, pod, world


@pytest.mark.conformance("Pods, assigned hostip")
async def test_a_bound_pod_runs_with_an_address_and_is_ready(autojump_clock: MockClock) -> None:
    async with world() as w:
        web = pod()
        w.cluster.put(web)
        await w.cluster.until(lambda: w.cluster.ready("uid-web"))
        status = w.cluster.statuses["uid-web"]
        assert (status.phase, status.pod_ip, status.host_ip) == ("Running", "10.70.1.1", "10.0.0.9")
        assert w.network.addresses == {"uid-web": ("10.70.1.1",)}
        assert [condition.status for condition in status.conditions] == ["True"] * 5
        await w.cluster.until(lambda: len(w.cluster.events) == 3)
        assert [reason for reason, _ in w.cluster.events] == ["Pulled", "Created", "Started"]


async def test_pod_starts_within_the_time_of_four_runtime_calls(autojump_clock: MockClock) -> None:
    async with world() as w:
        await w.cluster.until(lambda: bool(w.cluster.heartbeats))
        started = trio.current_time()
        w.cluster.put(pod())
        await w.cluster.until(lambda: w.cluster.phase("uid-web") == "Running")
        assert trio.current_time() - started < 0.4


async def test_killed_container_restarts_at_once_then_after_ten_seconds(
    autojump_clock: MockClock,
) -> None:
    async with world() as w:
        w.cluster.put(pod())
        await w.cluster.until(lambda: w.cluster.ready("uid-web"))
        started = trio.current_time()
        w.runtime.kill((await w.running("uid-web"))[0].id)
        await w.cluster.until(lambda: w.cluster.restarts("uid-web") == 1 and w.cluster.ready("uid-web"))
        assert trio.current_time() - started < 0.5

        w.runtime.kill((await w.running("uid-web"))[0].id)
        await w.cluster.until(lambda: w.cluster.waiting("uid-web") == "CrashLoopBackOff")
        last = w.cluster.statuses["uid-web"].container_statuses[0].last_state
        assert last is not None and last.terminated is not None and last.terminated.exit_code == 137
        started = trio.current_time()
        await w.cluster.until(lambda: w.cluster.restarts("uid-web") == 2)
        assert 9 < trio.current_time() - started < 11


async def test_deleted_pod_gets_sigterm_and_is_cleaned_up(autojump_clock: MockClock) -> None:
    async with world() as w:
        web = pod(containers=(container(script="trap 'exit 0' TERM; serve"),))
        w.cluster.put(web)
        await w.cluster.until(lambda: w.cluster.ready("uid-web"))
        started = trio.current_time()
        w.cluster.delete(web, w.clock)
        await w.cluster.until(lambda: w.cluster.finished == ["uid-web"])
        assert trio.current_time() - started < 1
        assert await w.runtime.list_sandboxes() == []
        assert w.network.addresses == {} and await w.host.pods_with_files() == frozenset()


async def test_a_process_that_ignores_sigterm_is_killed_after_the_grace_period(autojump_clock: MockClock) -> None:
    async with world() as w:
        web = pod()
        w.cluster.put(web)
        await w.cluster.until(lambda: w.cluster.ready("uid-web"))
        started = trio.current_time()
        w.cluster.delete(web, w.clock, grace_seconds=7)
        await w.cluster.until(lambda: bool(w.cluster.finished))
        assert 7 <= trio.current_time() - started < 8


async def test_second_delete_shortens_the_grace_period(autojump_clock: MockClock) -> None:
    async with world() as w:
        web = pod()
        w.cluster.put(web)
        await w.cluster.until(lambda: w.cluster.ready("uid-web"))
        started = trio.current_time()
        w.cluster.delete(web, w.clock, grace_seconds=500)
        await trio.sleep(2)
        w.cluster.delete(web, w.clock, grace_seconds=0)
        await w.cluster.until(lambda: bool(w.cluster.finished))
        assert trio.current_time() - started < 3


async def test_the_pre_stop_hook_runs_before_sigterm(autojump_clock: MockClock) -> None:
    async with world() as w:
        hook = Lifecycle(pre_stop=LifecycleHandler(exec=ExecAction(command=("sleep", "4"))))
        web = pod(containers=(container(script="trap 'exit 0' TERM; serve", lifecycle=hook),))
        w.cluster.put(web)
        await w.cluster.until(lambda: w.cluster.ready("uid-web"))
        started = trio.current_time()
        w.cluster.delete(web, w.clock)
        await w.cluster.until(lambda: bool(w.cluster.finished))
        assert 4 < trio.current_time() - started < 5


async def test_a_failing_post_start_hook_stops_the_container(autojump_clock: MockClock) -> None:
    async with world() as w:
        hook = Lifecycle(post_start=LifecycleHandler(exec=ExecAction(command=("false",))))
        w.cluster.put(pod(containers=(container(lifecycle=hook),), termination_grace_period_seconds=0))
        await w.cluster.until(lambda: w.cluster.waiting("uid-web") == "CrashLoopBackOff")
        assert "FailedPostStartHook" in [reason for reason, _ in w.cluster.events]


async def test_container_gets_its_grace_period_after_a_failed_post_start_hook(autojump_clock: MockClock) -> None:
    async with world() as w:
        hook = Lifecycle(post_start=LifecycleHandler(exec=ExecAction(command=("false",))))
        slow = container(script="trap '' TERM; serve", lifecycle=hook)
        w.cluster.put(pod(containers=(slow,), termination_grace_period_seconds=7))
        await w.cluster.until(lambda: "FailedPostStartHook" in [reason for reason, _ in w.cluster.events])
        failed_at = trio.current_time()
        await w.cluster.until(lambda: w.cluster.waiting("uid-web") == "CrashLoopBackOff")
        assert trio.current_time() - failed_at > 6


async def test_hanging_post_start_hook_does_not_block_deletion(autojump_clock: MockClock) -> None:
    async with world() as w:
        lifecycle = Lifecycle(
            post_start=LifecycleHandler(exec=ExecAction(command=("sleep", "100000"))),
            pre_stop=LifecycleHandler(exec=ExecAction(command=("sleep", "4"))),
        )
        web = pod(containers=(container(script="trap 'exit 0' TERM; serve", lifecycle=lifecycle),))
        w.cluster.put(web)
        await w.cluster.until(lambda: "Started" in [reason for reason, _ in w.cluster.events])
        started = trio.current_time()
        w.cluster.delete(web, w.clock)
        await w.cluster.until(lambda: bool(w.cluster.finished))
        assert 4 < trio.current_time() - started < 8, "it is stopped as any other: hook, SIGTERM, end"


async def test_sandbox_with_lost_monitor_is_not_treated_as_a_container(
    autojump_clock: MockClock, monkeypatch: pytest.MonkeyPatch
) -> None:
    async with world() as w:
        web, inspect = pod(), w.runtime.inspect_container

        async def with_sandboxes(container_id: str) -> RuntimeContainer:
            if container_id != "first-process":
                return await inspect(container_id)
            return RuntimeContainer(id=container_id, name="", attempt=0, phase=ContainerPhase.RUNNING, image="pause")

        monkeypatch.setattr(w.runtime, "inspect_container", with_sandboxes)
        w.cluster.put(web)
        await w.cluster.until(lambda: w.cluster.ready("uid-web"))
        w.runtime.record(RuntimeEvent(pod_uid="uid-web", container_id="first-process", what="monitor-lost"))
        await trio.sleep(1)
        w.cluster.delete(web, w.clock)
        await w.cluster.until(lambda: bool(w.cluster.finished))


@pytest.mark.parametrize("failing", ["stop_container", "remove_sandbox"])
async def test_unremovable_pod_does_not_block_new_pods_forever(failing: str, autojump_clock: MockClock) -> None:
    async with world() as w:
        old, new = pod("old"), pod("new")
        w.cluster.put(old)
        await w.cluster.until(lambda: w.cluster.ready("uid-old"))
        w.runtime.fail = lambda verb: RuntimeFailed("device or resource busy") if verb == failing else None
        w.cluster.remove(old)
        w.cluster.put(new)
        await w.cluster.until(lambda: w.cluster.ready("uid-new"))


async def test_old_pods_stop_before_new_ones_start(autojump_clock: MockClock) -> None:
    async with world() as w:
        old, new = pod(uid="uid-old"), pod(uid="uid-new")
        w.cluster.put(old)
        await w.cluster.until(lambda: w.cluster.ready("uid-old"))
        w.cluster.put(new)  # same name, so the old pod is no longer assigned
        while await w.running("uid-old"):
            assert not await w.containers("uid-new")
        await w.cluster.until(lambda: w.cluster.ready("uid-new"))
        await trio.sleep(REMOVAL_DELAY_SECONDS)
        assert await w.containers("uid-old") == []


async def test_a_restarted_agent_adopts_its_containers_and_restarts_none(autojump_clock: MockClock) -> None:
    async with world() as w:
        probe = Probe(http_get=HTTPGetAction(port=80), initial_delay_seconds=5, period_seconds=5)
        w.cluster.put(pod(containers=(container(readiness_probe=probe),)))
        await w.cluster.until(lambda: w.cluster.ready("uid-web"))
        await trio.sleep(2)  # by now the saved assignments show the pod as ready
        before = await w.running("uid-web")
        await w.kill_agent()
        w.cluster.reported.clear()
        await w.start_agent()
        await w.cluster.until(lambda: bool(w.cluster.reported))
        await trio.sleep(60)
        assert await w.running("uid-web") == before
        assert all(
            condition.status == "True" for _, _, status in w.cluster.reported for condition in status.conditions
        ), "a restart of the agent made a ready pod look unready"


async def test_an_exit_while_the_agent_was_down_is_seen(autojump_clock: MockClock) -> None:
    async with world() as w:
        w.cluster.put(pod())
        await w.cluster.until(lambda: w.cluster.ready("uid-web"))
        await trio.sleep(2)
        await w.kill_agent()
        w.runtime.kill((await w.running("uid-web"))[0].id)
        await trio.sleep(1)
        await w.start_agent()
        await w.cluster.until(lambda: w.cluster.restarts("uid-web") == 1)


async def test_with_all_masters_down_a_worker_starts_its_pods_from_the_disk(autojump_clock: MockClock) -> None:
    async with world() as w:
        w.cluster.put(pod())
        await w.cluster.until(lambda: w.cluster.ready("uid-web"))
        await trio.sleep(2)
        await w.kill_agent()
        await w.stop_master("m1")
        await w.stop_master("m2")
        w.runtime.lose_power()
        w.network.addresses.clear()
        w.host.boot_id = "boot-2"
        await w.start_agent()
        with trio.fail_after(30):
            while not await w.running("uid-web"):
                pass
        assert w.network.addresses == {"uid-web": ("10.70.1.1",)}
        await w.start_master("m2")
        await w.cluster.until(lambda: w.cluster.restarts("uid-web") == 1 and w.cluster.ready("uid-web"))
        last = w.cluster.statuses["uid-web"].container_statuses[0].last_state
        assert last is not None and last.terminated is not None and last.terminated.reason == "Unknown"


async def test_after_a_boot_no_pod_starts_before_the_masters_could_answer(autojump_clock: MockClock) -> None:
    async with world() as w:
        w.cluster.put(pod())
        await w.cluster.until(lambda: w.cluster.ready("uid-web"))
        await trio.sleep(2)
        await w.kill_agent()
        await w.stop_master("m1")
        await w.stop_master("m2")
        w.runtime.lose_power()
        await w.start_agent()
        await trio.sleep(8)
        assert not await w.running("uid-web")


async def test_readiness_probe_toggles_pod_readiness(autojump_clock: MockClock) -> None:
    async with world() as w:
        probe = Probe(http_get=HTTPGetAction(port=80), period_seconds=1, failure_threshold=1)
        w.cluster.put(pod(containers=(container(readiness_probe=probe),)))
        await w.cluster.until(lambda: w.cluster.ready("uid-web"))
        w.host.http = lambda request: 503
        started = trio.current_time()
        await w.cluster.until(lambda: not w.cluster.ready("uid-web"))
        assert trio.current_time() - started < 1.2
        w.host.http = lambda request: 200
        await w.cluster.until(lambda: w.cluster.ready("uid-web"))
        assert w.cluster.restarts("uid-web") == 0


async def test_a_failing_liveness_probe_restarts_the_container(autojump_clock: MockClock) -> None:
    async with world() as w:
        probe = Probe(http_get=HTTPGetAction(port=80), period_seconds=1, failure_threshold=3)
        w.cluster.put(pod(containers=(container(liveness_probe=probe),), termination_grace_period_seconds=1))
        await w.cluster.until(lambda: w.cluster.ready("uid-web"))

        def refuse(request: HttpRequest) -> int:
            raise ProbeFailed("connection refused")

        w.host.http = refuse
        await w.cluster.until(lambda: w.cluster.restarts("uid-web") == 1)
        assert ("Unhealthy", "Liveness probe failed: connection refused") in w.cluster.events
        assert ("Killing", "Container main failed liveness probe, will be restarted") in w.cluster.events


async def test_a_startup_probe_holds_back_liveness(autojump_clock: MockClock) -> None:
    async with world() as w:
        w.host.http = lambda request: 503 if trio.current_time() < 20 else 200
        probe = HTTPGetAction(port=80)
        slow = container(
            startup_probe=Probe(http_get=probe, period_seconds=1, failure_threshold=60),
            liveness_probe=Probe(http_get=probe, period_seconds=1, failure_threshold=1),
        )
        w.cluster.put(pod(containers=(slow,)))
        await w.cluster.until(lambda: w.cluster.ready("uid-web"))
        assert trio.current_time() >= 20 and w.cluster.restarts("uid-web") == 0


async def test_init_containers_run_in_order_before_main_containers(autojump_clock: MockClock) -> None:
    async with world() as w:
        inits = (container("first", "sleep 3"), container("second", "sleep 2"))
        w.cluster.put(pod(init_containers=inits))
        await w.cluster.until(lambda: w.cluster.waiting("uid-web") == "PodInitializing")
        assert w.cluster.phase("uid-web") == "Pending"
        await w.cluster.until(lambda: w.cluster.ready("uid-web"))
        states = {state.name: state for state in await w.containers("uid-web")}
        first, second, main = states["first"], states["second"], states["main"]
        assert first.finished_at is not None and second.started_at is not None and second.finished_at is not None
        assert main.started_at is not None
        assert first.finished_at <= second.started_at and second.finished_at <= main.started_at


async def test_failed_pull_is_reported_and_retried(autojump_clock: MockClock) -> None:
    async with world() as w:
        w.runtime.images.here.clear()
        w.runtime.images.registry = set()
        w.cluster.put(pod())
        await w.cluster.until(lambda: w.cluster.waiting("uid-web") == "ErrImagePull")
        await w.cluster.until(lambda: w.cluster.waiting("uid-web") == "ImagePullBackOff")
        w.runtime.images.registry = {IMAGE}
        await w.cluster.until(lambda: w.cluster.ready("uid-web"))
        assert [reason for reason, _ in w.cluster.events][:2] == ["Pulling", "Failed"]


async def test_pull_in_progress_does_not_block_deletion(autojump_clock: MockClock) -> None:
    async with world() as w:
        w.runtime.images.here.clear()
        w.runtime.fail = lambda verb: None
        web = pod()
        w.runtime.images.stalled.add(IMAGE)
        w.cluster.put(web)
        await w.cluster.until(lambda: "Pulling" in [reason for reason, _ in w.cluster.events])
        w.cluster.delete(web, w.clock)
        started = trio.current_time()
        await w.cluster.until(lambda: bool(w.cluster.finished))
        assert trio.current_time() - started < 1


async def test_container_waits_for_a_missing_config_map(autojump_clock: MockClock) -> None:
    async with world() as w:
        source = EnvVarSource(config_map_key_ref=ConfigMapKeySelector(name="conf", key="greeting"))
        variable = EnvVar(name="GREETING", value_from=source)
        w.cluster.put(pod(containers=(container(script="echo $GREETING; serve", env=(variable,)),)))
        await w.cluster.until(lambda: w.cluster.waiting("uid-web") == "CreateContainerConfigError")
        conf = ConfigMap(metadata=ObjectMeta(name="conf", namespace="default"), data={"greeting": "hello"})
        started = trio.current_time()
        w.cluster.put(conf)
        await w.cluster.until(lambda: w.cluster.ready("uid-web"))
        assert trio.current_time() - started < 1
        assert await read_logs(w.connection(), uid="uid-web") == b"hello\n"


@pytest.mark.parametrize(
    ("script", "policy", "phase"),
    [("exit 0", "Never", "Succeeded"), ("exit 3", "Never", "Failed"), ("exit 0", "OnFailure", "Succeeded")],
)
async def test_finished_pod_reports_its_terminal_phase(
    script: str, policy: str, phase: str, autojump_clock: MockClock
) -> None:
    async with world() as w:
        w.cluster.put(pod(containers=(container(script=script),), restart_policy=policy))
        await w.cluster.until(lambda: w.cluster.phase("uid-web") == phase)
        await trio.sleep(60)
        assert len(await w.containers("uid-web")) == 1


async def test_a_command_that_does_not_exist_is_a_start_error(autojump_clock: MockClock) -> None:
    async with world() as w:
        broken = msgspec.structs.replace(container(), command=("nope",))
        w.cluster.put(pod(containers=(broken,), restart_policy="Never"))
        await w.cluster.until(lambda: w.cluster.phase("uid-web") == "Failed")
        state = w.cluster.statuses["uid-web"].container_statuses[0].state
        assert state is not None and state.terminated is not None
        assert (state.terminated.reason, state.terminated.exit_code) == ("StartError", 128)


async def test_orphaned_sandbox_is_removed_only_after_a_master_confirms(
    autojump_clock: MockClock,
) -> None:
    async with world(agent=False, masters=()) as w:
        await w.runtime.create_sandbox(SandboxSpec(pod_uid="lost", namespace="default", name="lost", hostname="lost"))
        await w.start_agent()
        await trio.sleep(120)
        assert len(await w.runtime.list_sandboxes()) == 1, "the disk alone condemned a pod"
        await w.start_master("m1")
        with trio.fail_after(60):
            while await w.runtime.list_sandboxes():
                pass


async def test_node_fails_over_to_another_master(autojump_clock: MockClock) -> None:
    async with world() as w:
        await w.cluster.until(lambda: bool(w.cluster.heartbeats))
        first = w.cluster.heartbeats[-1]
        started = trio.current_time()
        await w.stop_master(first)
        await w.cluster.until(lambda: w.cluster.heartbeats[-1] != first)
        assert trio.current_time() - started < 2


async def test_node_reconnects_to_a_restarted_master_within_its_lease(
    autojump_clock: MockClock,
) -> None:
    async with world() as w:
        await w.cluster.until(lambda: bool(w.cluster.heartbeats))
        for name in ("m1", "m2"):
            await w.stop_master(name)
        await trio.sleep(300)  # by now the reconnect backoff is at its maximum
        beats = len(w.cluster.heartbeats)
        started = trio.current_time()
        await w.start_master("m2")
        await w.cluster.until(lambda: len(w.cluster.heartbeats) > beats)
        assert trio.current_time() - started < limits.NODE_LEASE_SECONDS / 2


async def test_node_leaves_an_isolated_master(autojump_clock: MockClock) -> None:
    async with world() as w:
        await w.cluster.until(lambda: bool(w.cluster.heartbeats))
        first = w.cluster.heartbeats[-1]
        w.masters[first].out_of_contact = True
        await w.cluster.until(lambda: w.cluster.heartbeats[-1] != first)


async def test_node_keeps_its_session_without_quorum_to_serve_logs(autojump_clock: MockClock) -> None:
    async with world() as w:
        w.cluster.put(pod(containers=(container(script="echo one; serve"),)))
        await w.cluster.until(lambda: w.cluster.ready("uid-web"))
        for master in w.masters.values():
            master.out_of_contact = True
        await w.stop_master("m2")
        await trio.sleep(20)
        stays = w.connection()
        await trio.sleep(120)
        assert w.connection() is stays
        assert await read_logs(stays, uid="uid-web") == b"one\n"
        w.masters["m2"].out_of_contact = False
        beats = len(w.cluster.heartbeats)
        await w.start_master("m2")
        started = trio.current_time()
        await w.cluster.until(lambda: len(w.cluster.heartbeats) > beats)
        await w.cluster.until(lambda: bool(w.masters["m2"].connections) and not w.masters["m1"].connections)
        assert trio.current_time() - started < limits.NODE_LEASE_SECONDS, "it changed over before it looked dead"


async def test_node_resumes_reports_on_the_same_session_when_quorum_returns(
    autojump_clock: MockClock,
) -> None:
    async with world(masters=("m1",)) as w:
        w.cluster.put(pod())
        await w.cluster.until(lambda: w.cluster.ready("uid-web"))
        w.masters["m1"].out_of_contact = True
        await trio.sleep(60)
        kept = w.connection()
        w.masters["m1"].out_of_contact = False
        w.cluster.put(pod("late"))
        await w.cluster.until(lambda: w.cluster.ready("uid-late"))
        assert w.connection() is kept


async def test_a_node_follows_masters_that_all_move_one_after_another(autojump_clock: MockClock) -> None:
    async with world() as w:
        await w.cluster.until(lambda: bool(w.cluster.heartbeats))
        w.masters |= {name: Master(w.cluster, name) for name in ("m3", "m4")}
        for old, new in (("m1", "m3"), ("m2", "m4")):
            await w.start_master(new)
            for master in w.masters.values():
                master.knows = [f"{name}:7443" for name in w.masters if name not in (old, "m1")]
            await trio.sleep(5)
            await w.stop_master(old)
        await w.kill_agent()
        await w.start_agent()
        beats = len(w.cluster.heartbeats)
        await w.cluster.until(lambda: len(w.cluster.heartbeats) > beats)


async def test_brief_runtime_outage_harms_no_pod(autojump_clock: MockClock) -> None:
    async with world() as w:
        w.cluster.put(pod())
        await w.cluster.until(lambda: w.cluster.ready("uid-web"))
        before = await w.running("uid-web")
        w.runtime.available = False
        beats = len(w.cluster.heartbeats)
        await trio.sleep(60)
        assert len(w.cluster.heartbeats) - beats >= 55, "heartbeats waited for the runtime"
        assert w.cluster.node is not None
        w.runtime.available = True
        await trio.sleep(30)
        assert await w.running("uid-web") == before


async def test_hung_runtime_makes_node_not_ready_but_heartbeats_continue(
    autojump_clock: MockClock,
) -> None:
    async with world() as w:
        w.cluster.put(pod())
        await w.cluster.until(lambda: w.cluster.ready("uid-web"))
        before = await w.running("uid-web")
        w.runtime.hangs = True
        started, beats = trio.current_time(), len(w.cluster.heartbeats)
        await w.cluster.until(lambda: w.cluster.condition("RuntimeReady") == "False")
        assert trio.current_time() - started <= 30
        await w.cluster.until(lambda: w.cluster.condition("Ready") == "False")
        assert limits.PODMAN_CALL_SECONDS <= trio.current_time() - started <= limits.PODMAN_CALL_SECONDS + 15
        w.runtime.hangs = False
        await w.cluster.until(lambda: w.cluster.condition("Ready") == w.cluster.condition("RuntimeReady") == "True")
        assert len(w.cluster.heartbeats) - beats >= 40
        await trio.sleep(100)
        assert await w.running("uid-web") == before


async def test_logs_of_the_previous_attempt_are_available(autojump_clock: MockClock) -> None:
    async with world() as w:
        w.cluster.put(pod(containers=(container(script="echo once; sleep 5; exit 1"),)))
        await w.cluster.until(lambda: w.cluster.ready("uid-web"))
        with pytest.raises(BadRequest, match="previous"):
            await read_logs(w.connection(), uid="uid-web", previous=True)
        await w.cluster.until(lambda: w.cluster.restarts("uid-web") == 1)
        assert await read_logs(w.connection(), uid="uid-web", previous=True) == b"once\n"
        with pytest.raises(NotFound):
            await read_logs(w.connection(), uid="uid-other")
        with pytest.raises(BadRequest, match="not valid"):
            await read_logs(w.connection(), uid="uid-web", container="sidecar")


async def test_logs_of_a_pod_that_is_being_removed_are_not_found(autojump_clock: MockClock) -> None:
    async with world() as w:
        web = pod()
        w.cluster.put(web)
        await w.cluster.until(lambda: w.cluster.ready("uid-web"))
        failing = ("logs", "stop_container")
        w.runtime.fail = lambda verb: RuntimeFailed("container state improper") if verb in failing else None
        with pytest.raises(Orchestr8Error, match="improper"):
            await read_logs(w.connection(), uid="uid-web")
        w.cluster.delete(web, w.clock)
        await trio.sleep(1)
        with pytest.raises(NotFound, match="just been removed"):
            await read_logs(w.connection(), uid="uid-web")


async def test_masters_read_logs_and_run_commands_over_the_nodes_own_session(autojump_clock: MockClock) -> None:
    async with world() as w:
        w.cluster.put(pod(containers=(container(script="echo one; echo two; serve"),)))
        await w.cluster.until(lambda: w.cluster.ready("uid-web"))
        connection = w.connection()
        assert await read_logs(connection, uid="uid-web") == b"one\ntwo\n"
        assert await read_logs(connection, uid="uid-web", tail_lines=1) == b"two\n"
        params = {"uid": "uid-web", "command": ["sh", "-c", "cat; exit 4"], "stdin": True}
        async with connection.stream("pod.exec", params) as stream:
            await stream.send({"channel": "stdin", "data": b"typed"})
            await stream.send({"stdin_closed": True})
            output = [message async for message in stream]
        assert output == [{"channel": "stdout", "data": b"typed"}, {"exit_code": 4}]


async def test_masters_attach_to_a_containers_input_and_output(autojump_clock: MockClock) -> None:
    async with world() as w:
        w.cluster.put(pod(containers=(container(script="cat; sleep 1; exit 3", stdin=True, stdin_once=True),)))
        await w.cluster.until(lambda: w.cluster.ready("uid-web"))
        async with w.connection().stream("pod.attach", {"uid": "uid-web", "stdin": True}) as stream:
            await stream.send({"channel": "stdin", "data": b"typed\n"})
            await stream.send({"stdin_closed": True})
            output = [message async for message in stream]
        assert output == [{"channel": "stdout", "data": b"typed\n"}, {"exit_code": 0}]


async def test_port_forward_reaches_the_pods_localhost(autojump_clock: MockClock) -> None:
    async with world() as w:
        w.network.echo_ports = frozenset((8080,))
        w.cluster.put(pod())
        await w.cluster.until(lambda: w.cluster.ready("uid-web"))
        async with w.connection().stream("pod.port_forward", {"uid": "uid-web", "port": 8080}) as stream:
            await stream.send(b"hello")
            await stream.send_eof()
            assert b"".join([piece async for piece in stream]) == b"hello"
        with pytest.raises(Unavailable, match="localhost:81"):
            await forwarded(w.connection(), uid="uid-web", port=81)
        with pytest.raises(Unavailable, match=r"10\.70\.0\.2:81"):
            await forwarded(w.connection(), uid="uid-web", port=81, address="10.70.0.2")
        with pytest.raises(NotFound, match="no running pod"):
            await forwarded(w.connection(), uid="uid-other", port=80)


async def forwarded(connection: object, **params: object) -> None:
    async with connection.stream("pod.port_forward", params) as stream:  # type: ignore[attr-defined]
        await stream.receive()


@pytest.mark.slow
@pytest.mark.conformance("Ephemeral Container, update ephemeral containers")
async def test_ephemeral_container_runs_once_and_is_not_restarted(autojump_clock: MockClock) -> None:
    async with world() as w:
        w.cluster.put(pod())
        await w.cluster.until(lambda: w.cluster.ready("uid-web"))
        script = ("sh", "-c", "sleep 1; exit 7")
        debugger = EphemeralContainer(name="debugger", image=IMAGE, command=script, target_container_name="main")
        w.cluster.put(pod(ephemeral_containers=(debugger,)))

        def ended() -> bool:
            known = w.cluster.statuses["uid-web"].ephemeral_container_statuses
            return bool(known and known[0].state and known[0].state.terminated)

        await w.cluster.until(ended)
        await trio.sleep(700)
        status = w.cluster.statuses["uid-web"]
        (container_status,) = status.ephemeral_container_statuses
        assert container_status.state is not None and container_status.state.terminated is not None
        assert (
            container_status.state.terminated.exit_code,
            container_status.restart_count,
            container_status.ready,
        ) == (7, 0, False)
        assert status.phase == "Running" and w.cluster.ready("uid-web")


async def test_service_rules_are_resynced_periodically(autojump_clock: MockClock) -> None:
    async with world() as w:
        times: list[float] = []
        sync = w.network.sync_services

        async def noted(ports: tuple[ProxyPort, ...]) -> None:
            times.append(trio.current_time())
            await sync(ports)

        w.network.sync_services = noted  # type: ignore[method-assign]
        w.cluster.put(pod())
        await w.cluster.until(lambda: w.cluster.ready("uid-web"))
        before = len(times)
        await trio.sleep(3 * RESYNC_SECONDS)
        assert len(times) >= before + 2


async def test_pod_gets_the_nodes_current_nameservers(autojump_clock: MockClock) -> None:
    async with world() as w:
        w.host.resolver = "nameserver 192.0.2.99\n"
        w.cluster.put(pod(dns_policy="Default"))
        await w.cluster.until(lambda: w.cluster.ready("uid-web"))
        assert w.host.files[("uid-web", "resolv.conf")]["resolv.conf"].data == b"nameserver 192.0.2.99\n"


@pytest.mark.parametrize("how", ["hangs", "gone"])
async def test_agent_started_without_runtime_reports_it_and_adopts_pods_later(
    how: str, autojump_clock: MockClock
) -> None:
    async with world() as w:
        w.cluster.put(pod())
        await w.cluster.until(lambda: w.cluster.ready("uid-web"))
        (before,) = await w.running("uid-web")
        await w.kill_agent()
        w.runtime.hangs, w.runtime.available = how == "hangs", how != "gone"
        w.cluster.heartbeats.clear()
        started = trio.current_time()
        await w.start_agent()
        await w.cluster.until(lambda: bool(w.cluster.heartbeats))
        assert trio.current_time() - started < limits.NODE_LEASE_SECONDS
        await w.cluster.until(lambda: w.cluster.condition("RuntimeReady") == "False")
        assert trio.current_time() - started < 30
        w.cluster.put(pod("new"))
        await trio.sleep(60)
        assert w.network.addresses == {"uid-web": ("10.70.1.1",)}
        w.runtime.hangs, w.runtime.available = False, True
        await w.cluster.until(lambda: w.cluster.ready("uid-new") and w.cluster.condition("Ready") == "True")
        assert await w.running("uid-web") == [before]
        assert w.network.addresses["uid-new"] != w.network.addresses["uid-web"]


async def test_streams_wait_until_a_restarted_agent_has_adopted_its_pods(autojump_clock: MockClock) -> None:
    async with world() as w:
        w.cluster.put(pod(containers=(container(script="echo hello; serve"),)))
        await w.cluster.until(lambda: w.cluster.ready("uid-web"))
        await w.kill_agent()
        w.runtime.available = False
        w.cluster.heartbeats.clear()
        await w.start_agent()
        await w.cluster.until(lambda: bool(w.cluster.heartbeats))
        with pytest.raises(Unavailable, match="Podman has not listed its pods yet"):
            await read_logs(w.connection(), uid="uid-web")
        w.runtime.available, w.runtime.delay_seconds = True, lambda verb: 3.0 * (verb == "list_sandboxes")
        assert await read_logs(w.connection(), uid="uid-web") == b"hello\n"


async def test_node_is_not_ready_while_listing_sandboxes_fails(autojump_clock: MockClock) -> None:
    async with world(agent=False) as w:
        w.runtime.fail = lambda verb: RuntimeFailed("database is locked") if verb == "list_sandboxes" else None
        await w.start_agent()
        with trio.fail_after(30):
            await w.cluster.until(lambda: w.cluster.condition("Ready") == "False")
        assert w.cluster.condition("RuntimeReady") == "False"
        w.cluster.put(pod())
        w.runtime.fail = lambda verb: None
        with trio.fail_after(10):
            await w.cluster.until(lambda: w.cluster.ready("uid-web") and w.cluster.condition("Ready") == "True")


async def test_container_restarts_with_old_files_after_config_map_is_deleted(
    autojump_clock: MockClock,
) -> None:
    async with world() as w:
        config = ConfigMap(metadata=ObjectMeta(name="conf", namespace="default"), data={"a": "1"})
        volume = Volume(name="v", config_map=ConfigMapVolumeSource(name="conf"))
        main = container(volume_mounts=(VolumeMount(name="v", mount_path="/v"),))
        w.cluster.put(config)
        w.cluster.put(pod(containers=(main,), volumes=(volume,)))
        await w.cluster.until(lambda: w.cluster.ready("uid-web"))
        w.cluster.remove(config)
        await w.cluster.until(lambda: "FailedMount" in [reason for reason, _ in w.cluster.events])
        (running,) = await w.running("uid-web")
        w.runtime.kill(running.id)
        await w.cluster.until(lambda: w.cluster.restarts("uid-web") == 1 and w.cluster.ready("uid-web"))
        w.cluster.put(msgspec.structs.replace(config, data={"a": "2"}))
        await w.cluster.until(lambda: w.host.files[("uid-web", "v")]["a"].data == b"2")


async def test_image_change_recreates_the_container(autojump_clock: MockClock) -> None:
    async with world() as w:
        web = pod(restart_policy="Never")

        async def becomes(image: str) -> None:
            main = msgspec.structs.replace(web.spec.containers[0], image=image)
            known = w.cluster.objects[("Pod", "default", "web")]
            assert isinstance(known, Pod)
            w.cluster.put(msgspec.structs.replace(known, spec=msgspec.structs.replace(known.spec, containers=(main,))))

        w.cluster.put(web)
        await w.cluster.until(lambda: w.cluster.ready("uid-web"))
        w.runtime.images.registry = {"r.lab/web:2"}
        await becomes("r.lab/wbe:2")
        await w.cluster.until(lambda: w.cluster.waiting("uid-web") == "ImagePullBackOff")
        await becomes("r.lab/web:2")
        started = trio.current_time()
        await w.cluster.until(lambda: w.cluster.ready("uid-web"))
        assert trio.current_time() - started < 1, "what was wrong with the other image holds nothing up"
        (running,) = await w.running("uid-web")
        assert running.image == "r.lab/web:2" and w.cluster.restarts("uid-web") == 1
        await w.kill_agent()
        await becomes(IMAGE)
        await w.start_agent()
        await w.cluster.until(lambda: w.cluster.restarts("uid-web") == 2 and w.cluster.ready("uid-web"))
        assert (await w.running("uid-web"))[0].image == IMAGE
