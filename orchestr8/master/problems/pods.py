"""Find out why a pod does not run, or is not ready, from its status and events. Pure.

The reasons are those that Kubernetes puts into container states and events.
"""

from __future__ import annotations

import datetime as dt
import re
from collections.abc import Iterator, Sequence

from orchestr8.api.events import Event
from orchestr8.api.pods.pod import ContainerStateTerminated, ContainerStatus, Pod
from orchestr8.api.status import find_condition
from orchestr8.errors import says_disk_is_full
from orchestr8.problems import Problem

NODE_NOT_READY = "NodeNotReady"
_CRASHES = "CrashLoopBackOff"
_SETTLED_SECONDS = 60  # a container that runs so long has not ended at once again
_NOT_SET_UP = re.compile(r'MountVolume.SetUp failed(?: for (volume "[^"]*") )?:')
_SLOW_SECONDS = 60  # what takes longer to start without a word is told
_LONG_AGO = dt.datetime.min.replace(tzinfo=dt.UTC)
_UNREACHABLE = ("connection refused", "no such host", "timeout", "unreachable", "no route to host", "sent nothing for")

# reason of a waiting container -> (what is wrong, whether it stays so)
_WAITING = {
    "ErrImagePull": ("its image cannot be fetched", False),
    "ImagePullBackOff": ("its image cannot be fetched", True),
    "ErrImageNeverPull": ("its image is not on the node, and imagePullPolicy is Never", True),
    "InvalidImageName": ("its image has a name that cannot be", True),
    "ImageInspectError": ("its image cannot be read", False),
    "CreateContainerConfigError": ("something that it names is missing", False),
    "CreateContainerError": ("it cannot be made", False),
    "RunContainerError": ("it cannot be started", False),
}


def problem_of(pod: Pod, events: Sequence[Event], now: dt.datetime) -> Problem | None:
    """Return the pod's problem.

    None while it runs and is ready, has done its work, is ending, or is still being started as usual. ``events``: those
    about this pod.
    """
    status = pod.status
    if status.phase == "Succeeded" or pod.metadata.deletion_timestamp is not None:
        return None
    if status.phase == "Failed":
        return _of_failed(pod)
    if not pod.spec.node_name:
        return _of_unplaced(pod)
    ready = find_condition(pod, "Ready")
    if ready is not None and ready.reason == NODE_NOT_READY:
        remedy = f"orchestr8 describe node {pod.spec.node_name}"
        return _made(pod, NODE_NOT_READY, f"its node {pod.spec.node_name} is silent", remedy)
    problem = next(filter(None, (_of_container(pod, each, now) for each in _containers(pod))), None)
    if problem is not None:
        return problem
    if status.phase != "Running":
        return _of_preparation(pod, events, now)
    return _of_unready(pod, events) if ready is not None and ready.status != "True" else None


def _of_unplaced(pod: Pod) -> Problem | None:
    placed = find_condition(pod, "PodScheduled")
    if placed is None or placed.reason != "Unschedulable":
        return None
    cause = f"no node takes it: {(placed.message or '').rstrip('.')}"
    return _made(pod, "Unschedulable", cause, f"orchestr8 why {_named(pod)}", since=placed.last_transition_time)


def _of_failed(pod: Pod) -> Problem:
    status = pod.status
    if status.reason or status.message:
        cause = f"it has failed: {status.message or status.reason}"
        return _made(pod, status.reason or "Failed", cause, f"orchestr8 describe pod {_named(pod)}", lasting=True)
    for container in _containers(pod):
        ended = container.state.terminated if container.state is not None else None
        if ended is not None and ended.exit_code != 0:
            return _of_end(pod, container.name, ended, "Failed", lasting=True)
    return _made(pod, "Failed", "it has failed", f"orchestr8 describe pod {_named(pod)}", lasting=True)


def _of_container(pod: Pod, container: ContainerStatus, now: dt.datetime) -> Problem | None:
    state = container.state
    last = container.last_state.terminated if container.last_state is not None else None
    if state is None:
        return None
    if state.waiting is not None:
        reason, message = state.waiting.reason or "", state.waiting.message or ""
        if reason == _CRASHES and last is not None:
            return _of_end(pod, container.name, last, reason, lasting=last.reason == "StartError")
        if reason not in _WAITING:
            return None
        wrong, lasting = _WAITING[reason]
        cause = f"container {container.name}: {wrong}" + (f": {message}" if message else "")
        return _made(pod, reason, cause, _remedy_of(pod, reason, message), lasting=lasting)
    if state.running is not None and last is not None and last.exit_code != 0 and container.restart_count > 1:
        started = state.running.started_at
        if started is not None and (now - started).total_seconds() < _SETTLED_SECONDS:
            return _of_end(pod, container.name, last, _CRASHES)
    if state.terminated is not None and state.terminated.exit_code != 0:
        return _of_end(pod, container.name, state.terminated, state.terminated.reason or "Error")
    return None


def _of_end(
    pod: Pod, container: str, ended: ContainerStateTerminated, reason: str, *, lasting: bool = False
) -> Problem:
    logs = f"orchestr8 logs {_named(pod, container)}" + (" --previous" if reason == _CRASHES else "")
    if ended.reason == "StartError":
        message = ended.message or "the runtime does not say why"
        remedy = "correct its command or image and apply it again"
        return _made(pod, reason, f"container {container} cannot be started: {message}", remedy, lasting=lasting)
    if ended.reason == "OOMKilled":
        cause, remedy = "needs more memory than its limit", f"raise resources.limits.memory, or see {logs}"
        return _made(pod, reason, f"container {container} {cause}", remedy, lasting=lasting)
    again = " again and again" if reason == _CRASHES else ""
    output = f": {ended.message.strip()}" if ended.message else ""
    cause = f"container {container} ends{again} with exit code {ended.exit_code}{output}"
    return _made(pod, reason, cause, logs, lasting=lasting)


def _of_preparation(pod: Pod, events: Sequence[Event], now: dt.datetime) -> Problem | None:
    """Return the problem of a pod whose volumes, network or images are not ready."""
    message = pod.status.message or ""
    if message:
        reason = next((each.reason for each in _newest_first(events) if each.message == message), None)
        cause = _NOT_SET_UP.sub(lambda match: f"{match[1] or 'a volume'} cannot be made ready:", message)
        return _made(pod, reason or "ContainerCreating", cause, _remedy_of(pod, reason or "", message))
    begun = pod.status.start_time or pod.metadata.creation_timestamp
    if begun is None or (now - begun).total_seconds() < _SLOW_SECONDS or _is_fetching(pod):
        return None
    warning = next((each.message for each in _newest_first(events) if each.type == "Warning"), None)
    cause = f"it is still being prepared on node {pod.spec.node_name}" + (f": {warning}" if warning else "")
    return _made(pod, "ContainerCreating", cause, f"orchestr8 describe pod {_named(pod)}")


def _of_unready(pod: Pod, events: Sequence[Event]) -> Problem | None:
    for container in _containers(pod):
        if container.ready or container.state is None or container.state.running is None:
            continue
        about = f"{{{container.name}}}"
        for event in _newest_first(events):
            if event.reason == "Unhealthy" and (event.involved_object.field_path or "").endswith(about):
                cause = f"container {container.name} is not ready: {event.message}"
                return _made(pod, "Unhealthy", cause, f"orchestr8 logs {_named(pod, container.name)}")
    ready = find_condition(pod, "Ready")
    if ready is not None and ready.reason == "ReadinessGatesNotReady":
        return _made(pod, ready.reason, ready.message or "", f"orchestr8 describe pod {_named(pod)}")
    return None


def _remedy_of(pod: Pod, reason: str, message: str) -> str:
    lower = message.lower()
    if says_disk_is_full(message):
        return f"free space on node {pod.spec.node_name}, it goes on by itself then"
    if reason in ("ErrImagePull", "ImagePullBackOff"):
        if any(word in lower for word in ("unauthorized", "denied", "authentication")):
            return "correct the image's name, or give the pod a pull secret (spec.imagePullSecrets)"
        if any(words in lower for words in _UNREACHABLE):
            return f"let node {pod.spec.node_name} reach the registry, or: orchestr8 image load FILE"
        return "correct the image's name and apply it again, or: orchestr8 image load FILE"
    if reason == "ErrImageNeverPull":
        return "orchestr8 image load FILE"
    if reason == "InvalidImageName":
        return "correct the image's name and apply it again"
    return f"orchestr8 describe pod {_named(pod)}"


# -- small parts -------------------------------------------------------------------------------------------------


def _made(
    pod: Pod, reason: str, cause: str, remedy: str, *, lasting: bool = False, since: dt.datetime | None = None
) -> Problem:
    ready = find_condition(pod, "Ready")
    since = since or (ready.last_transition_time if ready is not None else pod.metadata.creation_timestamp)
    hurts = f"pod {pod.metadata.namespace}/{pod.metadata.name}"
    return Problem(reason=reason, cause=cause, hurts=hurts, remedy=remedy, since=since, pods=1, lasting=lasting)


def _named(pod: Pod, container: str = "") -> str:
    """Return the pod as the command line takes it."""
    several = len(pod.spec.containers) + len(pod.spec.init_containers) > 1
    option = f" -c {container}" if container and several else ""
    namespace = pod.metadata.namespace or "default"
    return f"{pod.metadata.name}{option}" + (f" -n {namespace}" if namespace != "default" else "")


def _containers(pod: Pod) -> Iterator[ContainerStatus]:
    yield from pod.status.init_container_statuses
    yield from pod.status.container_statuses


def _is_fetching(pod: Pod) -> bool:
    """Return whether an image is being pulled: the waiting message says how far it is."""
    waiting = [each.state.waiting for each in _containers(pod) if each.state is not None]
    return any(each is not None and each.message for each in waiting)


def _newest_first(events: Sequence[Event]) -> list[Event]:
    return sorted(events, key=lambda event: (event.last_timestamp or _LONG_AGO, event.count or 0), reverse=True)
