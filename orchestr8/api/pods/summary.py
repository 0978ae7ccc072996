"""Summarize a pod's state in one word, as ``kubectl get pods`` does: Running, CrashLoopBackOff, Init:0/1, Terminating.

The phase alone says little, so the summary is mostly derived from the container states.
"""

from __future__ import annotations

import datetime as dt
from typing import NamedTuple

from orchestr8.api.machinery.conditions import find_condition, has_condition
from orchestr8.api.pods.pod import ContainerStateTerminated, ContainerStateWaiting, ContainerStatus, Pod


class PodSummary(NamedTuple):
    """What ``kubectl get pods`` shows: the one-word status, and the number of ready and total containers."""

    reason: str
    ready: int
    total: int


def pod_summary(pod: Pod) -> PodSummary:
    total = len(pod.spec.containers) + len(_sidecars(pod))
    reason = pod.status.reason or pod.status.phase or "Pending"
    scheduled = find_condition(pod, "PodScheduled")
    if scheduled is not None and scheduled.reason == "SchedulingGated":
        reason = "SchedulingGated"
    initializing = _init_reason(pod)
    ready = sum(_is_ready_sidecar(pod, status) for status in pod.status.init_container_statuses)
    if initializing is None or has_condition(pod, "Initialized"):
        reason = _main_reason(pod, reason)
        ready += sum(
            bool(status.ready and status.state and status.state.running) for status in pod.status.container_statuses
        )
    else:
        reason = initializing
    readiness = find_condition(pod, "Ready")
    if readiness is not None and readiness.reason == "NodeNotReady" and not pod.has_finished:
        reason, ready = "Unknown", 0  # Kubernetes would repeat the node's last report
    if pod.metadata.deletion_timestamp is not None:
        if pod.status.reason == "NodeLost":
            reason = "Unknown"
        elif not pod.has_finished:
            reason = "Terminating"
    return PodSummary(reason, ready, total)


def pod_restarts(pod: Pod) -> tuple[int, dt.datetime | None]:
    """Return the total number of container restarts and the time of the last restart.

    While the pod is initializing, only init containers count.
    """
    statuses = pod.status.container_statuses
    if _init_reason(pod) is not None:
        statuses = pod.status.init_container_statuses
    finish_times = [
        status.last_state.terminated.finished_at
        for status in statuses
        if status.last_state.terminated is not None and status.last_state.terminated.finished_at is not None
    ]
    return sum(status.restart_count for status in statuses), max(finish_times, default=None)


def _init_reason(pod: Pod) -> str | None:
    """Return the state of the first unfinished init container, or None if all have finished."""
    sidecar_names = _sidecars(pod)
    for position, status in enumerate(pod.status.init_container_statuses):
        state = status.state
        if state is not None and state.terminated is not None:
            if state.terminated.exit_code == 0:
                continue
            return f"Init:{_termination_reason(state.terminated)}"
        if status.name in sidecar_names and status.started:
            continue
        waiting = state.waiting if state is not None else None
        if waiting is not None and waiting.reason and waiting.reason != "PodInitializing":
            return f"Init:{waiting.reason}"
        return f"Init:{position}/{len(pod.spec.init_containers)}"
    return None


def _main_reason(pod: Pod, reason: str) -> str:
    """Return the reason of the first waiting or terminated container. A running container overrides Completed."""
    running = False
    for status in reversed(pod.status.container_statuses):
        state = status.state
        if state is not None and state.waiting is not None and state.waiting.reason:
            reason = _pull_progress(state.waiting) or state.waiting.reason
        elif state is not None and state.terminated is not None:
            reason = _termination_reason(state.terminated)
        elif status.ready and state is not None and state.running is not None:
            running = True
    if reason == "Completed" and running:
        return "Running" if pod.is_ready else "NotReady"
    return reason


def _pull_progress(waiting: ContainerStateWaiting) -> str:
    """Return the progress of an image pull as one word, such as ``Pulling(3/7,12.0/80.0MB)``, or ""."""
    if waiting.reason != "ContainerCreating" or not (waiting.message or "").startswith("Pulling "):
        return ""
    progress = (waiting.message or "").rpartition(": ")[2]
    return f"Pulling({progress.replace(' layers', '').replace(', ', ',').replace(' ', '')})"


def _termination_reason(terminated: ContainerStateTerminated) -> str:
    if terminated.reason:
        return terminated.reason
    return f"Signal:{terminated.signal}" if terminated.signal else f"ExitCode:{terminated.exit_code}"


def _sidecars(pod: Pod) -> set[str]:
    return {container.name for container in pod.spec.sidecars}


def _is_ready_sidecar(pod: Pod, status: ContainerStatus) -> bool:
    return status.name in _sidecars(pod) and bool(status.started) and status.ready
