"""Tests of the cause and the remedy that are reported for a pod that is not running."""

from __future__ import annotations

import datetime as dt
from typing import Any

import msgspec
import pytest

from orchestr8.api.core.events import Event
from orchestr8.api.meta import ObjectMeta, ObjectReference, OwnerReference
from orchestr8.api.pods.closed_port import ClosedPort
from orchestr8.api.pods.pod import (
    ContainerState,
    ContainerStateRunning,
    ContainerStateTerminated,
    ContainerStateWaiting,
    ContainerStatus,
    Pod,
    PodCondition,
    PodStatus,
)
from orchestr8.api.workloads.replicas import ReplicaSet
from orchestr8.master.status.problems import cluster
from orchestr8.master.status.problems.cluster import cluster_problems
from orchestr8.master.status.problems.pods import problem_of
from orchestr8.problems import PROBLEMS_SHOWN, problem_lines
from tests.support.nodes.fakes import FakeStore
from tests.support.scheduler.cluster import NOON, pod

RUNS = "Running"
BEFORE = NOON - dt.timedelta(minutes=5)


def placed(*containers: ContainerStatus, phase: str = "Pending", name: str = "web", **status: Any) -> Pod:
    ready = PodCondition(type="Ready", status="False", reason="ContainersNotReady", last_transition_time=BEFORE)
    status_fields = {"conditions": (ready,), **status}
    made = pod(name, on="w1", age=300)
    return msgspec.structs.replace(made, status=PodStatus(phase=phase, container_statuses=containers, **status_fields))


def waiting(reason: str, message: str = "", **more: Any) -> ContainerStatus:
    state = ContainerState(waiting=ContainerStateWaiting(reason=reason, message=message))
    return ContainerStatus(name="web", state=state, **more)


def ended(exit_code: int, reason: str = "Error", message: str | None = None) -> ContainerState:
    return ContainerState(terminated=ContainerStateTerminated(exit_code=exit_code, reason=reason, message=message))


def noted(reason: str, message: str, container: str = "") -> Event:
    about = ObjectReference(kind="Pod", uid="uid-web", field_path=f"spec.containers{{{container}}}")
    return Event(
        metadata=ObjectMeta(name=f"{reason}-{len(message)}", namespace="default"),
        involved_object=about,
        reason=reason,
        message=message,
        type="Warning",
        last_timestamp=BEFORE,
    )


CRUN = "crun: executable file `wbe` not found in $PATH: No such file or directory"
UNSCHEDULABLE = PodCondition(type="PodScheduled", status="False", reason="Unschedulable", message="0/1 nodes: cpu.")
RUNNING = ContainerState(running=ContainerStateRunning(started_at=BEFORE))
JUST_RUNNING = ContainerState(running=ContainerStateRunning(started_at=NOON))


@pytest.mark.parametrize(
    ("ill", "cause", "remedy"),
    [
        (placed(waiting("ImagePullBackOff", "manifest unknown")), "failed to pull the image: manifest unknown", "name"),
        (placed(waiting("ErrImagePull", "401 unauthorized")), "failed to pull the image", "imagePullSecrets"),
        (placed(waiting("ErrImagePull", "dial tcp: connection refused")), "refused", "node w1 can reach the registry"),
        (placed(waiting("ErrImageNeverPull")), "the image is not on the node", "orchestr8 image load FILE"),
        (
            placed(waiting("CreateContainerConfigError", 'secret "a" not found')),
            'missing object: secret "a" not',
            "orchestr8 create secret generic a -n default",
        ),
        (
            placed(waiting("CrashLoopBackOff", last_state=ended(128, "StartError", CRUN))),
            f"container web failed to start: {CRUN}",
            "fix the command",
        ),
        (
            placed(waiting("CrashLoopBackOff", last_state=ended(3), restart_count=1)),
            "container web keeps crashing (exit code 3, 1 restart)",
            "orchestr8 logs web -n default --previous",
        ),
        (
            placed(waiting("CrashLoopBackOff", last_state=ended(137, "OOMKilled"))),
            "ran out of memory",
            "set resources.requests.memory",
        ),
        (
            placed(
                ContainerStatus(name="web", state=JUST_RUNNING, last_state=ended(3), restart_count=4), phase="Running"
            ),
            "keeps crashing (exit code 3, 4 restarts)",
            "--previous",
        ),
        (
            placed(
                waiting("ContainerCreating"), message='MountVolume.SetUp failed for volume "v" : secret "s" not found'
            ),
            'volume "v" cannot be mounted: secret "s" not found',
            "",
        ),
        *(
            (
                placed(waiting("ContainerCreating"), message=f"hostPath type check failed: /srv/a.ini{error}"),
                "it mounts /srv/a.ini, which is missing on node w1; no backup has those files",
                "put them there again on node w1",
            )
            for error in (" does not exist", ": No such file or directory")
        ),
        (
            placed(waiting("ContainerCreating"), message="MountVolume.SetUp failed: No space left on device"),
            "No space left on device",
            "free up disk space on node w1",
        ),
        (
            placed(ContainerStatus(name="web", state=RUNNING, ready=False), phase="Running"),
            "is not ready: Readiness probe failed: 503",
            "orchestr8 logs web",
        ),
        (placed(waiting("ContainerCreating")), "still being set up on node w1: Readiness", "describe pod web"),
        (placed(phase="Failed", reason="Evicted", message="The node was low on memory."), "low on memory", "describe"),
        (
            placed(ContainerStatus(name="web", state=ended(2)), phase="Failed"),
            "exited with code 2",
            "orchestr8 logs web",
        ),
        (
            msgspec.structs.replace(pod("web"), status=PodStatus(phase="Pending", conditions=(UNSCHEDULABLE,))),
            "cannot be scheduled: 0/1 nodes: cpu",
            "orchestr8 why web",
        ),
    ],
)
def test_each_reason_has_a_cause_and_a_remedy(ill: Pod, cause: str, remedy: str) -> None:
    problem = problem_of(ill, [noted("Unhealthy", "Readiness probe failed: 503", "web")], NOON)
    assert problem is not None
    assert cause in problem.cause and remedy in problem.remedy
    assert problem.hurts == "pod default/web"


def test_running_succeeded_and_starting_pods_are_not_problems() -> None:
    ready = (PodCondition(type="Ready", status="True"),)
    well = ContainerStatus(name="web", state=RUNNING, ready=True, restart_count=3, last_state=ended(1))
    assert problem_of(placed(well, phase="Running", conditions=ready), (), NOON) is None
    assert (
        problem_of(placed(ContainerStatus(name="web", state=ended(0, "Completed")), phase="Succeeded"), (), NOON)
        is None
    )
    young = msgspec.structs.replace(placed(waiting("ContainerCreating")), metadata=pod("web").metadata)
    assert problem_of(young, (), NOON) is None
    assert problem_of(placed(waiting("ContainerCreating", "Pulling image: 40 of 90 MB")), (), NOON) is None


def test_readiness_gate_problem_has_no_doubled_punctuation() -> None:
    message = 'gate "a" does not exist., gate "b" does not exist.'
    gated = PodCondition(type="Ready", status="False", reason="ReadinessGatesNotReady", message=message)
    problem = problem_of(placed(phase="Running", conditions=(gated,)), (), NOON)
    assert problem is not None and problem.cause == 'gate "a" does not exist, gate "b" does not exist'
    assert ": It failed. Next: " in msgspec.structs.replace(problem, cause="It failed.").text()


def test_why_explains_the_state_of_a_bound_pod_instead_of_its_fit() -> None:
    ill = placed(waiting("ImagePullBackOff", "manifest unknown"))
    explanation = cluster.explain_pod(ill, problem_of(ill, (), NOON), "2 of 2 nodes would fit now", NOON)
    assert explanation.startswith("Pod web is not running on node w1, for 5 m: container web: failed to pull the image")
    assert "\nnext:  fix the image name" in explanation and "would fit" not in explanation
    pulling = placed(waiting("ContainerCreating", "Pulling image: 40 of 90 MB"))
    assert cluster.explain_pod(pulling, None, "", NOON) == "Pod web is starting on node w1: Pulling image: 40 of 90 MB"


def test_problems_are_grouped_by_workload_and_transient_ones_are_hidden() -> None:
    store = FakeStore()
    above = OwnerReference(kind="Deployment", name="web", uid="d", controller=True)
    store.put(ReplicaSet(metadata=ObjectMeta(name="web-1", namespace="default", uid="r", owner_references=(above,))))
    own = (OwnerReference(kind="ReplicaSet", name="web-1", uid="r", controller=True),)
    for number in range(3):
        made = placed(waiting("ImagePullBackOff", "manifest unknown"), name=f"web-{number}")
        store.put(msgspec.structs.replace(made, metadata=msgspec.structs.replace(made.metadata, owner_references=own)))
    (problem,) = cluster_problems(store.view(), NOON)
    assert (problem.hurts, problem.pods, problem.lasting) == ("deployment default/web", 3, True)
    assert problem.text(NOON).startswith("deployment default/web (3 pods): container web: failed to pull the image")
    assert cluster_problems(store.view(), BEFORE + dt.timedelta(seconds=5)) == []
    assert len(problem_lines([problem] * (PROBLEMS_SHOWN + 5), NOON)) == PROBLEMS_SHOWN + 1


@pytest.mark.parametrize(
    ("code", "reason", "minutes", "is_reported"),
    [
        (255, "Unknown", 1, False),
        (143, "Error", 60, False),
        (255, "Error", 60, True),
        (143, "Error", 1, True),
        (137, "OOMKilled", 60, True),
    ],
)
def test_a_restart_with_the_host_is_no_crash(code, reason, minutes, is_reported):
    started = NOON - dt.timedelta(minutes=minutes)
    last = ContainerStateTerminated(exit_code=code, reason=reason, started_at=started, finished_at=NOON)
    status = ContainerStatus(
        name="web", state=JUST_RUNNING, last_state=ContainerState(terminated=last), restart_count=2
    )
    assert (problem_of(placed(status, phase=RUNS), [], NOON) is not None) == is_reported


@pytest.mark.parametrize(
    ("sockets", "remedy"),
    [
        ("127.0.0.1:80", "make the server listen on 0.0.0.0"),
        ("3000", "deploy with --port 3000"),
        ("no port", "orchestr8"),
    ],
)
def test_a_closed_port_gets_the_same_advice_as_in_a_release(sockets, remedy):
    message = f"Startup probe failed: refused; port 80 is closed to other pods, and the container listens on {sockets}"
    ill = placed(ContainerStatus(name="web", state=RUNNING), phase=RUNS)
    assert problem_of(ill, [noted("Unhealthy", message, "web")], NOON).remedy.startswith(remedy)


@pytest.mark.parametrize(
    "message",
    [
        "Readiness probe failed: dial tcp 10.1.2.3:80: Error connecting to ('10.1.2.3', 80): Connection refused",
        'Readiness probe failed: Get "http://[fd00::1]:80/a:1/health": Connection refused',
        f"Startup probe failed: dial tcp 10.1.2.3:80: Connection refused; {ClosedPort(80, (3000,))}",
    ],
)
def test_summary_names_the_port_that_refuses_connections(message):
    ill = placed(ContainerStatus(name="web", state=RUNNING), phase=RUNS)
    summary = problem_of(ill, [noted("Unhealthy", message, "web")], NOON).summary
    assert summary == "connection refused on port 80 of container web"
