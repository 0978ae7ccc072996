"""Computes a pod's status from its observed state. Pure.

Phases, container states, reasons and conditions follow Kubernetes ("Pod Lifecycle"), and only this node's agent writes
them. Transition times change only when a condition's status does. As in Kubernetes, times are whole seconds.
"""

from __future__ import annotations

import datetime as dt
from collections.abc import Iterable, Mapping, Sequence

import msgspec

from orchestr8.api.images.inspection import INSPECTED
from orchestr8.api.machinery.conditions import find_condition, transition_time
from orchestr8.api.pods.pod import (
    Container,
    ContainerState,
    ContainerStateRunning,
    ContainerStateTerminated,
    ContainerStateWaiting,
    ContainerStatus,
    HostIP,
    Pod,
    PodCondition,
    PodIP,
    PodStatus,
    ResourceRequirements,
)
from orchestr8.api.pods.resources import qos_class
from orchestr8.api.pods.status import BUILDING, EVICTED_BY_NODE, NODE_CONDITIONS
from orchestr8.worker.agent.pods import allocation
from orchestr8.worker.agent.pods.backoff import ERROR_SHOWN_SECONDS, restart_at
from orchestr8.worker.agent.pods.container_order import (
    has_completed,
    incomplete_init_containers,
    is_initialized,
    terminal_phase,
    will_restart,
)
from orchestr8.worker.agent.pods.observed import EVICTED, EXIT_CODE_START_ERROR, ObservedPod, PodProblem
from orchestr8.worker.runtime import base
from orchestr8.worker.runtime.base import EXIT_CODE_UNKNOWN, ContainerPhase

CONTAINER_ID_PREFIX = "podman://"
_EXIT_CODE_LOST = 255  # Kubernetes reports this for a container whose exit was not observed
_RESIZING = ("PodResizePending", "PodResizeInProgress")
_OWN_CONDITIONS = NODE_CONDITIONS | {"PodScheduled"}
_DISRUPTED = "DisruptionTarget"
_CRASH_LOOP = "CrashLoopBackOff"
_IMAGE_BACKOFF = "ImagePullBackOff"


def pod_status(
    pod: Pod, observed: ObservedPod, *, node_ips: tuple[str, ...], now: dt.datetime, now_seconds: float
) -> PodStatus:
    """Return the pod's status. The start time, transition times and a final phase carry over from ``pod.status``."""
    before, wall = pod.status, now.replace(microsecond=0)
    if before.has_finished and not any(observed.containers.values()):
        return before  # nothing is left on the node that could change the status
    inits = tuple(_container_status(pod, item, observed, now_seconds) for item in pod.spec.init_containers)
    mains = tuple(_container_status(pod, item, observed, now_seconds) for item in pod.spec.containers)
    ephemerals = tuple(_container_status(pod, item, observed, now_seconds) for item in pod.spec.ephemeral_containers)
    phase = terminal_phase(pod, observed) or _phase(pod, observed, mains)
    own = node_ips if pod.spec.host_network else observed.ips
    ips = own if observed.attached_netns or before.pod_ip else ()
    problem, ending = observed.pod_problem, observed.ending
    message = before.message if before.reason else None  # a message without a reason described a past problem
    if problem is not None and phase == "Pending":
        message = problem.message
    sidecars = {container.name for container in pod.spec.sidecars}
    gating = [status for status in inits if status.name in sidecars]
    gating += (status for status in mains if not has_completed(pod, status.name, observed))
    return PodStatus(
        phase=phase,
        conditions=tuple(_conditions(pod, observed, gating, phase, wall)),
        message=ending.message or None if ending is not None else message,
        reason=ending.reason or None if ending is not None else before.reason,
        host_ip=node_ips[0],
        host_ips=tuple(HostIP(ip=ip) for ip in node_ips),
        pod_ip=ips[0] if ips else None,
        pod_ips=tuple(PodIP(ip=ip) for ip in ips),
        start_time=before.start_time or wall,
        init_container_statuses=inits,
        container_statuses=mains,
        ephemeral_container_statuses=ephemerals,
        qos_class=before.qos_class or qos_class(pod),
        observed_generation=pod.metadata.generation,
        allocated_resources=_allocated_requests(pod.spec.resources),
        resources=_applied_to_pod(pod, observed),
    )


def with_foreign_conditions(published: PodStatus, stored: PodStatus) -> PodStatus:
    """Return the status that this node ``published``, with other writers' conditions from the ``stored`` status."""
    own = {
        each.type: each
        for each in published.conditions
        if each.type in _OWN_CONDITIONS or (each.type, each.reason) == (_DISRUPTED, EVICTED_BY_NODE)
    }
    foreign = (each for each in stored.conditions if each.type not in _OWN_CONDITIONS and each.type not in own)
    return msgspec.structs.replace(published, conditions=(*own.values(), *foreign))


def new_backoffs(
    pod: Pod, before: PodStatus, after: PodStatus, problems: Mapping[str, PodProblem]
) -> list[tuple[str, str, str]]:
    """Return (container name, event type, message) for each container that has just entered backoff.

    ``problems`` holds the observed problems of the containers.
    """
    already = {status.name for status in _statuses(before) if _backoff_reason(status)}
    backoffs = []
    for status in _statuses(after):
        reason = _backoff_reason(status)
        if reason == _CRASH_LOOP and status.name not in already:
            message = f"Back-off restarting failed container {status.name} in pod {_full_name(pod)}"
            backoffs.append((status.name, "Warning", message))
        elif reason == _IMAGE_BACKOFF and status.name not in already:
            backoffs.append((status.name, "Normal", f'Back-off pulling image "{problems[status.name].image}"'))
    return backoffs


def _full_name(pod: Pod) -> str:
    return f"{pod.metadata.name}_{pod.metadata.namespace}({pod.metadata.uid})"


def _statuses(status: PodStatus) -> tuple[ContainerStatus, ...]:
    return (*status.init_container_statuses, *status.container_statuses)


def _backoff_reason(status: ContainerStatus) -> str:
    waiting = status.state.waiting if status.state is not None else None
    reason = waiting.reason if waiting is not None else None
    return reason if reason in (_CRASH_LOOP, _IMAGE_BACKOFF) else ""


def is_ready(state: base.RuntimeContainer, observed: ObservedPod) -> bool:
    return state.phase is ContainerPhase.RUNNING and observed.probe_state(state).ready


# -- phase and conditions -----------------------------------------------------------------------------------


def _phase(pod: Pod, observed: ObservedPod, mains: Sequence[ContainerStatus]) -> str:
    """Return the phase of a non-terminal pod, which is Pending until every container has started once."""
    if not is_initialized(pod, observed) or (not observed.attached_netns and not any(observed.containers.values())):
        return "Pending"
    never_started = any(
        status.state is not None
        and status.state.waiting is not None
        and (status.last_state is None or status.last_state.terminated is None)
        for status in mains
    )
    return "Pending" if never_started else "Running"


def _conditions(
    pod: Pod, observed: ObservedPod, gating: Sequence[ContainerStatus], phase: str, now: dt.datetime
) -> Iterable[PodCondition]:
    """Return the pod's conditions. ``gating`` holds the main and sidecar containers, which determine readiness."""
    before = {condition.type: condition for condition in pod.status.conditions}
    own_types = set(_OWN_CONDITIONS)
    ending = observed.ending
    completed = phase == "Succeeded"
    unready = [status.name for status in gating if not status.ready]
    uninitialized = incomplete_init_containers(pod, observed)
    reason, message = ("PodCompleted", "") if completed else ("ContainersNotReady", _unready_message(unready))
    if phase == "Failed":
        reason, message = "PodFailed", ""
    ready = not unready and phase == "Running"
    init_reason, init_message = "", ""
    if uninitialized:
        init_reason = "ContainersNotInitialized"
        init_message = f"containers with incomplete status: [{' '.join(uninitialized)}]"
    sandbox = observed.sandbox
    # A restarted agent has not checked the network yet, but its previous status is still valid.
    networked = observed.attached_netns != "" or (observed.ip != "" and pod.status.pod_ip == observed.ip)
    sandboxed = sandbox is not None and sandbox.netns != "" and networked
    gates = [gate.condition_type for gate in pod.spec.readiness_gates]
    closed = [gate for gate in gates if gate not in before or before[gate].status != "True"]
    pod_ready, pod_reason, pod_message = ready and not closed, reason, message
    if ready and closed:
        pod_reason, pod_message = (
            "ReadinessGatesNotReady",
            ", ".join(_gate_message(gate, before.get(gate)) for gate in closed),
        )
    table = [
        ("PodReadyToStartContainers", sandboxed, "", ""),
        ("Initialized", not uninitialized, init_reason or ("PodCompleted" if completed else ""), init_message),
        ("Ready", pod_ready, pod_reason, pod_message),
        ("ContainersReady", ready, reason, message),
        ("PodScheduled", True, "", ""),
    ]
    for type_, status, why, text in table:
        shown_reason = why if not status or completed else ""
        yield _condition(pod, type_, status, shown_reason, text if not status else "", now)
    if ending is not None and ending.reason == EVICTED:
        own_types.add(_DISRUPTED)
        yield _condition(pod, _DISRUPTED, True, EVICTED_BY_NODE, ending.message, now)
    for type_, why, text in _resize_conditions(pod, observed):
        yield _condition(pod, type_, True, why, text, now)
    if observed.build is not None:
        yield _condition(pod, BUILDING, not observed.build[0], *observed.build, now)
    yield from (condition for condition in pod.status.conditions if condition.type not in own_types)


def _resize_conditions(pod: Pod, observed: ObservedPod) -> Iterable[tuple[str, str, str]]:
    """Yield (type, reason, message) of the resize conditions, which are present only while they are true."""
    if observed.resize_pending is not None:
        yield _RESIZING[0], *observed.resize_pending
    for container in pod.spec.lasting_containers:
        state = observed.latest(container.name)
        if state is None or state.phase is not ContainerPhase.RUNNING or state.id not in observed.applied:
            continue
        if allocation.is_outdated(pod, container, observed.applied[state.id], observed.applied_to_pod[state.id]):
            problem = observed.resize_problems.get(container.name)
            yield _RESIZING[1], "Error" if problem else "", problem.message if problem else ""
            return


def _gate_message(gate: str, condition: PodCondition | None) -> str:
    if condition is None:
        return f'corresponding condition of pod readiness gate "{gate}" does not exist.'
    return f'the status of pod readiness gate "{gate}" is not "True", but {condition.status}'


def _unready_message(names: Sequence[str]) -> str:
    return f"containers with unready status: [{' '.join(names)}]"


def _condition(pod: Pod, type_: str, status: bool, reason: str, message: str, now: dt.datetime) -> PodCondition:
    text = "True" if status else "False"
    return PodCondition(
        type=type_,
        status=text,
        reason=reason or None,
        message=message or None,
        last_transition_time=transition_time(find_condition(pod, type_), text, now),
        observed_generation=pod.metadata.generation,
    )


# -- containers -----------------------------------------------------------------------------------------------


def _container_status(pod: Pod, container: Container, observed: ObservedPod, now_seconds: float) -> ContainerStatus:
    attempts = observed.containers.get(container.name, ())
    latest = attempts[-1] if attempts else None
    current = _container_state(pod, container, observed, latest, now_seconds)
    last = attempts[-2] if len(attempts) > 1 else None
    if latest is not None and latest.phase is ContainerPhase.EXITED and current.waiting is not None:
        last = latest
    runs_to_completion = any(container.name == init.name and not init.is_sidecar for init in pod.spec.init_containers)
    started = latest is not None and latest.phase is ContainerPhase.RUNNING and observed.probe_state(latest).started
    done = latest is not None and latest.phase is ContainerPhase.EXITED and latest.exit_code == 0
    return ContainerStatus(
        name=container.name,
        image=container.image or "",
        image_id=_image_id(latest),
        container_id=f"{CONTAINER_ID_PREFIX}{latest.id}" if latest is not None else None,
        ready=done if runs_to_completion else latest is not None and is_ready(latest, observed),
        started=started,
        restart_count=_restart_count(latest),
        state=current,
        allocated_resources=_allocated_requests(container.resources),
        resources=_applied_resources(observed, latest, container),
        stop_signal=container.lifecycle.stop_signal if container.lifecycle is not None else None,
        last_state=ContainerState(terminated=terminated_state(last, observed) if last is not None else None),
    )


def _container_state(
    pod: Pod, container: Container, observed: ObservedPod, latest: base.RuntimeContainer | None, now_seconds: float
) -> ContainerState:
    if latest is not None and latest.phase is ContainerPhase.RUNNING:
        return ContainerState(running=ContainerStateRunning(started_at=_whole_seconds(latest.started_at)))
    if (report := observed.reports.get(container.name)) is not None:
        return ContainerState(terminated=ContainerStateTerminated(exit_code=0, reason=INSPECTED, message=report))
    exited = latest is not None and latest.phase is ContainerPhase.EXITED
    problem = observed.problems.get(container.name)
    if problem is not None and (latest is None or will_restart(pod, container, latest, observed)):
        if problem.reason == "ErrImagePull" and now_seconds >= problem.since + ERROR_SHOWN_SECONDS:
            message = f'Back-off pulling image "{problem.image}": ErrImagePull: {problem.message}'
            return _waiting(_IMAGE_BACKOFF, message)
        return _waiting(problem.reason, problem.message)
    if latest is not None and exited:
        if will_restart(pod, container, latest, observed) and restart_at(observed, latest) > now_seconds:
            minutes, seconds = divmod(round(observed.backoff_seconds.get(container.name, 0.0)), 60)
            delay = f"{minutes}m{seconds}s" if minutes else f"{seconds}s"
            name = f"{container.name} pod={_full_name(pod)}"
            return _waiting(_CRASH_LOOP, f"back-off {delay} restarting failed container={name}")
        return ContainerState(terminated=terminated_state(latest, observed))
    reason = "PodInitializing" if pod.spec.init_containers else "ContainerCreating"
    return _waiting(reason, observed.pulls.get(container.name, ""))


def _restart_count(latest: base.RuntimeContainer | None) -> int:
    """Return the container's restart count. An attempt that is created but not started does not count."""
    if latest is None:
        return 0
    return max(latest.attempt - 1, 0) if latest.phase is ContainerPhase.CREATED else latest.attempt


def _image_id(state: base.RuntimeContainer | None) -> str:
    return (state.labels.get(base.LABEL_IMAGE_ID) or state.image_id) if state is not None else ""


def _applied_to_pod(pod: Pod, observed: ObservedPod) -> ResourceRequirements | None:
    """Return the pod-level resources in effect: the previous ones until every running container is resized."""
    applied = [observed.applied_to_pod[state.id] for state in observed.running() if state.id in observed.applied_to_pod]
    late = (each for each in applied if allocation.differs(pod.spec.resources, each))
    return next(late, pod.spec.resources) if applied and pod.spec.resources is not None else None


def _allocated_requests(resources: ResourceRequirements | None) -> dict[str, str]:
    requests = resources.requests if resources is not None else {}
    return {name: requests[name] for name in ("cpu", "memory") if name in requests}


def _applied_resources(
    observed: ObservedPod, latest: base.RuntimeContainer | None, container: Container
) -> ResourceRequirements | None:
    """Return the resources applied to a running container, which are empty if its spec sets none."""
    has_resources = container.resources is not None and (container.resources.requests or container.resources.limits)
    if latest is None or latest.phase is not ContainerPhase.RUNNING:
        return None
    return observed.applied.get(latest.id) if has_resources else ResourceRequirements()


def _waiting(reason: str, message: str) -> ContainerState:
    return ContainerState(waiting=ContainerStateWaiting(reason=reason, message=message or None))


def terminated_state(state: base.RuntimeContainer, observed: ObservedPod) -> ContainerStateTerminated:
    """Return how an exited attempt has ended."""
    if state.id in observed.lost:
        return observed.lost[state.id]
    reason, message, exit_code = "Error", observed.messages.get(state.id) or None, state.exit_code or 0
    if state.id in observed.start_errors:
        reason, message, exit_code = "StartError", observed.start_errors[state.id], EXIT_CODE_START_ERROR
    elif state.exit_code == EXIT_CODE_UNKNOWN:
        reason, exit_code = "Unknown", _EXIT_CODE_LOST
        message = "its monitor was killed" if state.monitor_lost else "the host went down while it was running"
    elif state.oom_killed:
        reason = "OOMKilled"
    elif exit_code == 0:
        reason = "Completed"
    return ContainerStateTerminated(
        container_id=f"{CONTAINER_ID_PREFIX}{state.id}",
        exit_code=exit_code,
        reason=reason,
        message=message,
        started_at=_whole_seconds(state.started_at),
        finished_at=_whole_seconds(state.finished_at),
    )


def _whole_seconds(moment: dt.datetime | None) -> dt.datetime | None:
    return moment.replace(microsecond=0) if moment is not None else None
