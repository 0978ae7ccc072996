"""Decides which containers of a pod should run, which to stop next, and when the pod has finished. Pure.

Init containers run sequentially. A sidecar (an init container with restartPolicy Always) unblocks the next one once it
has *started*, and runs until the main containers have exited. Sidecars are then stopped one at a time in reverse order.
If the sandbox is restarted, as after a reboot, the init containers run again. Source: Kubernetes, "Init Containers",
"Sidecar Containers", "Pod Lifecycle".
"""

from __future__ import annotations

from itertools import takewhile

from orchestr8.api.pods.docker_options import container_options
from orchestr8.api.pods.pod import Container, EphemeralContainer, Pod
from orchestr8.api.well_known import INSPECT_IMAGES
from orchestr8.worker.agent.pods.observed import ObservedPod
from orchestr8.worker.runtime.base import ContainerPhase, RuntimeContainer


def find_container(pod: Pod, name: str) -> Container | None:
    """Return the main, init or ephemeral container with this name."""
    return next((container for container in pod.spec.all_containers if container.name == name), None)


def step_container(pod: Pod, name: str) -> Container:
    """Return the container that a step refers to, which must exist in the pod."""
    container = find_container(pod, name)
    assert container is not None
    return container


def only_inspects(pod: Pod, observed: ObservedPod) -> bool:
    """Return whether this is an inspection pod. Adding the annotation to a pod that has started has no effect."""
    return INSPECT_IMAGES in pod.metadata.annotations and observed.sandbox is None


def is_initialized(pod: Pod, observed: ObservedPod) -> bool:
    """Return whether the main containers may start. Once one of them exists, init containers no longer matter."""
    if any(observed.current(container.name) for container in pod.spec.containers):
        return True
    return all(_unblocks_next(container, observed) for container in pod.spec.init_containers)


def incomplete_init_containers(pod: Pod, observed: ObservedPod) -> list[str]:
    """Return the names of the init containers that the main containers still wait for."""
    if is_initialized(pod, observed):
        return []
    return [container.name for container in pod.spec.init_containers if not _unblocks_next(container, observed)]


def current_init_container(pod: Pod, observed: ObservedPod) -> Container | None:
    """Return the init container that should run now, or None if all have finished."""
    if is_initialized(pod, observed):
        return None
    return next(container for container in pod.spec.init_containers if not _unblocks_next(container, observed))


def containers_to_run(pod: Pod, observed: ObservedPod) -> tuple[Container, ...]:
    """Return the containers that should run now: earlier sidecars plus the next init container, or all main ones."""
    init = current_init_container(pod, observed)
    if init is None:
        return tuple(each for each in pod.spec.lasting_containers if not _waits_for_others(pod, each, observed))
    before = takewhile(lambda container: container.name != init.name, pod.spec.init_containers)
    return (*(container for container in before if container.is_sidecar), init)


def _waits_for_others(pod: Pod, container: Container, observed: ObservedPod) -> bool:
    """Return whether the container's Docker options delay its first start."""
    after = container_options(pod.metadata, container.name).after
    return observed.latest(container.name) is None and not all(_has_reached(*each, observed) for each in after.items())


def _has_reached(name: str, condition: str, observed: ObservedPod) -> bool:
    state = observed.latest(name)
    if state is None or state.phase is ContainerPhase.CREATED:
        return False
    if condition == "healthy":
        return state.phase is ContainerPhase.RUNNING and observed.probe_state(state).ready
    return condition == "started" or (_has_exited(state) and state.exit_code == 0)


def has_completed(pod: Pod, name: str, observed: ObservedPod) -> bool:
    """Return whether a container with its own restart policy has succeeded, and so no longer affects readiness."""
    return bool(container_options(pod.metadata, name).restart_policy) and _has_reached(name, "completed", observed)


def will_restart(pod: Pod, container: Container, state: RuntimeContainer, observed: ObservedPod) -> bool:
    """Return whether an exited container will restart, because of a restart policy or a resize."""
    if state.id in observed.stopped_to_start:
        return True
    if isinstance(container, EphemeralContainer):
        return False
    policy = _restart_policy(pod, container)
    is_init = any(container.name == init.name for init in pod.spec.init_containers)
    if is_init and container.is_sidecar:
        return True
    if state.exit_code == 0:
        return policy == "Always" and not is_init
    return policy != "Never"


def _restart_policy(pod: Pod, container: Container) -> str:
    return container_options(pod.metadata, container.name).restart_policy or pod.spec.restart_policy or "Always"


def outcome(pod: Pod, observed: ObservedPod) -> str | None:
    """Return ``Succeeded`` or ``Failed`` once the pod's outcome is certain. Sidecars may still be running."""
    if pod.has_finished:
        return pod.status.phase
    if observed.halting is not None:
        return None  # the pod resumes after the boot
    if observed.ending is not None:
        return observed.ending.phase
    if observed.reports and len(observed.reports) == len(pod.spec.containers):
        return "Succeeded"
    for init in pod.spec.init_containers if not is_initialized(pod, observed) else ():
        state = observed.current(init.name)
        if state is not None and state.phase is ContainerPhase.EXITED and state.exit_code:
            if not will_restart(pod, init, state, observed):
                return "Failed"
            break
    states = [(container, observed.latest(container.name)) for container in pod.spec.containers]
    exited = [(container, state) for container, state in states if state is not None and _has_exited(state)]
    if len(exited) < len(states) or any(will_restart(pod, container, state, observed) for container, state in exited):
        return None
    return "Failed" if any(state.exit_code for _, state in exited) else "Succeeded"


def terminal_phase(pod: Pod, observed: ObservedPod) -> str | None:
    """Return the outcome once no container is running or will run again."""
    if pod.has_finished:
        return pod.status.phase
    return outcome(pod, observed) if not observed.running() else None


def ended_at(pod: Pod, observed: ObservedPod) -> float:
    """Return when the most recent container exit was observed, in monotonic seconds."""
    names = [container.name for container in pod.spec.init_and_main_containers]
    states = [observed.latest(name) for name in names]
    return max((observed.exits.get(state.id, 0.0) for state in states if state is not None), default=0.0)


def finished_init_containers(pod: Pod, observed: ObservedPod) -> list[str]:
    """Return the names of the finished non-sidecar init containers, whose devices other containers may reuse."""
    return [
        container.name
        for container in pod.spec.init_containers
        if not container.is_sidecar and _unblocks_next(container, observed)
    ]


def next_to_stop(pod: Pod, observed: ObservedPod) -> list[RuntimeContainer]:
    """Return the containers to stop now: all non-sidecars together, then the sidecars one by one in reverse."""
    running, names = observed.running(), [container.name for container in pod.spec.sidecars]
    others = [state for state in running if state.name not in names]
    return others or sorted(running, key=lambda state: -names.index(state.name))[:1]


def _unblocks_next(init: Container, observed: ObservedPod) -> bool:
    """Return whether the container after this init container may start."""
    state = observed.current(init.name)
    if state is None:
        return False
    if init.is_sidecar:
        return state.phase is ContainerPhase.RUNNING and observed.probe_state(state).started
    return _has_exited(state) and state.exit_code == 0


def _has_exited(state: RuntimeContainer) -> bool:
    return state.phase is ContainerPhase.EXITED
