"""Remembers the containers that another program has removed from the runtime. Pure.

A removed container would look as if it had never run. It therefore stays in the observed state as an exited attempt, so
that its restart policy, restart count and result still apply. As with the kubelet, a container that was last seen
running has failed with exit code 137.
"""

from __future__ import annotations

import datetime as dt

from msgspec.structs import replace

from orchestr8.api.pods.pod import ContainerState, ContainerStateTerminated, ContainerStatus, PodStatus
from orchestr8.worker.agent.pods.observed import EVICTED, ObservedPod
from orchestr8.worker.agent.pods.status import CONTAINER_ID_PREFIX, terminated_state
from orchestr8.worker.agent.pods.sync import ATTEMPTS_KEPT
from orchestr8.worker.runtime.base import ContainerPhase, RuntimeContainer


def carry_over(before: ObservedPod, after: ObservedPod, now: dt.datetime, now_seconds: float) -> ObservedPod:
    """Return ``after`` with the started attempts that have disappeared since ``before``."""
    if after.removed or (after.ending is not None and after.ending.reason == EVICTED):
        return after  # the agent itself removes them
    for name, attempts in before.containers.items():
        present = {state.id for state in after.containers.get(name, ())}
        for state in attempts[-ATTEMPTS_KEPT:]:
            if state.id in present or state.phase is ContainerPhase.CREATED:
                continue
            has_exited = state.phase is ContainerPhase.EXITED
            end = terminated_state(state, before) if has_exited else _unknown_end(state.id, state.started_at, now)
            after = _with_lost(after, state, end, before.exits.get(state.id, now_seconds))
    return after


def recover(observed: ObservedPod, status: PodStatus, now: dt.datetime, now_seconds: float) -> ObservedPod:
    """Add the attempts that the pod's stored status shows, but that disappeared while the agent was stopped."""
    if status.has_finished and not observed.containers:
        return observed  # the stored status is published unchanged
    for stored in (*status.init_container_statuses, *status.container_statuses, *status.ephemeral_container_statuses):
        latest, end = observed.latest(stored.name), _last_end(stored, now)
        if latest is not None and (latest.phase is not ContainerPhase.EXITED or latest.attempt >= stored.restart_count):
            continue  # the runtime is at least as recent as the status
        if end is not None and end.container_id:
            state = RuntimeContainer(
                id=end.container_id.removeprefix(CONTAINER_ID_PREFIX),
                name=stored.name,
                attempt=stored.restart_count,
                phase=ContainerPhase.EXITED,
                image=stored.image,
                image_id=stored.image_id,
                started_at=end.started_at,
            )
            observed = _with_lost(observed, state, end, now_seconds)
    return observed


def _last_end(stored: ContainerStatus, now: dt.datetime) -> ContainerStateTerminated | None:
    """Return how the last started attempt has ended, assuming that it is gone, or None if none has started."""
    state = stored.state or ContainerState()
    if state.running is not None and stored.container_id:
        return _unknown_end(stored.container_id.removeprefix(CONTAINER_ID_PREFIX), state.running.started_at, now)
    return state.terminated or (stored.last_state or ContainerState()).terminated


def _unknown_end(container_id: str, started_at: dt.datetime | None, now: dt.datetime) -> ContainerStateTerminated:
    return ContainerStateTerminated(
        container_id=f"{CONTAINER_ID_PREFIX}{container_id}",
        exit_code=137,
        reason="ContainerStatusUnknown",
        message="The container was removed from Podman before its exit code was read",
        started_at=started_at and started_at.replace(microsecond=0),
        finished_at=now.replace(microsecond=0),
    )


def _with_lost(
    observed: ObservedPod, state: RuntimeContainer, end: ContainerStateTerminated, exited_at: float
) -> ObservedPod:
    state = replace(state, phase=ContainerPhase.EXITED, exit_code=end.exit_code, finished_at=end.finished_at, pid=0)
    observed = replace(observed, lost={**observed.lost, state.id: end}, exits={**observed.exits, state.id: exited_at})
    return observed.with_state(state)
