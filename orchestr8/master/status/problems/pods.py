"""Determine why a pod is not running or not ready, from its status and events. Pure.

The reasons are the ones that Kubernetes uses in container states and events.
"""

from __future__ import annotations

import datetime as dt
import re
import signal
from collections.abc import Iterable, Iterator, Sequence
from shlex import quote
from typing import NamedTuple

import msgspec

from orchestr8 import limits
from orchestr8.api.core.events import Event
from orchestr8.api.machinery.conditions import find_condition
from orchestr8.api.pods.closed_port import ClosedPort, find_refused_port
from orchestr8.api.pods.pod import ContainerStateTerminated, ContainerStatus, Pod
from orchestr8.api.pods.volume_claims import is_mount_pod
from orchestr8.api.storage.host_directory import HOST_PATH_MISSING
from orchestr8.master.status.problems.pod_remedies import (
    driver_remedy,
    manifest_remedy,
    memory_remedy,
    pod_arguments,
    startup_remedy,
)
from orchestr8.problems import FAILURE, CrashLog, Problem

NODE_NOT_READY = "NodeNotReady"
_CRASH_LOOP = "CrashLoopBackOff"
_SETTLED_SECONDS = 60  # a container that has run this long is no longer considered to be crashing
_MOUNT_FAILED = re.compile(r'MountVolume.SetUp failed(?: for (volume "[^"]*") )?:')
_MISSING_PATH = re.compile(r"hostPath type check failed: (/.{0,300}?)(?: does not exist|: No such file)")
_SLOW_SECONDS = 60  # a pod that takes longer to start, without reporting progress, is a problem
_UNOBSERVED, _OUT_OF_MEMORY = "Unknown", "OOMKilled"
_STOP_CODES = (128 + signal.SIGTERM, 128 + signal.SIGKILL)
_LONG_AGO = dt.datetime.min.replace(tzinfo=dt.UTC)


# waiting reason -> (description, whether the problem is permanent)
_WAITING = {
    "ErrImagePull": ("failed to pull the image", False),
    "ImagePullBackOff": ("failed to pull the image", True),
    "ErrImageNeverPull": ("the image is not on the node, and imagePullPolicy is Never", True),
    "InvalidImageName": ("the image name is invalid", True),
    "ImageInspectError": ("failed to inspect the image", False),
    "CreateContainerConfigError": ("the configuration is invalid or refers to a missing object", False),
    "VolumeNotReady": ("cannot start yet", False),
    "CreateContainerError": ("failed to create the container", False),
    "RunContainerError": ("failed to start the container", False),
}


class MemoryKill(NamedTuple):
    pod: Pod
    container: str
    description: str


def problem_of(pod: Pod, events: Sequence[Event], now: dt.datetime, workload: str = "") -> Problem | None:
    """Return the pod's problem, given the ``events`` about this pod and the ``workload`` that owns it, if any.

    Return None if the pod is ready, has succeeded, or is starting or terminating normally.
    """
    status, workload = pod.status, workload or f"pod {pod.metadata.namespace}/{pod.metadata.name}"
    if pod.metadata.deletion_timestamp is not None:
        return _termination_problem(pod, events)
    if status.phase == "Succeeded" or is_mount_pod(pod):  # the backup or restore reports its own failure
        return None
    if status.phase == "Failed":
        return _failed_pod_problem(pod, workload)
    if not pod.spec.node_name:
        return _scheduling_problem(pod)
    ready = find_condition(pod, "Ready")
    if ready is not None and ready.reason == NODE_NOT_READY:
        remedy = f"orchestr8 describe node {quote(pod.spec.node_name)}"
        cause = f"its node {pod.spec.node_name} is not responding"
        return msgspec.structs.replace(_new_problem(pod, NODE_NOT_READY, cause, remedy), severity=FAILURE)
    problem = next(filter(None, (_container_problem(pod, workload, each, now) for each in _containers(pod))), None)
    if problem is not None:
        return problem
    if status.phase != "Running":
        return _setup_problem(pod, workload, events, now)
    return _readiness_problem(pod, events) if ready is not None and ready.status != "True" else None


def is_crash(ended: ContainerStateTerminated) -> bool:
    """Return False for a container that went down with its host, in a power cut or by the signals of a shutdown."""
    ran = ended.finished_at - ended.started_at if ended.finished_at and ended.started_at else dt.timedelta()
    was_stopped = ended.exit_code in _STOP_CODES and ran.total_seconds() >= limits.RESTART_BACKOFF_RESET_SECONDS
    return ended.reason == _OUT_OF_MEMORY or not (ended.exit_code == 0 or ended.reason == _UNOBSERVED or was_stopped)


def last_memory_kill(pods: Iterable[Pod]) -> MemoryKill | None:
    """Return the latest out-of-memory kill of a container that runs again."""
    kills = [
        (last.finished_at, pod, each.name)
        for pod in pods
        for each in _containers(pod)
        if each.state and each.state.running and each.last_state and (last := each.last_state.terminated)
        if last.reason == _OUT_OF_MEMORY and last.finished_at
    ]
    if not kills:
        return None
    at, pod, name = max(kills, key=lambda each: each[0])
    when = f"{at.astimezone(dt.UTC):%F %T} UTC"
    description = f"container {name} of pod {pod.metadata.name} ran out of memory at {when}, and was restarted"
    return MemoryKill(pod, name, description)


def _termination_problem(pod: Pod, events: Sequence[Event]) -> Problem | None:
    for event in _newest_first(events):
        if event.reason in ("FailedUnmount", "FailedUnprepare"):
            cause = f"the pod cannot finish terminating: {event.message}"
            return _new_problem(pod, event.reason, cause, driver_remedy(pod.spec.node_name or ""))
    return None


def _scheduling_problem(pod: Pod) -> Problem | None:
    scheduled = find_condition(pod, "PodScheduled")
    if scheduled is None or scheduled.reason != "Unschedulable":
        return None
    cause = f"cannot be scheduled: {(scheduled.message or '').rstrip('.')}"
    return _new_problem(
        pod, "Unschedulable", cause, f"orchestr8 why {pod_arguments(pod)}", since=scheduled.last_transition_time
    )


def _failed_pod_problem(pod: Pod, workload: str) -> Problem:
    status = pod.status
    if status.reason or status.message:
        cause = f"the pod failed: {status.message or status.reason}"
        return _new_problem(
            pod, status.reason or "Failed", cause, f"orchestr8 describe pod {pod_arguments(pod)}", lasting=True
        )
    for container in _containers(pod):
        terminated = container.state.terminated if container.state is not None else None
        if terminated is not None and terminated.exit_code != 0:
            return _exit_problem(pod, workload, container, terminated, "Failed", lasting=True)
    return _new_problem(pod, "Failed", "the pod failed", f"orchestr8 describe pod {pod_arguments(pod)}", lasting=True)


def _container_problem(pod: Pod, workload: str, container: ContainerStatus, now: dt.datetime) -> Problem | None:
    state = container.state
    last = container.last_state.terminated if container.last_state is not None else None
    if state is None:
        return None
    if state.waiting is not None:
        reason, message = state.waiting.reason or "", state.waiting.message or ""
        if reason == _CRASH_LOOP and last is not None:
            return _exit_problem(pod, workload, container, last, reason, lasting=last.reason == "StartError")
        if reason not in _WAITING:
            return None
        description, lasting = _WAITING[reason]
        cause = f"container {container.name}: {description}" + (f": {message}" if message else "")
        return _new_problem(
            pod, reason, cause, startup_remedy(pod, workload, container.name, reason, message), lasting=lasting
        )
    if state.running is not None and last is not None and is_crash(last) and container.restart_count > 1:
        started = state.running.started_at
        if started is not None and (now - started).total_seconds() < _SETTLED_SECONDS:
            return _exit_problem(pod, workload, container, last, _CRASH_LOOP)
    if state.terminated is not None and state.terminated.exit_code != 0:
        return _exit_problem(pod, workload, container, state.terminated, state.terminated.reason or "Error")
    return None


def _exit_problem(
    pod: Pod,
    workload: str,
    status: ContainerStatus,
    terminated: ContainerStateTerminated,
    reason: str,
    *,
    lasting: bool = False,
) -> Problem:
    container = status.name
    # Until the next run starts, the crashed run is still the current one. The first run has no previous one at all.
    is_running = status.state is not None and status.state.running is not None
    log = CrashLog(pod.metadata.name, container, previous=is_running)
    option = " --previous" if reason == _CRASH_LOOP and status.restart_count else ""
    logs = f"orchestr8 logs {pod_arguments(pod, container)}{option}"
    if terminated.reason == "StartError":
        message = terminated.message or "the runtime gave no reason"
        remedy = manifest_remedy(workload, "fix the command or image")
        return _new_problem(pod, reason, f"container {container} failed to start: {message}", remedy, lasting=lasting)
    if terminated.reason == _OUT_OF_MEMORY:
        cause, remedy = "ran out of memory (OOMKilled)", memory_remedy(pod, workload, container)
        return _new_problem(pod, reason, f"container {container} {cause}", remedy, lasting=lasting, log=log)
    if reason == _CRASH_LOOP and terminated.reason != _UNOBSERVED:
        restarts = f"{status.restart_count} restart{'' if status.restart_count == 1 else 's'}"
        summary = f"keeps crashing (exit code {terminated.exit_code}, {restarts})"
    else:
        summary = f"exited with code {terminated.exit_code}"
    output = f": {terminated.message.strip()}" if terminated.message else ""
    cause = f"container {container} {summary}{output}"
    return _new_problem(pod, reason, cause, logs, lasting=lasting, log=log)


def _setup_problem(pod: Pod, workload: str, events: Sequence[Event], now: dt.datetime) -> Problem | None:
    """Return the problem of a pod that is waiting for its volumes, network or images."""
    message = pod.status.message or ""
    if missing := _MISSING_PATH.search(message):
        cause = f"it mounts {missing[1]}, which is missing on node {pod.spec.node_name}; no backup has those files"
        remedy = f"put them there again on node {pod.spec.node_name}; the pod then starts automatically"
        return _new_problem(pod, HOST_PATH_MISSING, cause, remedy)
    if message:
        reason = next((each.reason for each in _newest_first(events) if each.message == message), None)
        cause = _MOUNT_FAILED.sub(lambda match: f"{match[1] or 'a volume'} cannot be mounted:", message)
        return _new_problem(
            pod, reason or "ContainerCreating", cause, startup_remedy(pod, workload, "", reason or "", message)
        )
    start_time = pod.status.start_time or pod.metadata.creation_timestamp
    if start_time is None or (now - start_time).total_seconds() < _SLOW_SECONDS or _is_pulling(pod):
        return None
    warning = next((each.message for each in _newest_first(events) if each.type == "Warning"), None)
    cause = f"the pod is still being set up on node {pod.spec.node_name}" + (f": {warning}" if warning else "")
    return _new_problem(pod, "ContainerCreating", cause, f"orchestr8 describe pod {pod_arguments(pod)}")


def _readiness_problem(pod: Pod, events: Sequence[Event]) -> Problem | None:
    for container in _containers(pod):
        if container.ready or container.state is None or container.state.running is None:
            continue
        about = f"{{{container.name}}}"
        for event in _newest_first(events):
            if event.reason == "Unhealthy" and (event.involved_object.field_path or "").endswith(about):
                cause = f"container {container.name} is not ready: {event.message}"
                if port := find_refused_port(cause):
                    cause = f"connection refused on port {port} of container {container.name}; {event.message}"
                closed, logs = ClosedPort.parse(cause), f"orchestr8 logs {pod_arguments(pod, container.name)}"
                advice = closed.advice(()) if closed else ""
                remedy = f"{advice}. If it is still starting, see: {logs}" if advice else logs
                return _new_problem(pod, "Unhealthy", cause, remedy)
    ready = find_condition(pod, "Ready")
    if ready is not None and ready.reason == "ReadinessGatesNotReady":
        cause = (ready.message or "").replace("., ", ", ").removesuffix(".")  # one clause per gate
        return _new_problem(pod, ready.reason, cause, f"orchestr8 describe pod {pod_arguments(pod)}")
    return None


# -- helpers -----------------------------------------------------------------------------------------------------


def _new_problem(
    pod: Pod,
    reason: str,
    cause: str,
    remedy: str,
    *,
    lasting: bool = False,
    since: dt.datetime | None = None,
    log: CrashLog | None = None,
) -> Problem:
    ready = find_condition(pod, "Ready")
    since = since or (ready.last_transition_time if ready is not None else pod.metadata.creation_timestamp)
    hurts = f"pod {pod.metadata.namespace}/{pod.metadata.name}"
    return Problem(
        reason=reason, cause=cause, hurts=hurts, remedy=remedy, since=since, pods=1, lasting=lasting, log=log
    )


def _containers(pod: Pod) -> Iterator[ContainerStatus]:
    yield from pod.status.init_container_statuses
    yield from pod.status.container_statuses


def _is_pulling(pod: Pod) -> bool:
    """Return whether an image is being pulled, in which case the waiting message reports the progress."""
    waiting = [each.state.waiting for each in _containers(pod) if each.state is not None]
    return any(each is not None and each.message for each in waiting)


def _newest_first(events: Sequence[Event]) -> list[Event]:
    return sorted(events, key=lambda event: (event.last_timestamp or _LONG_AGO, event.count or 0), reverse=True)
