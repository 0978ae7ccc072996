"""Executes the steps for an existing container: start, stop, resize, and reading its termination message.

The termination message is the first 4,096 bytes of the container's message file. If a failed container wrote no file,
it can instead be the last 80 lines or 2,048 bytes of its log. Source: Kubernetes, "Determine the Reason for Pod
Failure".
"""

from __future__ import annotations

from collections.abc import Callable

import msgspec
import trio

from orchestr8.api.pods.pod import Container, LifecycleHandler, Pod
from orchestr8.util.clock import Clock
from orchestr8.worker.agent.environment import Lookup
from orchestr8.worker.agent.host.base import Host, ProbeFailed
from orchestr8.worker.agent.outbox import RecordPodEvent
from orchestr8.worker.agent.pods import backoff, container_order, decision, sync
from orchestr8.worker.agent.pods.container_spec import container_limits, pod_limits
from orchestr8.worker.agent.pods.observed import EXIT_CODE_START_ERROR, ObservedChange, ObservedPod
from orchestr8.worker.agent.pods.probes import run_handler
from orchestr8.worker.runtime.base import (
    ContainerNotFound,
    ContainerPhase,
    LogOptions,
    Mount,
    Runtime,
    RuntimeContainer,
    RuntimeFailed,
    RuntimeUnavailable,
)

_GRACE_AFTER_HOOK_SECONDS = 2.0  # as in Kubernetes, granted if a preStop hook used up the grace period
DEFAULT_PATH = "/dev/termination-log"
_FILE_BYTES = 4096
_LOG_BYTES = 2048
_LOG_LINES = 80
_FILES_KEPT = 3  # files are reused round-robin by the retained attempts and the next one


class ContainerSteps:
    """Executes the steps for an existing container, including its lifecycle hooks."""

    def __init__(
        self, host: Host, runtime: Runtime, lookup: Callable[[], Lookup], clock: Clock, record_event: RecordPodEvent
    ) -> None:
        self._host = host
        self._runtime = runtime
        self._lookup = lookup
        self._clock = clock
        self._record_event = record_event

    async def inspect(self, pod: Pod, container_id: str) -> ObservedChange:
        """Inspect a container after a runtime event."""
        try:
            state = await self._runtime.inspect_container(container_id)
        except ContainerNotFound:
            return lambda now: now.without_container(container_id)
        except (RuntimeUnavailable, RuntimeFailed):
            return lambda now: now  # the periodic listing will pick up the change
        if not state.name:  # the sandbox's infra container is not one of the pod's containers
            return lambda now: now
        return await self._observe(pod, state)

    async def read_message(self, pod: Pod, step: decision.ReadMessage, observed: ObservedPod) -> ObservedChange:
        """Read the termination message of a container whose exit was not observed directly."""
        state = next(attempt for attempt in observed.containers[step.container] if attempt.id == step.container_id)
        return await self._observe(pod, state)

    async def start(self, pod: Pod, step: decision.StartContainer, observed: ObservedPod) -> ObservedChange:
        container = container_order.step_container(pod, step.container)
        try:
            await self._limit_pod(pod)  # before every start, because a reboot removes the cgroup
        except RuntimeFailed as error:  # the pod-level limits still apply to each container
            self._record_event(pod, "Warning", "FailedCreatePodContainer", f"Error: {error.message}", container.name)
        try:
            state = await self._runtime.start_container(step.container_id)
        except RuntimeFailed as error:
            self._record_event(pod, "Warning", "Failed", f"Error: {error.message}", container.name)
            return self._start_failed(container.name, step.container_id, error.message)
        self._record_event(pod, "Normal", "Started", f"Started container {container.name}", container.name)
        hook = container.lifecycle.post_start if container.lifecycle is not None else None
        if hook is not None and state.phase is ContainerPhase.RUNNING:
            try:
                await self._run_hook(hook, pod, container, step.container_id, observed)
            except ProbeFailed as error:
                message = f"PostStartHook failed: {error.message}"
                self._record_event(pod, "Warning", "FailedPostStartHook", message, container.name)
                await self._runtime.stop_container(step.container_id, sync.grace_seconds(pod))
            state = await self._runtime.inspect_container(step.container_id)
        return await self._observe(pod, state)

    async def resize(self, pod: Pod, step: decision.ResizeContainer) -> ObservedChange:
        container, seconds = container_order.step_container(pod, step.container), self._clock.monotonic_seconds()
        try:
            await self._limit_pod(pod)
            await self._runtime.update_container(step.container_id, container_limits(pod, container))
        except RuntimeFailed as error:
            self._record_event(pod, "Warning", "ResizeError", f"Error: {error.message}", container.name)
            message = error.message

            def failed(now: ObservedPod) -> ObservedPod:
                problem = backoff.retry(now.resize_problems.get(container.name), "ResizeError", message, seconds)
                return msgspec.structs.replace(now, resize_problems={**now.resize_problems, container.name: problem})

            return failed

        def done(now: ObservedPod) -> ObservedPod:
            problems = {name: value for name, value in now.resize_problems.items() if name != container.name}
            now = msgspec.structs.replace(now, resize_problems=problems)
            return now.with_resources(step.container_id, container, pod)

        return done

    async def _limit_pod(self, pod: Pod) -> None:
        if (limits := pod_limits(pod)) is not None:
            await self._runtime.limit_pod(pod.metadata.uid, limits)

    async def stop(self, pod: Pod, step: decision.StopContainer, observed: ObservedPod) -> ObservedChange:
        least_seconds = step.least_seconds
        if step.container_id not in observed.pre_stop_begun and await self.pre_stop(pod, step, observed):
            least_seconds = max(least_seconds, _GRACE_AFTER_HOOK_SECONDS)
        left_seconds = max(step.deadline - self._clock.monotonic_seconds(), least_seconds)
        await self._runtime.stop_container(step.container_id, left_seconds)
        return await self.inspect(pod, step.container_id)

    async def pre_stop(
        self, pod: Pod, step: decision.StopContainer | decision.RunPreStop, observed: ObservedPod
    ) -> bool:
        """Run the preStop hook. Return whether there was a hook and time to run it."""
        container = container_order.step_container(pod, step.container)
        why = step.why if isinstance(step, decision.StopContainer) else ""
        self._record_event(pod, "Normal", "Killing", why or f"Stopping container {container.name}", container.name)
        hook = container.lifecycle.pre_stop if container.lifecycle is not None else None
        if hook is None or step.deadline <= self._clock.monotonic_seconds():
            return False
        try:
            with trio.move_on_at(step.deadline):
                await self._run_hook(hook, pod, container, step.container_id, observed)
        except ProbeFailed as error:
            self._record_event(
                pod, "Warning", "FailedPreStopHook", f"PreStopHook failed: {error.message}", container.name
            )
        return True

    async def _run_hook(
        self, hook: LifecycleHandler, pod: Pod, container: Container, container_id: str, observed: ObservedPod
    ) -> None:
        host, runtime, lookup = self._host, self._runtime, self._lookup()
        await run_handler(hook, pod, container, container_id, ip=observed.ip, host=host, runtime=runtime, lookup=lookup)

    async def _observe(self, pod: Pod, state: RuntimeContainer) -> ObservedChange:
        seconds = self._clock.monotonic_seconds()
        exited = state.phase is ContainerPhase.EXITED
        message = await read_termination_message(self._host, self._runtime, pod, state) if exited else ""

        def change(now: ObservedPod) -> ObservedPod:
            if exited:
                exits, messages = {state.id: seconds, **now.exits}, {**now.messages, state.id: message}
                now = msgspec.structs.replace(now, exits=exits, messages=messages)
            return now.with_state(state)

        return change

    def _start_failed(self, name: str, container_id: str, message: str) -> ObservedChange:
        seconds, wall = self._clock.monotonic_seconds(), self._clock.now()

        def change(now: ObservedPod) -> ObservedPod:
            state = next((attempt for attempt in now.containers.get(name, ()) if attempt.id == container_id), None)
            errors, exits = {**now.start_errors, container_id: message}, {container_id: seconds, **now.exits}
            now = msgspec.structs.replace(now, start_errors=errors, exits=exits)
            if state is None:
                return now
            exited = msgspec.structs.replace(
                state, phase=ContainerPhase.EXITED, exit_code=EXIT_CODE_START_ERROR, finished_at=wall
            )
            return now.with_state(exited)

        return change


async def message_mount(host: Host, pod: Pod, container: Container, attempt: int) -> list[Mount]:
    """Return the mount of an empty termination message file, unless a volume is mounted at its path.

    Raises VolumeFailed.
    """
    target = container.termination_message_path or DEFAULT_PATH
    if target in {each.mount_path for each in container.volume_mounts}:
        return []
    source = await host.scratch_file(pod.metadata.uid, _message_file(container.name, attempt))
    return [Mount(source=source, target=target, relabel=True)]


async def read_termination_message(host: Host, runtime: Runtime, pod: Pod, state: RuntimeContainer) -> str:
    """Return the termination message of an exited container, or ""."""
    data = await host.read_pod_file(pod.metadata.uid, _message_file(state.name, state.attempt), _FILE_BYTES)
    if not data and state.exit_code and _falls_back_to_logs(pod, state.name):
        data = await _read_log_tail(runtime, state.id)
    return data.decode(errors="replace")


def _message_file(container: str, attempt: int) -> str:
    return f"message-{container}-{attempt % _FILES_KEPT}"


def _falls_back_to_logs(pod: Pod, name: str) -> bool:
    container = container_order.find_container(pod, name)
    return container is not None and container.termination_message_policy == "FallbackToLogsOnError"


async def _read_log_tail(runtime: Runtime, container_id: str) -> bytes:
    try:
        async with runtime.logs(container_id, LogOptions(tail_lines=_LOG_LINES)) as chunks:
            end = b""
            async for chunk in chunks:
                end = (end + chunk)[-_LOG_BYTES:]
            return end
    except (ContainerNotFound, RuntimeFailed, RuntimeUnavailable):
        return b""
