"""Tests that pod statuses built from sample observations match those of Kubernetes."""

from __future__ import annotations

import datetime as dt

import msgspec
import pytest

from orchestr8.api.encoding import codec
from orchestr8.api.pods.pod import PodReadinessGate, PodStatus, ResourceRequirements
from orchestr8.api.pods.resources import qos_class
from orchestr8.worker.agent.pods import backoff
from orchestr8.worker.agent.pods.observed import ObservedPod
from orchestr8.worker.agent.pods.status import new_backoffs
from orchestr8.worker.runtime.base import RuntimeContainer
from tests.support.agent.pod_status import NOW, ready, status
from tests.support.agent.sync import observed, state
from tests.support.agent.world import container, pod


def conditions(reported: PodStatus) -> dict[str, str]:
    return {condition.type: condition.status for condition in reported.conditions}


def test_a_pod_whose_containers_are_ready_is_running_and_ready() -> None:
    main = state()
    reported = status(pod(), ready(observed(main), main))
    assert reported.phase == "Running" and set(conditions(reported).values()) == {"True"}
    only = reported.container_statuses[0]
    assert (only.ready, only.started, only.restart_count, only.container_id) == (True, True, 0, "podman://main-0")
    assert only.state is not None and only.state.running is not None
    assert (reported.pod_ip, reported.host_ip, reported.qos_class) == ("10.0.0.1", "10.0.0.9", "BestEffort")
    assert reported.start_time == NOW.replace(microsecond=0)


def test_a_pod_with_one_container_never_started_is_pending() -> None:
    wanted = pod(containers=(container("a"), container("b")))
    reported = status(wanted, observed(state("a"), state("b", phase="created")))
    assert reported.phase == "Pending" and conditions(reported)["ContainersReady"] == "False"
    not_ready = next(condition for condition in reported.conditions if condition.type == "ContainersReady")
    assert not_ready.message == "containers with unready status: [a b]"


@pytest.mark.parametrize(
    ("policy", "codes", "phase"),
    [
        ("Always", (0, 0), "Running"),
        ("OnFailure", (0, 1), "Running"),
        ("OnFailure", (0, 0), "Succeeded"),
        ("Never", (0, 0), "Succeeded"),
        ("Never", (0, 1), "Failed"),
    ],
)
def test_phase_after_all_containers_exit(policy: str, codes: tuple[int, int], phase: str) -> None:
    wanted = pod(containers=(container("a"), container("b")), restart_policy=policy)
    seen = observed(state("a", phase="exited", code=codes[0]), state("b", phase="exited", code=codes[1]))
    assert status(wanted, seen).phase == phase


def test_terminal_phase_is_final() -> None:
    wanted = msgspec.structs.replace(pod(restart_policy="Never"), status=PodStatus(phase="Failed"))
    assert status(wanted, ObservedPod()).phase == "Failed"


def test_transition_times_change_only_with_the_status() -> None:
    main = state()
    first = status(pod(), observed(main))
    later = NOW + dt.timedelta(minutes=1)
    second = status(msgspec.structs.replace(pod(), status=first), ready(observed(main), main), now=later)
    moments = {condition.type: condition.last_transition_time for condition in second.conditions}
    assert moments["Initialized"] == NOW.replace(microsecond=0)
    assert moments["Ready"] == later.replace(microsecond=0)
    assert second.start_time == first.start_time


def test_crash_loop_shows_backoff_and_last_state() -> None:
    seen = msgspec.structs.replace(observed(state(phase="exited", code=2)), backoff_seconds={"main": 20.0})
    reported = status(pod(), seen, seconds=105.0)
    only = reported.container_statuses[0]
    assert only.state is not None and only.state.waiting is not None
    assert only.state.waiting.reason == "CrashLoopBackOff"
    assert (only.state.waiting.message or "").startswith(
        "back-off 20s restarting failed container=main pod=web_default"
    )
    assert only.last_state is not None and only.last_state.terminated is not None
    assert only.last_state.terminated.exit_code == 2 and reported.phase == "Running"


def test_new_backoff_is_reported_once() -> None:
    crashed = msgspec.structs.replace(observed(state(phase="exited", code=2)), backoff_seconds={"main": 20.0})
    running, held = status(pod(), observed(state())), status(pod(), crashed, seconds=105.0)
    reported = "Back-off restarting failed container main in pod web_default(uid-web)"
    assert new_backoffs(pod(), running, held, {}) == [("main", "Warning", reported)]
    assert new_backoffs(pod(), held, held, {}) == new_backoffs(pod(), held, running, {}) == []


def test_failed_pod_has_pod_failed_conditions() -> None:
    failed = status(pod(restart_policy="Never"), observed(state(phase="exited", code=1)))
    unready = [(each.reason, each.message) for each in failed.conditions if each.type in ("Ready", "ContainersReady")]
    assert unready == [("PodFailed", None)] * 2


@pytest.mark.parametrize(
    ("ended", "reason", "code"),
    [
        (state(phase="exited", code=0), "Completed", 0),
        (state(phase="exited", code=3), "Error", 3),
        (msgspec.structs.replace(state(phase="exited", code=137), oom_killed=True), "OOMKilled", 137),
        (state(phase="exited", code=-1), "Unknown", 255),
    ],
)
def test_terminated_reason_and_exit_code(ended: RuntimeContainer, reason: str, code: int) -> None:
    container_status = status(pod(restart_policy="Never"), observed(ended)).container_statuses[0]
    assert container_status.state is not None and container_status.state.terminated is not None
    assert (container_status.state.terminated.reason, container_status.state.terminated.exit_code) == (reason, code)


def test_failed_pull_shows_the_error_and_then_backoff() -> None:
    problem = backoff.retry(None, "ErrImagePull", "manifest unknown", 100.0)
    seen = msgspec.structs.replace(observed(), problems={"main": problem})

    def waiting(seconds: float) -> str:
        current = status(pod(), seen, seconds=seconds).container_statuses[0].state
        assert current is not None and current.waiting is not None
        return current.waiting.reason or ""

    assert (waiting(100.0), waiting(105.0)) == ("ErrImagePull", "ImagePullBackOff")


def test_pod_problem_is_reported_until_resolved() -> None:
    problem = backoff.retry(None, "VolumePending", "the claim is not bound yet", 100.0)
    held = status(pod(), msgspec.structs.replace(observed(), pod_problem=problem))
    assert (held.phase, held.message) == ("Pending", "the claim is not bound yet")
    main = state()
    after = msgspec.structs.replace(pod(), status=held)
    assert status(after, ready(observed(main), main)).message is None


def test_main_containers_wait_while_init_containers_run() -> None:
    wanted = pod(init_containers=(container("init"),))
    reported = status(wanted, observed(state("init")))
    assert reported.phase == "Pending" and conditions(reported)["Initialized"] == "False"
    current = reported.container_statuses[0].state
    assert current is not None and current.waiting is not None and current.waiting.reason == "PodInitializing"


def test_all_containers_of_a_pod_with_init_containers_wait_as_initializing() -> None:
    wanted = pod(init_containers=(container("init"),))
    first, later = status(wanted, observed()), status(wanted, observed(state("init", phase="exited", code=0)))
    waiting = (*first.init_container_statuses, *first.container_statuses, *later.container_statuses)
    assert [codec.to_builtins(each)["state"] for each in waiting] == [{"waiting": {"reason": "PodInitializing"}}] * 3


def test_a_restart_counts_when_the_container_runs() -> None:
    ended = state(phase="exited", code=1)
    seen = [observed(ended, state(attempt=1, phase=phase)) for phase in ("created", "running")]
    assert [status(pod(), each).container_statuses[0].restart_count for each in seen] == [0, 1]


def test_container_that_never_exited_has_empty_last_state() -> None:
    assert codec.to_builtins(status(pod(), observed(state())).container_statuses[0])["lastState"] == {}


def test_readiness_gates_hold_back_ready_but_not_the_containers() -> None:
    main = state()
    wanted = pod(readiness_gates=(PodReadinessGate(condition_type="example.com/lb"),))
    by_type = conditions(status(wanted, ready(observed(main), main)))
    assert (by_type["ContainersReady"], by_type["Ready"]) == ("True", "False")


@pytest.mark.conformance("Pods, QOS")
@pytest.mark.parametrize(
    ("requests", "limits", "expected"),
    [
        ({}, {}, "BestEffort"),
        ({"cpu": "1"}, {}, "Burstable"),
        ({"cpu": "1", "memory": "1Gi"}, {"cpu": "1000m", "memory": "1024Mi"}, "Guaranteed"),
        ({}, {"cpu": "1", "memory": "1Gi"}, "Guaranteed"),
        ({}, {"memory": "1Gi"}, "Burstable"),
    ],
)
def test_quality_of_service(requests: dict[str, str], limits: dict[str, str], expected: str) -> None:
    resources = ResourceRequirements(requests=requests, limits=limits)
    assert qos_class(pod(containers=(container(resources=resources),))) == expected
