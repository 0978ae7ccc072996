"""Decides the next steps for one pod from its desired and observed state and the steps in progress. Pure.

Each step is small and safe to repeat, and steps that are returned together may run concurrently.

Startup order: files, sandbox and images concurrently; then the network and container creation concurrently; then the
init containers in sequence; then the rest (container_order.py).

Shutdown order: all preStop hooks concurrently, SIGTERM for the main containers, then for the sidecars one by one,
SIGKILL at the deadline, and finally removal. A pod that has finished but is not deleted keeps its exited containers.

Source: Kubernetes, "Pod Lifecycle". Restart backoff is the same, except that the first restart is immediate.
"""

from __future__ import annotations

from collections.abc import Iterator, Mapping, Sequence

import msgspec

from orchestr8.api.pods.pod import Container, Pod
from orchestr8.api.pods.volume_claims import is_mount_pod
from orchestr8.worker.agent.pods import allocation, container_order
from orchestr8.worker.agent.pods.backoff import ERROR_SHOWN_SECONDS, restart_at
from orchestr8.worker.agent.pods.container_spec import is_proxy, requested_devices
from orchestr8.worker.agent.pods.decision import (
    AttachNetwork,
    CreateContainer,
    DesiredPod,
    EnsureImage,
    FreePod,
    PodDecision,
    PodStep,
    PrepareFiles,
    PrepareSandbox,
    ReadMessage,
    RemoveContainer,
    RemovePod,
    ResizeContainer,
    RunPreStop,
    StartContainer,
    StopContainer,
)
from orchestr8.worker.agent.pods.observed import EVICTED, ObservedPod, PodProblem
from orchestr8.worker.agent.volumes.pod_volumes import image_volumes
from orchestr8.worker.runtime.base import LABEL_IMAGE, ContainerPhase, RuntimeContainer

ATTEMPTS_KEPT = 2  # the newest attempt, and the previous one for ``logs --previous``
DEFAULT_GRACE_SECONDS = 30
SIDECAR_GRACE_SECONDS = 2.0  # as in Kubernetes, granted even if the pod's grace period is used up


def decide(desired: DesiredPod, observed: ObservedPod, busy: Mapping[str, PodStep], now: float) -> PodDecision:
    """Decide the next steps for one pod. ``busy`` holds the steps in progress by key, which are never returned."""
    pod = desired.pod
    if desired.stop_deadline is not None:
        return _stop(pod, observed, busy, desired.stop_deadline)
    if observed.halting is not None:
        return _stop_containers(pod, observed, busy, observed.halting)
    if container_order.outcome(pod, observed) is not None:
        return _finish(pod, observed, busy)
    if is_mount_pod(pod):
        steps: list[PodStep] = [step for step in _pod_steps(pod, observed, now) if isinstance(step, PrepareFiles)]
    elif container_order.only_inspects(pod, observed):
        steps = [step for container in pod.spec.containers for step in _image_step(pod, container, observed, now)]
    else:
        steps = [*_pod_steps(pod, observed, now), *_container_steps(pod, observed, now)]
        steps += _exited_container_steps(observed)
    return PodDecision(steps=_not_in_progress(steps, busy), wake_at=_wake_at(pod, observed, now))


def is_queued_start(pod: Pod, step: PodStep) -> bool:
    """Return whether the step needs a start slot. Waiting for a hook or plugin would occupy it without working."""
    if isinstance(step, StartContainer):
        return not _has_post_start(pod, step)
    if isinstance(step, CreateContainer):
        return not (pod.spec.resource_claims or requested_devices(container_order.step_container(pod, step.container)))
    return isinstance(step, PrepareSandbox)


def containers_to_probe(pod: Pod, observed: ObservedPod, busy: Mapping[str, PodStep]) -> dict[str, Container]:
    """Return the running containers whose postStart hook has finished, by ID."""
    return {
        state.id: container
        for container in pod.spec.lasting_containers
        if (state := observed.latest(container.name)) is not None
        and state.phase is ContainerPhase.RUNNING
        and not isinstance(busy.get(f"container:{container.name}"), StartContainer)
    }


def grace_seconds(pod: Pod) -> float:
    requested = pod.metadata.deletion_grace_period_seconds
    return spec_grace_seconds(pod) if requested is None else float(requested)


# -- a pod that should run --------------------------------------------------------------------------------


def _pod_steps(pod: Pod, observed: ObservedPod, now: float) -> Iterator[PodStep]:
    if _is_backing_off(observed.pod_problem, now):
        return
    if not observed.files_ready:
        yield PrepareFiles()
    if observed.sandbox is None:
        yield PrepareSandbox()
    elif not observed.sandbox.netns:
        if observed.running():  # stop them first: a restarted sandbox has new namespaces
            yield from (
                StopContainer(container=state.name, container_id=state.id, deadline=now) for state in observed.running()
            )
        else:
            yield PrepareSandbox(sandbox_id=observed.sandbox.id)
    elif observed.attached_netns != observed.sandbox.netns:
        yield AttachNetwork(netns=observed.sandbox.netns)


def _container_steps(pod: Pod, observed: ObservedPod, now: float) -> Iterator[PodStep]:
    active = container_order.containers_to_run(pod, observed)
    # Ephemeral containers wait only for the pod's network, and nothing waits for them.
    for container in (*active, *(pod.spec.ephemeral_containers if _has_network(observed) else ())):
        step = _container_step(pod, container, observed, now)
        if step is not None:
            yield step
    for container in pod.spec.containers:  # pull the remaining images in the meantime
        if container not in active:
            yield from _image_step(pod, container, observed, now)


def _container_step(pod: Pod, container: Container, observed: ObservedPod, now: float) -> PodStep | None:
    state = observed.latest(container.name)
    if state is not None and state.phase is ContainerPhase.RUNNING:
        verdict = observed.probe_state(state)
        if not verdict.unhealthy:
            return _image_change(pod, container, state, now) or _resize_step(pod, container, state, observed, now)
        deadline = now + _liveness_grace(pod, container)
        why = f"Container {container.name} {verdict.unhealthy}, will be restarted"
        return StopContainer(container=container.name, container_id=state.id, deadline=deadline, why=why)
    if _is_backing_off(observed.problems.get(container.name), now):
        return None
    if state is not None and state.phase is ContainerPhase.CREATED:
        # After a reboot, a container that was already created must not start on its volumes' empty mount points.
        can_start = _has_network(observed) and (observed.files_ready or observed.paths)
        return StartContainer(container=container.name, container_id=state.id) if can_start else None
    if state is not None and not _should_recreate(pod, container, observed, state, now):
        return None
    for step in _image_step(pod, container, observed, now):
        return step
    # If the files cannot be refreshed, for example because their source was deleted, the previous ones are still
    # usable.
    has_files = observed.files_ready or (observed.paths and observed.pod_problem is not None)
    if observed.sandbox is None or not observed.sandbox.netns or not has_files:
        return None
    return CreateContainer(container=container.name, attempt=state.attempt + 1 if state is not None else 0)


def _image_change(pod: Pod, container: Container, state: RuntimeContainer, now: float) -> PodStep | None:
    """Stop a running container whose image has changed, so that it is re-created regardless of restart policy.

    A container created by an earlier version has no image label and is left alone.
    """
    if state.labels.get(LABEL_IMAGE, container.image) == container.image:
        return None
    deadline, why = now + spec_grace_seconds(pod), f"Container {container.name} definition changed, will be restarted"
    return StopContainer(container=container.name, container_id=state.id, deadline=deadline, why=why, again=True)


def _resize_step(
    pod: Pod, container: Container, state: RuntimeContainer, observed: ObservedPod, now: float
) -> PodStep | None:
    applied = observed.applied.get(state.id)
    if applied is None:  # an adopted container, whose actual limits are known only to its cgroup
        requested = (container.resources, pod.spec.resources)
        due = is_proxy(pod, container) or any(each and (each.requests or each.limits) for each in requested)
    else:
        due = allocation.is_outdated(pod, container, applied, observed.applied_to_pod[state.id])
    if not due or _is_backing_off(observed.resize_problems.get(container.name), now):
        return None
    if applied is not None and allocation.needs_restart(pod, container, applied, observed.applied_to_pod[state.id]):
        deadline = now + spec_grace_seconds(pod)
        why = f"Container {container.name} resize requires restart"
        return StopContainer(container=container.name, container_id=state.id, deadline=deadline, why=why, again=True)
    return ResizeContainer(container=container.name, container_id=state.id)


def _should_recreate(
    pod: Pod, container: Container, observed: ObservedPod, state: RuntimeContainer, now: float
) -> bool:
    """Return whether an exited container should be re-created. Init containers also rerun in a restarted sandbox."""
    stale = observed.current(container.name) is None and container in pod.spec.init_containers
    return stale or (
        container_order.will_restart(pod, container, state, observed) and restart_at(observed, state) <= now
    )


def _image_step(pod: Pod, container: Container, observed: ObservedPod, now: float) -> Iterator[PodStep]:
    """Yield the step that pulls a container's images. Image volumes are resolved only if no attempt exists."""
    if container.name not in observed.images and not _is_backing_off(observed.problems.get(container.name), now):
        image = container.image or ""
        policy = container.image_pull_policy or "IfNotPresent"
        latest = observed.latest(container.name)
        volumes = image_volumes(pod, container) if latest is None or latest.id in observed.lost else {}
        volume_images = tuple(
            (source.reference or "", source.pull_policy or "IfNotPresent") for source in volumes.values()
        )
        yield EnsureImage(container=container.name, image=image, policy=policy, volumes=volume_images)


def _exited_container_steps(observed: ObservedPod) -> Iterator[PodStep]:
    # Podman refuses to remove a debug container's target, and the debug container is kept for its log.
    targets = {state.process_namespace for attempts in observed.containers.values() for state in attempts}
    for attempts in observed.containers.values():
        for state in attempts[:-ATTEMPTS_KEPT]:
            if state.id not in targets:
                yield RemoveContainer(container=state.name, container_id=state.id)
        for state in attempts[-ATTEMPTS_KEPT:]:
            has_message = (
                state.id in observed.messages or state.id in observed.start_errors or state.id in observed.lost
            )
            if state.phase is ContainerPhase.EXITED and not has_message:
                yield ReadMessage(container=state.name, container_id=state.id)


def _has_network(observed: ObservedPod) -> bool:
    sandbox = observed.sandbox
    return sandbox is not None and sandbox.netns != "" and observed.attached_netns == sandbox.netns


def _liveness_grace(pod: Pod, container: Container) -> float:
    for probe in (container.liveness_probe, container.startup_probe):
        if probe is not None and probe.termination_grace_period_seconds is not None:
            return float(probe.termination_grace_period_seconds)
    return spec_grace_seconds(pod)


def spec_grace_seconds(pod: Pod) -> float:
    seconds = pod.spec.termination_grace_period_seconds
    return float(DEFAULT_GRACE_SECONDS if seconds is None else seconds)


def _is_backing_off(problem: PodProblem | None, now: float) -> bool:
    return problem is not None and problem.retry_at > now


def _wake_at(pod: Pod, observed: ObservedPod, now: float) -> float | None:
    times = [problem.retry_at for problem in (*observed.problems.values(), *observed.resize_problems.values())]
    times += [problem.since + ERROR_SHOWN_SECONDS for problem in observed.problems.values()]
    if observed.pod_problem is not None:
        times.append(observed.pod_problem.retry_at)
    for container in pod.spec.init_and_main_containers:
        state = observed.latest(container.name)
        if (
            state is not None
            and state.phase is ContainerPhase.EXITED
            and container_order.will_restart(pod, container, state, observed)
        ):
            times.append(restart_at(observed, state))
    return min((time for time in times if time > now), default=None)


# -- a pod that should stop -------------------------------------------------------------------------------


def _stop(pod: Pod, observed: ObservedPod, busy: Mapping[str, PodStep], deadline: float) -> PodDecision:
    decision = _stop_containers(pod, observed, busy, deadline)
    if not observed.running() and not busy:
        return msgspec.structs.replace(decision, steps=(RemovePod(),))
    return decision


def _finish(pod: Pod, observed: ObservedPod, busy: Mapping[str, PodStep]) -> PodDecision:
    """Stop the remaining containers of a pod whose outcome is decided. Exited ones are kept for their logs."""
    ending = observed.ending
    deadline = container_order.ended_at(pod, observed) + spec_grace_seconds(pod)
    if ending is not None:
        if ending.reason == EVICTED and not observed.running() and not busy:
            left = observed.sandbox is not None or observed.files_ready
            return PodDecision(steps=(FreePod(),) if left else ())
        deadline = ending.deadline
    decision = _stop_containers(pod, observed, busy, deadline)
    return msgspec.structs.replace(
        decision, steps=decision.steps + _not_in_progress([*_exited_container_steps(observed)], busy)
    )


def _stop_containers(pod: Pod, observed: ObservedPod, busy: Mapping[str, PodStep], deadline: float) -> PodDecision:
    late = {
        key for key, step in busy.items() if isinstance(step, StopContainer | RunPreStop) and step.deadline > deadline
    }
    pulls = {key for key, step in busy.items() if isinstance(step, EnsureImage)}
    hooks = {key for key, step in busy.items() if isinstance(step, StartContainer) and _has_post_start(pod, step)}
    first = container_order.next_to_stop(pod, observed)
    sidecars = {container.name for container in pod.spec.sidecars}
    steps: list[PodStep] = [
        StopContainer(
            container=state.name,
            container_id=state.id,
            deadline=deadline,
            least_seconds=SIDECAR_GRACE_SECONDS if state.name in sidecars else 0.0,
        )
        for state in first
    ]
    steps += [
        RunPreStop(container=container.name, container_id=state.id, deadline=deadline)
        for container in pod.spec.sidecars
        if container.lifecycle is not None
        and container.lifecycle.pre_stop is not None
        and (state := observed.latest(container.name)) is not None
        and state in observed.running()
        and state not in first
        and state.id not in observed.pre_stop_begun
    ]
    return PodDecision(steps=_not_in_progress(steps, busy), cancel=frozenset(late | pulls | hooks))


def _has_post_start(pod: Pod, step: StartContainer) -> bool:
    """Return whether the start step waits for a postStart hook, which may never finish."""
    lifecycle = container_order.step_container(pod, step.container).lifecycle
    return lifecycle is not None and lifecycle.post_start is not None


def _not_in_progress(steps: Sequence[PodStep], busy: Mapping[str, PodStep]) -> tuple[PodStep, ...]:
    """Return the steps whose key is used neither by a step in progress nor by an earlier step in the list."""
    first: dict[str, PodStep] = {}
    for step in steps:
        first.setdefault(step.key, step)
    return tuple(step for step in first.values() if step.key not in busy)
