"""Tests of the steps that the pod sync decides on, given sample observations."""

from __future__ import annotations

import msgspec
import pytest
from hypothesis import given
from hypothesis import strategies as st

from orchestr8.api.pods.pod import Pod
from orchestr8.worker.agent.pods import backoff
from orchestr8.worker.agent.pods.decision import (
    AttachNetwork,
    CreateContainer,
    DesiredPod,
    EnsureImage,
    PodStep,
    PrepareFiles,
    PrepareSandbox,
    ReadMessage,
    RemoveContainer,
    RemovePod,
    StartContainer,
    StopContainer,
)
from orchestr8.worker.agent.pods.observed import ObservedPod, ProbeState
from orchestr8.worker.agent.pods.sync import decide
from orchestr8.worker.runtime.base import RuntimeContainer
from tests.support.agent.sync import observed, state, steps
from tests.support.agent.world import container, pod

TWO = pod(containers=(container("a"), container("b")))


def kinds(wanted: Pod, seen: ObservedPod, now: float = 100.0) -> list[type[PodStep]]:
    return [type(step) for step in steps(wanted, seen, now)]


def test_a_new_pod_prepares_files_sandbox_and_images_at_once() -> None:
    assert kinds(TWO, ObservedPod()) == [PrepareFiles, PrepareSandbox, EnsureImage, EnsureImage]


def test_containers_are_created_at_once_but_start_after_the_network() -> None:
    fresh: list[type[PodStep]] = [AttachNetwork, CreateContainer, CreateContainer]
    assert kinds(TWO, observed(attached="")) == fresh
    created = (state("a", phase="created"), state("b", phase="created"))
    assert steps(TWO, observed(*created, attached="")) == [AttachNetwork(netns="net")]
    assert kinds(TWO, observed(*created)) == [StartContainer, StartContainer]


def test_created_container_does_not_start_before_its_volumes_are_mounted_again() -> None:
    after_reboot = msgspec.structs.replace(observed(state(phase="created")), files=ObservedPod().files, paths={})
    assert kinds(pod(), after_reboot) == [PrepareFiles]


def test_running_pod_needs_no_steps() -> None:
    decision = decide(DesiredPod(pod=TWO), observed(state("a"), state("b")), {}, 100.0)
    assert decision.steps == () and decision.wake_at is None


def test_sandbox_restarts_before_containers_after_a_reboot() -> None:
    ended = state(phase="exited", code=-1)
    assert steps(pod(), observed(ended, netns="", attached="")) == [PrepareSandbox(sandbox_id="s")]
    assert steps(pod(), observed(ended)) == [CreateContainer(container="main", attempt=1)]


def test_containers_of_a_dead_sandbox_are_stopped_before_it_starts_again() -> None:
    assert kinds(pod(), observed(state(), netns="")) == [StopContainer]


@pytest.mark.parametrize(
    ("policy", "code", "again"),
    [("Always", 0, True), ("Always", 1, True), ("OnFailure", 0, False), ("OnFailure", 1, True), ("Never", 1, False)],
)
def test_restart_policy_decides_whether_to_restart(policy: str, code: int, again: bool) -> None:
    wanted = kinds(pod(restart_policy=policy), observed(state(phase="exited", code=code)))
    assert wanted == ([CreateContainer] if again else [])


def test_restart_backoff_doubles_to_300s_and_resets_after_ten_minutes() -> None:
    seen, waits = observed(state(phase="exited", code=1)), []
    for attempt in range(8):
        ended = state(attempt=attempt, phase="exited", code=1)
        seen = msgspec.structs.replace(seen.with_state(ended), exits={ended.id: 100.0})
        waits.append(backoff.restart_at(seen, ended) - 100.0)
        delays = {"main": backoff.backoff_after(seen, ended)}
        seen = msgspec.structs.replace(seen, backoff_seconds=delays)
    assert waits == [0, 10, 20, 40, 80, 160, 300, 300]
    quiet = state(attempt=9, phase="exited", code=1, ran_seconds=601)
    seen = msgspec.structs.replace(seen.with_state(quiet), exits={quiet.id: 100.0})
    assert backoff.restart_at(seen, quiet) == 100.0 and backoff.backoff_after(seen, quiet) == 10


def test_pending_restart_sets_the_wake_up_time() -> None:
    seen = msgspec.structs.replace(observed(state(phase="exited", code=1)), backoff_seconds={"main": 10.0})
    decision = decide(DesiredPod(pod=pod()), seen, {}, 105.0)
    assert decision.steps == () and decision.wake_at == 110.0
    assert kinds(pod(), seen, 110.0) == [CreateContainer]


def test_unhealthy_container_is_stopped_with_its_grace_period() -> None:
    seen = observed(state())
    verdict = ProbeState(container_id="main-0", started=True, unhealthy="failed liveness probe")
    seen = msgspec.structs.replace(seen, probes={"main": verdict})
    (step,) = steps(pod(termination_grace_period_seconds=7), seen)
    assert isinstance(step, StopContainer) and step.deadline == 107.0
    # The probe result applies only to that attempt.
    assert kinds(pod(), msgspec.structs.replace(observed(state(attempt=1)), probes={"main": verdict})) == []


def test_init_containers_run_in_order_while_other_images_are_pulled() -> None:
    wanted = pod(init_containers=(container("init"), container("second")))
    fresh = msgspec.structs.replace(observed(), images=frozenset(("init",)))
    assert steps(wanted, fresh)[0] == CreateContainer(container="init", attempt=0)
    assert [type(step) for step in steps(wanted, fresh)][1:] == [EnsureImage]
    done = observed(state("init", phase="exited", code=0))
    assert steps(wanted, done) == [CreateContainer(container="second", attempt=0)]
    both = observed(state("init", phase="exited", code=0), state("second", phase="exited", code=0))
    assert steps(wanted, both) == [CreateContainer(container="main", attempt=0)]


@pytest.mark.conformance("init-container-fails-stops-app-restartalways-pod")
def test_failed_init_container_is_retried_or_fails_the_pod() -> None:
    failed = observed(state("init", phase="exited", code=1))
    assert kinds(pod(init_containers=(container("init"),)), failed) == [CreateContainer]
    assert kinds(pod(init_containers=(container("init"),), restart_policy="Never"), failed) == []


def test_existing_main_container_implies_init_is_complete() -> None:
    wanted = pod(init_containers=(container("init"),))
    assert kinds(wanted, observed(state(phase="exited", code=1))) == [CreateContainer]


def test_only_two_attempts_are_kept() -> None:
    attempts = (state(attempt=0, phase="exited", code=1), state(attempt=1, phase="exited", code=1), state(attempt=2))
    assert steps(pod(), observed(*attempts)) == [RemoveContainer(container="main", container_id="main-0")]


def test_termination_message_is_read_once_even_for_a_finished_pod() -> None:
    unread = msgspec.structs.replace(observed(state(phase="exited", code=1)), messages={})
    wanted = pod(restart_policy="Never")
    assert steps(wanted, unread) == [ReadMessage(container="main", container_id="main-0")]
    assert steps(wanted, observed(state(phase="exited", code=1))) == []


def test_failed_step_waits_for_its_retry_time() -> None:
    problem = backoff.retry(None, "ErrImagePull", "no", 100.0)
    seen = msgspec.structs.replace(observed(), problems={"main": problem}, images=frozenset())
    assert kinds(pod(), seen, 109.0) == []
    assert kinds(pod(), seen, 110.0) == [EnsureImage]
    assert backoff.retry(problem, "ErrImagePull", "no", 110.0).retry_at == 130.0


def test_backoff_stays_short_when_the_disk_is_full() -> None:
    message, problem = "write /var/lib/containers/x: no space left on device", None
    for hours in range(10):
        problem = backoff.retry(problem, "ErrImagePull", message, hours * 3600.0)
    assert problem is not None and problem.retry_at - problem.since == 30


def test_stop_signals_all_containers_and_removes_the_pod_when_idle() -> None:
    desired = DesiredPod(pod=TWO, stop_deadline=130.0)
    running = observed(state("a"), state("b"))
    assert [type(step) for step in decide(desired, running, {}, 100.0).steps] == [StopContainer] * 2
    ended = observed(state("a", phase="exited", code=0), state("b", phase="exited", code=0))
    assert decide(desired, ended, {}, 100.0).steps == (RemovePod(),)
    busy: dict[str, PodStep] = {"PrepareSandbox": PrepareSandbox()}
    assert decide(desired, ObservedPod(), busy, 100.0).steps == ()


def test_stop_cancels_pulls_and_stops_with_later_deadlines() -> None:
    pull = EnsureImage(container="a", image="i", policy="Always")
    patient = StopContainer(container="b", container_id="b-0", deadline=600.0)
    busy: dict[str, PodStep] = {pull.key: pull, patient.key: patient}
    decision = decide(DesiredPod(pod=TWO, stop_deadline=130.0), observed(state("b")), busy, 100.0)
    assert decision.cancel == {pull.key, patient.key}


STATES = st.builds(
    state,
    name=st.sampled_from(["a", "b", "init"]),
    attempt=st.integers(0, 4),
    phase=st.sampled_from(["created", "running", "exited"]),
    code=st.integers(-1, 137),
)


def test_a_new_namespace_at_the_same_path_is_attached_again() -> None:
    before, lost = observed(), observed(netns="").sandbox
    assert lost is not None and AttachNetwork not in kinds(pod(), before)
    restarted = msgspec.structs.replace(before.with_sandbox(lost, 100.0), sandbox=before.sandbox)
    assert AttachNetwork(netns="net") in steps(pod(), restarted)


@given(
    st.lists(STATES, max_size=6, unique_by=lambda known: known.id),
    st.sampled_from(["Always", "OnFailure", "Never"]),
    st.booleans(),
    st.sampled_from(["", "net", "other"]),
    st.sampled_from(["", "net", "other"]),
)
def test_steps_in_progress_are_not_repeated_and_wake_ups_are_in_the_future(
    states: list[RuntimeContainer], policy: str, stopping: bool, netns: str, attached: str
) -> None:
    wanted = pod(
        containers=(container("a"), container("b")), init_containers=(container("init"),), restart_policy=policy
    )
    seen = observed(*states, netns=netns, attached=attached)
    desired = DesiredPod(pod=wanted, stop_deadline=130.0 if stopping else None)
    first = decide(desired, seen, {}, 100.0)
    keys = [step.key for step in first.steps]
    assert len(keys) == len(set(keys))
    again = decide(desired, seen, {step.key: step for step in first.steps}, 100.0)
    assert not {step.key for step in again.steps} & set(keys)
    assert first.wake_at is None or first.wake_at > 100.0
