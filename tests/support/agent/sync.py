"""Builders of observed pods and containers, and a helper that returns the next sync steps."""

from __future__ import annotations

import datetime as dt

import msgspec

from orchestr8.api.pods.pod import Pod
from orchestr8.util.workqueue import Generation
from orchestr8.worker.agent.pods.decision import DesiredPod, PodStep
from orchestr8.worker.agent.pods.observed import ObservedPod
from orchestr8.worker.agent.pods.sync import decide
from orchestr8.worker.runtime.base import ContainerPhase, RuntimeContainer, Sandbox

WALL = dt.datetime(2026, 1, 1, tzinfo=dt.UTC)


def state(
    name: str = "main", attempt: int = 0, phase: str = "running", code: int | None = None, ran_seconds: float = 1
) -> RuntimeContainer:
    ended = phase == "exited"
    return RuntimeContainer(
        id=f"{name}-{attempt}",
        name=name,
        attempt=attempt,
        phase=ContainerPhase(phase),
        image="i",
        started_at=WALL if phase != "created" else None,
        finished_at=WALL + dt.timedelta(seconds=ran_seconds) if ended else None,
        exit_code=code if ended else None,
    )


def observed(
    *states: RuntimeContainer, netns: str = "net", attached: str = "net", exited_at: float = 100.0
) -> ObservedPod:
    sandbox = Sandbox(id="s", pod_uid="u", labels={}, netns=netns, created_at=WALL, containers=states)
    observed_pod = ObservedPod(ips=("10.0.0.1",), attached_netns=attached, files=Generation(1, 1)).with_sandbox(
        sandbox, exited_at
    )
    messages = {each.id: "" for each in states if each.phase is ContainerPhase.EXITED}
    observed_pod = msgspec.structs.replace(observed_pod, messages=messages)
    return msgspec.structs.replace(observed_pod, images=frozenset(("a", "b", "main", "init", "second")))


def steps(wanted: Pod, seen: ObservedPod, now: float = 100.0) -> list[PodStep]:
    return list(decide(DesiredPod(pod=wanted), seen, {}, now).steps)
