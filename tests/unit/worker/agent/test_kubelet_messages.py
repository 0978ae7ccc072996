"""Tests of the status and event messages that scripts and the Kubernetes conformance tests match exactly."""

from __future__ import annotations

import msgspec
import pytest
from trio.testing import MockClock

from orchestr8.api.encoding import codec
from orchestr8.api.meta import with_metadata
from orchestr8.api.pods.pod import ConfigMapVolumeSource, PodCondition, PodReadinessGate, PodStatus, Volume
from orchestr8.worker.agent.pods.observed import PodProblem
from tests.support.agent.pod_status import ready, status
from tests.support.agent.sync import observed, state
from tests.support.agent.world import container, pod, world

conformance, param = pytest.mark.conformance, pytest.param


def condition(reported: PodStatus, type_: str) -> tuple[str, str | None, str | None]:
    (found,) = (each for each in reported.conditions if each.type == type_)
    return found.status, found.reason, found.message


def waiting_message(reported: PodStatus) -> str | None:
    (only,) = reported.container_statuses
    assert only.state is not None and only.state.waiting is not None
    return only.state.waiting.message


@pytest.mark.parametrize(
    ("policy", "exit_codes", "phase", "names"),
    [
        param("Always", [1], "Pending", "a b", marks=conformance("init-container-fails-stops-app-restartalways-pod")),
        param("Never", [0, 1], "Failed", "b", marks=conformance("init-container-fails-stops-app-restartnever-pod")),
    ],
)
def test_only_init_containers_that_have_not_succeeded_are_named(
    policy: str, exit_codes: list[int], phase: str, names: str
) -> None:
    wanted = pod(init_containers=(container("a"), container("b")), restart_policy=policy)
    ended = (state(name, phase="exited", code=code) for name, code in zip("ab", exit_codes, strict=False))
    reported = status(wanted, observed(*ended))
    message = f"containers with incomplete status: [{names}]"
    assert (reported.phase, *condition(reported, "Initialized")) == (
        phase,
        "False",
        "ContainersNotInitialized",
        message,
    )


@pytest.mark.conformance("Pods Generation, updates", "Pods Generation, 500 updates")
def test_status_and_conditions_report_observed_generation() -> None:
    reported = status(with_metadata(pod(), generation=500), observed(state()))
    assert {reported.observed_generation, *(each.observed_generation for each in reported.conditions)} == {500}


@pytest.mark.conformance("In-place Pod Resize, burtable pod with multiple containers and various operations")
def test_running_container_without_requests_has_empty_resources() -> None:
    (only,) = codec.to_builtins(status(pod(), observed(state())))["containerStatuses"]
    assert only["resources"] == {}


def test_each_unmet_readiness_gate_is_named_with_its_reason() -> None:
    wanted = pod(readiness_gates=(PodReadinessGate(condition_type="a"), PodReadinessGate(condition_type="b")))
    wanted = msgspec.structs.replace(wanted, status=PodStatus(conditions=(PodCondition(type="b", status="False"),)))
    assert condition(status(wanted, ready(observed(state()), state())), "Ready")[2] == (
        'corresponding condition of pod readiness gate "a" does not exist., '
        'the status of pod readiness gate "b" is not "True", but False'
    )


@pytest.mark.parametrize(("seconds", "written"), [(40.0, "40s"), (80.0, "1m20s"), (300.0, "5m0s")])
def test_backoff_uses_go_duration_format(seconds: float, written: str) -> None:
    seen = observed(state(attempt=5, phase="exited", code=1))
    seen = msgspec.structs.replace(seen, exits={"main-5": 99.0}, backoff_seconds={"main": seconds})
    assert waiting_message(status(pod(), seen)) == (
        f"back-off {written} restarting failed container=main pod=web_default(uid-web)"
    )


def test_pull_backoff_message_names_the_image_and_cause() -> None:
    problem = PodProblem(reason="ErrImagePull", message="manifest unknown", since=0.0, retry_at=200.0, image="x:1")
    reported = status(pod(), observed().with_problem("main", problem))
    assert waiting_message(reported) == 'Back-off pulling image "x:1": ErrImagePull: manifest unknown'


async def test_failed_mount_event_names_the_volume_and_missing_source(autojump_clock: MockClock) -> None:
    async with world() as w:
        w.cluster.put(pod(volumes=(Volume(name="conf", config_map=ConfigMapVolumeSource(name="none")),)))
        reported = ("FailedMount", 'MountVolume.SetUp failed for volume "conf" : configmap "none" not found')
        await w.cluster.until(lambda: reported in w.cluster.events)


async def test_killing_event_names_the_container(autojump_clock: MockClock) -> None:
    async with world() as w:
        w.cluster.put(pod(active_deadline_seconds=5))
        await w.cluster.until(lambda: ("Killing", "Stopping container main") in w.cluster.events)
