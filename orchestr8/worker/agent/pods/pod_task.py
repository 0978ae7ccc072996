"""The task of one pod: tracks its observed state and executes the decisions of sync.py.

There is no update queue: the newest desired pod replaces the previous one, and a change only wakes the task. Only this
task modifies its ``ObservedPod``. Each step returns a change to apply, so steps can run concurrently.
"""

from __future__ import annotations

import math
from collections.abc import Callable, Iterable, Mapping
from contextlib import suppress

import msgspec
import trio

from orchestr8.api.pods.closed_port import ClosedPort
from orchestr8.api.pods.pod import Container, Pod, PodStatus, Probe
from orchestr8.error_boundary import ErrorBoundary, RetryBackoff, raising
from orchestr8.errors import Orchestr8Error
from orchestr8.util.wakeup import Wakeup
from orchestr8.worker.agent.context import AgentContext
from orchestr8.worker.agent.host.base import ProbeFailed
from orchestr8.worker.agent.outbox import PodName
from orchestr8.worker.agent.pods import allocation, decision, lost_containers, sync, termination
from orchestr8.worker.agent.pods.addresses import from_label
from orchestr8.worker.agent.pods.executor import StepExecutor
from orchestr8.worker.agent.pods.node_resources import NodeResources
from orchestr8.worker.agent.pods.observed import ObservedChange, ObservedPod, PodEnding, ProbeState
from orchestr8.worker.agent.pods.probes import (
    STARTING,
    ContainerProbes,
    ProbeErrored,
    own_startup_port,
    refused_startup_port,
    run_handler,
    wait_until_accepted,
)
from orchestr8.worker.agent.pods.status_publisher import PodStatusPublisher
from orchestr8.worker.agent.pods.stop_delay import StopDelay
from orchestr8.worker.agent.volumes.content import follows_pod_fields
from orchestr8.worker.agent.volumes.plan import follows_configuration
from orchestr8.worker.runtime.base import LABEL_POD_IP, Sandbox

ORPHAN_GRACE_SECONDS = 5.0  # short grace period for an unassigned pod, because new pods may be waiting


class PodTask:
    """Manages one pod until nothing of it is left on this node."""

    def __init__(
        self,
        context: AgentContext,
        node: NodeResources,
        pod: Pod,
        sandbox: Sandbox | None,
        *,
        interrupted: frozenset[str],
        remember: Callable[[PodName, PodStatus], None],
        on_stopped: Callable[[], None],
    ) -> None:
        """Take over a pod.

        ``sandbox`` is its existing sandbox, if any. ``interrupted`` holds the IDs of the containers that the last host
        shutdown stopped. ``remember`` saves the pod's final status across agent restarts. ``on_stopped`` is called
        when ``has_stopped`` becomes true, which means that nothing is running and only the pod's removal remains.
        """
        self.name = PodName.of(pod)
        self.has_stopped = False
        self._on_stopped = on_stopped
        self._context = context
        self._node = node
        self._executor = StepExecutor(context, node, self.name.uid, self._show_pull_progress)
        self._desired = decision.DesiredPod(pod=pod)
        self._observed = ObservedPod(interrupted=interrupted)
        self._publisher = PodStatusPublisher(context, node, pod, sandbox, self._executor.record_event, remember)
        self._allocated = allocation.initial_allocation(pod)
        self._busy: dict[str, decision.PodStep] = {}
        self._scopes: dict[str, trio.CancelScope] = {}
        self.probes = ContainerProbes(
            self._run_probe, self._store_probe_state, self._record_probe_failure, self._may_be_serving
        )
        self._containers_to_inspect: set[str] = set()
        self._woken = Wakeup()
        self._backoff = RetryBackoff()  # after unexpected errors
        self._changed_at = -math.inf
        self._stop_delay = StopDelay(
            self.name.uid,
            lambda: context.assignments().slices(),
            self._wait_until_unused,
            self._is_idle,
            self._has_backlog,
            self._woken.set,
        )
        if sandbox is not None:
            now, ips = context.clock.monotonic_seconds(), self._sandbox_ips(sandbox)
            self._observed = ObservedPod(ips=ips, interrupted=interrupted).with_sandbox(sandbox, now)
        self.update(pod)

    def _sandbox_ips(self, sandbox: Sandbox) -> tuple[str, ...]:
        own = self.pod.spec.host_network
        return self._node.node_ips() if own else from_label(sandbox.labels.get(LABEL_POD_IP, ""))

    # -- interface for other tasks; nothing here blocks -----------------------------------------------------

    @property
    def pod(self) -> Pod:
        return self._desired.pod

    @property
    def status(self) -> PodStatus:
        """Return the last published status."""
        return self._publisher.status

    @property
    def observed(self) -> ObservedPod:
        return self._observed

    @property
    def is_terminating(self) -> bool:
        """Return whether the pod is being removed from this node."""
        return self._desired.stop_deadline is not None

    @property
    def is_abandoned(self) -> bool:
        """Return whether the pod is being stopped without being deleted: it is unassigned, or will start afresh.

        The status of such a pod is not reported.
        """
        return self.is_terminating and self.pod.metadata.deletion_timestamp is None

    def update(self, pod: Pod) -> None:
        """Adopt the newest version of the pod. A deletion can only shorten the remaining grace period."""
        before = self.pod.metadata
        self._forget_images(self.pod, pod)
        self._desired = msgspec.structs.replace(self._desired, pod=pod)
        if pod.spec.host_network and self._observed.ips:  # probes, hooks and new containers follow the host's address
            self._observed = msgspec.structs.replace(self._observed, ips=self._node.node_ips())
        if (pod.metadata.labels, pod.metadata.annotations) != (before.labels, before.annotations):
            self._observed = self._observed.with_configuration(follows=follows_pod_fields(pod))
        is_static = self.name.uid in self._context.assignments().static  # its mirror pod cannot stop it
        if pod.has_finished and not self.status.has_finished and not is_static:
            self._accept_final_phase(pod)
        if pod.metadata.deletion_timestamp is not None:
            now, grace_seconds = self._context.clock.monotonic_seconds(), sync.grace_seconds(pod)
            self._stop_delay.record_deletion(now, grace_seconds, is_first=not self.is_terminating)
            self._stop_within(grace_seconds)
        elif self.is_abandoned:
            self._context.outbox.forget(self.name)
        elif self.status is not pod.status and pod.status != self.status:
            self._context.outbox.resend(self.name)
        self._woken.set()

    def recover_lost_containers(self) -> None:
        """Account for containers that were removed while the agent was stopped. Call this before ``run``."""
        clock = self._context.clock
        self._observed = lost_containers.recover(self._observed, self.status, clock.now(), clock.monotonic_seconds())

    def _accept_final_phase(self, pod: Pod) -> None:
        """Stop a pod that another writer has marked as finished. Its controller and the scheduler count it as gone."""
        if self._observed.ending is None:
            status, ends_at = pod.status, self._context.clock.monotonic_seconds() + sync.spec_grace_seconds(pod)
            ending = PodEnding(
                reason=status.reason or "", message=status.message or "", deadline=ends_at, phase=status.phase or ""
            )
            self._observed = msgspec.structs.replace(self._observed, ending=ending)

    def _forget_images(self, before: Pod, now: Pod) -> None:
        """Reset the image state of containers whose image has changed, cancelling any pull of the old image."""
        images = {container.name: container.image for container in before.spec.all_containers}
        for container in now.spec.all_containers:
            name = container.name
            if images.get(name, container.image) != container.image:
                if (pull := self._scopes.get(f"image:{name}")) is not None:
                    pull.cancel()
                self._observed = self._observed.with_problem(name, None).without_image(name)

    def request_resize(self, others: Iterable[allocation.ResourceAmounts], allocatable: Mapping[str, str]) -> None:
        """Allocate the pod's desired resources if they fit alongside ``others``."""
        decided = allocation.decide_resize(self.pod, self._allocated, others, allocatable)
        pending = (decided.reason, decided.message) if decided.reason else None
        if decided.allocated != self._allocated:
            self._observed = self._observed.with_configuration(follows=follows_pod_fields(self.pod))
        if decided.allocated != self._allocated or pending != self._observed.resize_pending:
            self._allocated = decided.allocated
            self._observed = msgspec.structs.replace(self._observed, resize_pending=pending, resize_problems={})
            self._woken.set()

    def allocated_amounts(self) -> allocation.ResourceAmounts:
        """Return the amounts of CPU and memory allocated to this pod."""
        return allocation.requests(self.pod, self._allocated)

    @property
    def allocated_pod(self) -> Pod:
        """Return the pod with its desired resources replaced by the allocated ones."""
        return allocation.with_allocation(self.pod, self._allocated)

    @property
    def holds_resources(self) -> bool:
        return not self.status.has_finished

    @property
    def wants_resize(self) -> bool:
        return self.holds_resources and self._allocated != allocation.requested_resources(self.pod)

    def stop_orphan(self) -> None:
        """Stop a pod that is no longer assigned, because it was force-deleted or now belongs to another node."""
        self._stop_within(min(sync.grace_seconds(self.pod), ORPHAN_GRACE_SECONDS))

    def fail(self, reason: str, message: str, grace_seconds: float) -> None:
        """Terminate the pod permanently: it becomes Failed with this reason and is not restarted."""
        if self._observed.ending is None and not self.status.has_finished:
            ends_at = self._context.clock.monotonic_seconds() + grace_seconds
            ending = PodEnding(reason=reason, message=message, deadline=ends_at)
            self._observed = msgspec.structs.replace(self._observed, ending=ending)
            self._executor.record_event(self.pod, "Warning", reason, message)
            self._woken.set()

    def show_build(self, state: tuple[str, str] | None) -> None:
        """Set ``ObservedPod.build``, which appears as a condition."""
        self._observed = msgspec.structs.replace(self._observed, build=state)
        self._woken.set()

    def report_error(self, message: str) -> None:
        """Record an unexpected error as an event."""
        self._context.outbox.pod_error_reporter(self.pod)(message)

    def error_boundary(self, task: str) -> ErrorBoundary:
        """Return a boundary that reports on this pod."""
        return ErrorBoundary(task, self.report_error, pod=self.name)

    def halt(self, grace_seconds: float) -> None:
        """Stop the pod's containers for a host shutdown, but keep the pod for the next boot."""
        if self._observed.halting is None:
            halting = self._context.clock.monotonic_seconds() + grace_seconds
            self._observed = msgspec.structs.replace(self._observed, halting=halting)
            self._woken.set()

    def container_changed(self, container_id: str) -> None:
        """Schedule an inspection of a container after a runtime event."""
        if not self.has_stopped:
            self._containers_to_inspect.add(container_id)
            self._woken.set()

    def configuration_changed(self) -> None:
        """Refresh the files after a ConfigMap or Secret has changed, and retry steps that failed without it."""
        self._observed = self._observed.with_configuration(follows=follows_configuration(self.pod))
        self._woken.set()

    def apply_listing(self, sandbox: Sandbox | None, began_at: float) -> None:
        """Apply a runtime listing that started at ``began_at``, unless it predates this task's last step."""
        if self._busy or self._changed_at >= began_at or self._observed.removed:
            return
        now = self._context.clock.monotonic_seconds()
        if sandbox is None:
            if self._observed.sandbox is None:
                return
            self._observe(self._observed.without_sandbox(self._observed.sandbox.id))
        else:
            changed = self._observed.with_sandbox(sandbox, now)
            self._observe(msgspec.structs.replace(changed, ips=self._observed.ips or self._sandbox_ips(sandbox)))
        self._woken.set()

    # -- main loop -----------------------------------------------------------------------------------------

    async def run(self) -> None:
        """Reconcile the pod until nothing of it is left."""
        async with trio.open_nursery() as nursery:
            self.probes.follow({}, self.status, nursery)  # after a restart, the earlier probes have ended
            while not self._observed.removed:
                with self._backoff.attempt(None, "a pod's reconcile", self.report_error, pod=self.name) as boundary:
                    wake_at = self._advance(nursery)
                with trio.move_on_at(self._backoff.retry_at(None) if boundary.message else wake_at):
                    await self._woken.wait()
            nursery.cancel_scope.cancel()
        if self.pod.metadata.deletion_timestamp is not None:
            await self._node.plugins.wait_released(self.name.uid)
            self._context.outbox.finished(self.name)
        else:
            self._context.outbox.forget(self.name)

    def _advance(self, nursery: trio.Nursery) -> float:
        now = self._context.clock.monotonic_seconds()
        desired = msgspec.structs.replace(self._desired, pod=self._publisher.with_own_status(self.allocated_pod))
        left_seconds = termination.active_seconds_left(desired.pod, self._context.clock.now())
        if left_seconds <= 0:
            self.fail(termination.DEADLINE_REASON, termination.DEADLINE_MESSAGE, sync.spec_grace_seconds(desired.pod))
        serves_until = self._stop_delay.advance(now, nursery)
        if serves_until > now:
            desired = msgspec.structs.replace(desired, stop_deadline=None)
        decided = sync.decide(desired, self._observed, self._busy, now)
        for key in decided.cancel:
            if key in self._scopes:
                self._scopes[key].cancel()
        wake_at = math.inf if decided.wake_at is None else decided.wake_at
        for step in decided.steps:
            if not self._backoff.is_due(_backoff_key(step)):
                wake_at = min(wake_at, self._backoff.retry_at(_backoff_key(step)))
                continue
            self._busy[step.key] = step
            self._scopes[step.key] = trio.CancelScope()
            nursery.start_soon(self._run_step, step)
        while self._containers_to_inspect:
            nursery.start_soon(self._inspect_container, self._containers_to_inspect.pop())
        self.probes.follow(sync.containers_to_probe(self.pod, self._observed, self._busy), self.status, nursery)
        self._publisher.publish(self.allocated_pod, self._observed, now, is_abandoned=self.is_abandoned)
        will_not_run = self.status.has_finished or self._observed.halting is not None
        if will_not_run and not self._busy and not self._observed.running():
            self._node.plugins.release(self.name.uid, only_volumes=not self.status.has_finished)
        if serves_until > now:
            wake_at = min(wake_at, serves_until, now + termination.POLL_SECONDS)
        return min(wake_at, now + left_seconds) if left_seconds > 0 else wake_at

    async def _wait_until_unused(self) -> bool:
        with self.error_boundary("the wait for the other nodes"):
            return await self._node.wait_until_unused(self.pod)
        return False

    async def _is_idle(self) -> bool:
        return (pid := self._any_pid()) is not None and await self._context.host.is_idle_server(pid)

    async def _has_backlog(self) -> bool:
        if self.pod.spec.host_network or (pid := self._any_pid()) is None:  # the host's sockets are not the pod's
            return False
        sockets = await self._context.host.listening_sockets(pid)
        return any(each.has_backlog and not each.is_loopback for each in sockets)

    def _any_pid(self) -> int | None:
        return next((each.pid for each in self._observed.running() if each.pid), None)

    async def _run_step(self, step: decision.PodStep) -> None:
        task = f"the pod step {type(step).__name__}"
        try:
            with self._backoff.attempt(_backoff_key(step), task, self.report_error, pod=self.name):
                await self._execute_and_apply(step)
        finally:
            del self._busy[step.key], self._scopes[step.key]
            self._woken.set()

    async def _execute_and_apply(self, step: decision.PodStep) -> None:
        change: ObservedChange | None = None
        before, sizes = self._observed, self._allocated
        # The hook must run only once, even if the step is repeated.
        if isinstance(step, decision.StopContainer | decision.RunPreStop):
            self._observed = msgspec.structs.replace(before, pre_stop_begun=before.pre_stop_begun | {step.container_id})
        if isinstance(step, decision.StopContainer) and step.again:
            stopped = self._observed.stopped_to_start | {step.container_id}
            self._observed = msgspec.structs.replace(self._observed, stopped_to_start=stopped)
        with self._scopes[step.key]:
            change = await self._execute_in_turn(step, before)
        if change is None and isinstance(step, decision.StartContainer):  # cancelled in its hook, so it is running
            change = await self._executor.inspect(self.pod, step.container_id)
        self._apply(change)
        if self._observed.files.current != before.files.current:  # missing configuration may have arrived meanwhile
            self._observed = self._observed.with_immediate_retry()
        if self._allocated != sizes:
            self._observed = msgspec.structs.replace(self._observed, resize_problems={})

    async def _execute_in_turn(self, step: decision.PodStep, observed: ObservedPod) -> ObservedChange:
        """Execute the step, after waiting in the node's queue if it is part of a start or a removal."""
        pod = self.allocated_pod
        if sync.is_queued_start(pod, step):
            async with self._node.steps.start_slot(self.name.namespace):
                if self.is_terminating and not self._stop_delay.is_serving(self._context.clock.monotonic_seconds()):
                    return lambda now: now  # the pod was deleted while it waited
                return await self._executor.execute(step, pod, observed)
        if isinstance(step, decision.StopContainer) and self.is_terminating:
            self._context.runtime.expect_removal(step.container_id)
        self.has_stopped = self.has_stopped or isinstance(step, decision.RemovePod)
        if isinstance(step, decision.RemovePod) and observed.sandbox is not None:
            self._node.devices.release(self.name.uid)
            self._on_stopped()
            async with self._node.steps.removal_slot(self.name.namespace):
                return await self._executor.execute(step, pod, observed)
        return await self._executor.execute(step, pod, observed)

    async def _inspect_container(self, container_id: str) -> None:
        with self.error_boundary("a container inspection"):  # the next listing catches up
            self._apply(await self._executor.inspect(self.pod, container_id))

    def _apply(self, change: ObservedChange | None) -> None:
        if change is not None:
            self._observe(change(self._observed))
        self._changed_at = self._context.clock.monotonic_seconds()
        self._woken.set()

    def _observe(self, observed: ObservedPod) -> None:
        clock = self._context.clock
        self._observed = lost_containers.carry_over(self._observed, observed, clock.now(), clock.monotonic_seconds())

    def _stop_within(self, seconds: float) -> None:
        deadline = self._context.clock.monotonic_seconds() + seconds
        before = self._desired.stop_deadline
        if before is None or deadline < before:
            self._desired = msgspec.structs.replace(self._desired, stop_deadline=deadline)
            self._woken.set()

    # -- probes and pull progress -----------------------------------------------------------------------------

    async def _run_probe(self, probe: Probe, container: Container, container_id: str) -> None:
        ip, host, runtime = self._observed.ip, self._context.host, self._context.runtime
        with raising(ProbeErrored, "a probe", ProbeFailed, pod=self.name):
            try:
                lookup = self._context.assignments()
                await run_handler(
                    probe, self.pod, container, container_id, ip=ip, host=host, runtime=runtime, lookup=lookup
                )
            except ProbeFailed as error:
                if port := refused_startup_port(probe, container, error):
                    await self._explain_closed_port(container, port, error)
                raise
            running = self._observed.latest(container.name)
            if running is not None and running.pid and (port := own_startup_port(probe, self.pod, container)):
                await wait_until_accepted(host, running.pid, ip, port)

    async def _may_be_serving(self, container: Container) -> bool:
        """Return false if the container declares TCP ports, and has not opened any of them."""
        ports = {each.container_port for each in container.ports if each.protocol in (None, "TCP")}
        running = self._observed.latest(container.name)
        if not ports or running is None or not running.pid:
            return True
        return any(each.port in ports for each in await self._context.host.listening_sockets(running.pid))

    async def _explain_closed_port(self, container: Container, port: int, error: ProbeFailed) -> None:
        """Raise ProbeFailed with the ports that are open instead. On the host's network, they are not the pod's."""
        running = self._observed.latest(container.name)
        if running is None or not running.pid or self.pod.spec.host_network:
            return
        sockets = await self._context.host.listening_sockets(running.pid)
        with suppress(Orchestr8Error):  # the probe has failed, whatever the runtime's state
            image = await self._node.images.find(container.image or "") if sockets else None
            error = ProbeFailed(f"{error.message}; {ClosedPort.of(port, sockets, image.ports if image else ())}")
        raise error

    def _store_probe_state(self, container: Container, state: ProbeState) -> None:
        probes = {**self._observed.probes, container.name: state}
        self._observed = msgspec.structs.replace(self._observed, probes=probes)
        self._woken.set()  # a started sidecar unblocks the next container

    def _record_probe_failure(self, container: Container, message: str) -> None:
        type_ = "Normal" if message.startswith(STARTING) else "Warning"
        self._executor.record_event(self.pod, type_, "Unhealthy", message, container.name)

    def _show_pull_progress(self, container: str, text: str) -> None:
        """Show the progress of an image pull in the container's waiting message."""
        self._observed = msgspec.structs.replace(self._observed, pulls={**self._observed.pulls, container: text})
        self._woken.set()


def _backoff_key(step: decision.PodStep) -> tuple[type, str]:
    """Include the type, so that a container whose start keeps failing can still be stopped at once."""
    return type(step), step.key
