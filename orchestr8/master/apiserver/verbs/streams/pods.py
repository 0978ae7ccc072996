"""Resolve the container, node and protocol of a stream, with the same checks as Kubernetes. Pure."""

from __future__ import annotations

from collections.abc import Sequence

from orchestr8.api.pods.pod import Pod
from orchestr8.api.well_known import DEFAULT_CONTAINER
from orchestr8.errors import BadRequest
from orchestr8.master.apiserver.messages import HttpError, Request


def select_container(pod: Pod, requested: str) -> str:
    """Return the requested container, or the default container if ``requested`` is empty. Raises BadRequest."""
    spec = pod.spec
    names = [container.name for container in spec.all_containers]
    if requested:
        if requested not in names:
            raise BadRequest(f"container {requested[:80]} is not valid for pod {pod.metadata.name}")
        return requested
    default = pod.metadata.annotations.get(DEFAULT_CONTAINER, "")
    if default in names:
        return default
    if len(spec.containers) == 1:
        return spec.containers[0].name
    raise BadRequest(
        f"a container name must be specified for pod {pod.metadata.name}, choose one of: [{' '.join(names)}]"
    )


def node_of(pod: Pod) -> str:
    """Return the pod's node. Raises BadRequest if it is not scheduled."""
    if not pod.spec.node_name:
        raise BadRequest(f"pod {pod.metadata.name} does not have a host assigned")
    return pod.spec.node_name


def check_not_completed(pod: Pod, verb: str) -> None:
    if pod.has_finished:
        raise BadRequest(f"cannot {verb} a container in a completed pod; current phase is {pod.status.phase}")


def check_started(pod: Pod, container: str, *, previous: bool = False) -> None:
    """Raise BadRequest if the pod's status shows that the container has not started yet."""
    pod_status = pod.status
    statuses = (
        *pod_status.init_container_statuses,
        *pod_status.container_statuses,
        *pod_status.ephemeral_container_statuses,
    )
    status = next((each for each in statuses if each.name == container), None)
    if previous or (status is not None and (status.container_id or status.restart_count)):
        return
    if pod.has_finished:
        cause = pod_status.message or pod_status.reason or f"the pod's phase is {pod_status.phase}"
        for each in pod_status.init_container_statuses:
            if not pod_status.reason and each.state and each.state.terminated and each.state.terminated.exit_code:
                cause = f"its init container {each.name} failed: for that log, add -c {each.name}"
        raise BadRequest(f'container "{container}" in pod "{pod.metadata.name}" is not available: {cause}')
    waiting = status.state.waiting if status is not None and status.state is not None else None
    reason = waiting.reason if waiting is not None and waiting.reason else "ContainerCreating"
    raise BadRequest(f'container "{container}" in pod "{pod.metadata.name}" is waiting to start: {reason}')


def choose_subprotocol(request: Request, supported: Sequence[str], action: str) -> str:
    """Return the first supported protocol that the client offers, or "" if it offers none. Raises HttpError 400.

    Do all other checks first. If a WebSocket is rejected, kubectl retries with another protocol and only shows the
    error from that attempt.
    """
    if not (request.upgrade or request.spdy):
        raise HttpError(400, "BadRequest", f"{action} requires a WebSocket with one of {', '.join(supported)}")
    offered = request.subprotocols
    chosen = next((each for each in supported if each in offered), "")
    if offered and not chosen:
        raise HttpError(
            400, "BadRequest", f"none of {', '.join(offered)[:200]} is supported: use one of {', '.join(supported)}"
        )
    return chosen


def is_port(text: str) -> bool:
    return text.isascii() and text.isdecimal() and len(text) <= 5 and 0 < int(text) < 65536
