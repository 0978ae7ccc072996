"""Executes the steps that sync.py decides. Nothing else changes a pod's containers, network or files.

Pod-level steps are implemented here, and container-level steps in create_step.py and container_steps.py. Each step
returns a change to the observed state. An error that a user can fix becomes a pod problem with an event. If the runtime
or the kernel fails to respond, the step pauses briefly and changes nothing, so it is decided again.
"""

from __future__ import annotations

from contextlib import suppress

import msgspec
import trio

from orchestr8.api.cluster.dns_settings import OWN_DOMAIN
from orchestr8.api.cluster.runtime_class import HANDLERS, RuntimeClass
from orchestr8.api.network.allowed_traffic import policy_of
from orchestr8.api.pods.pod import Pod
from orchestr8.error_boundary import ErrorBoundary
from orchestr8.errors import LimitExceeded, Unavailable
from orchestr8.logs import get_logger
from orchestr8.worker.agent.context import AgentContext
from orchestr8.worker.agent.environment import ConfigMissing
from orchestr8.worker.agent.host.volumes.base import VolumeFailed, VolumePending
from orchestr8.worker.agent.outbox import RecordPodEvent, pod_event_recorder
from orchestr8.worker.agent.pods import backoff, decision
from orchestr8.worker.agent.pods.addresses import from_label, to_label
from orchestr8.worker.agent.pods.container_spec import is_proxy
from orchestr8.worker.agent.pods.container_steps import ContainerSteps
from orchestr8.worker.agent.pods.create_step import CreateStep, ImageStep, ShowProgress
from orchestr8.worker.agent.pods.node_resources import NodeResources
from orchestr8.worker.agent.pods.observed import ObservedChange, ObservedPod
from orchestr8.worker.agent.pods.sandbox_spec import (
    HOSTS,
    RESOLV_CONF,
    ClusterDns,
    first_user_id,
    has_docker_resolver,
    hostname,
    hosts_file,
    kernel_parameters,
    needs_infra_container,
    resolv_conf,
    user_count,
)
from orchestr8.worker.agent.volumes.plan import VolumeSourceMissing
from orchestr8.worker.dns import base as dns
from orchestr8.worker.network.base import NetworkFailed
from orchestr8.worker.runtime.base import (
    LABEL_POD_IP,
    ContainerNotFound,
    RuntimeFailed,
    RuntimeUnavailable,
    Sandbox,
    SandboxSpec,
)

RETRY_SECONDS = 1.0  # pause before retrying a step after a runtime or kernel error
# Transient errors that the next update from a master resolves, with their retry intervals in seconds.
_TRANSIENT_RETRY_SECONDS = {"NetworkNotReady": 0.2, "VolumeNotReady": 5.0}


class StepExecutor:
    """Executes the steps of one pod. ``record_event`` records the pod's events."""

    def __init__(self, context: AgentContext, node: NodeResources, uid: str, show: ShowProgress) -> None:
        self.record_event = pod_event_recorder(context.outbox)
        self._runtime = context.runtime
        self._pod = PodSteps(context, node, uid, self.record_event)
        self._creation = CreateStep(context, node, self.record_event)
        self._containers = ContainerSteps(
            context.host, context.runtime, context.assignments, context.clock, self.record_event
        )
        self._images = ImageStep(
            node.images, context.runtime.images, context.assignments, context.clock, self.record_event, show
        )

    async def execute(self, step: decision.PodStep, pod: Pod, observed: ObservedPod) -> ObservedChange:
        try:
            return await self._perform(step, pod, observed)
        except (Unavailable, LimitExceeded) as error:  # no pod IP is available
            return self._pod.problem(pod, "NetworkNotReady", error.message)
        except (RuntimeUnavailable, RuntimeFailed, NetworkFailed, ContainerNotFound, VolumeFailed) as error:
            get_logger().warning("pod step failed", pod=pod.metadata.name, step=type(step).__name__, why=error.message)
            await trio.sleep(RETRY_SECONDS)
            if isinstance(error, ContainerNotFound):
                return await self._observe_removal(step, pod, observed)
            return lambda now: now

    async def _observe_removal(self, step: decision.PodStep, pod: Pod, observed: ObservedPod) -> ObservedChange:
        """Find out what another program has removed, because listings skip a pod that is busy retrying."""
        if container_id := getattr(step, "container_id", ""):
            return await self.inspect(pod, container_id)
        sandbox_id = observed.sandbox.id if observed.sandbox is not None else ""
        with suppress(RuntimeUnavailable, RuntimeFailed):
            if all(each.id != sandbox_id for each in await self._runtime.list_sandboxes()):
                return lambda now: now.without_sandbox(sandbox_id)
        return lambda now: now

    async def inspect(self, pod: Pod, container_id: str) -> ObservedChange:
        """Inspect a container after a runtime event."""
        return await self._containers.inspect(pod, container_id)

    async def _perform(self, step: decision.PodStep, pod: Pod, observed: ObservedPod) -> ObservedChange:
        match step:
            case decision.PrepareFiles():
                return await self._pod.prepare_files(pod, observed)
            case decision.PrepareSandbox():
                return await self._pod.prepare_sandbox(pod, step.sandbox_id)
            case decision.AttachNetwork():
                return await self._pod.attach(pod, step.netns)
            case decision.FreePod():
                return await self._pod.free(pod, observed)
            case decision.RemovePod():
                return await self._pod.remove(pod, observed)
            case decision.EnsureImage():
                return await self._images.ensure(pod, step, observed)
            case decision.CreateContainer():
                return await self._creation.create(pod, step, observed)
            case decision.ReadMessage():
                return await self._containers.read_message(pod, step, observed)
            case decision.StartContainer():
                return await self._containers.start(pod, step, observed)
            case decision.StopContainer():
                return await self._containers.stop(pod, step, observed)
            case decision.ResizeContainer():
                return await self._containers.resize(pod, step)
            case decision.RunPreStop():
                await self._containers.pre_stop(pod, step, observed)
                return lambda now: now
            case decision.RemoveContainer():
                await self._pod.keep_logs(pod, observed, only=step.container_id)
                await self._runtime.remove_container(step.container_id)
                return lambda now: now.without_container(step.container_id)
            case _:
                raise AssertionError(f"unhandled step {type(step).__name__}")


class PodSteps:
    """Executes the pod-level steps: files, sandbox, network and removal."""

    def __init__(self, context: AgentContext, node: NodeResources, uid: str, record_event: RecordPodEvent) -> None:
        self._context = context
        self._node = node
        self._uid = uid
        self._record_event = record_event
        self._namespace_uid = ""
        self._remember_namespace_uid()

    def _remember_namespace_uid(self) -> None:
        """Remember the namespace's uid while the pod is assigned; the name may later belong to a new namespace."""
        assignments = self._context.assignments()
        if (pod := assignments.pods().get(self._uid)) is not None:
            self._namespace_uid = assignments.namespace_uid(pod.metadata.namespace) or self._namespace_uid

    async def prepare_files(self, pod: Pod, observed: ObservedPod) -> ObservedChange:
        host, paths = self._context.host, dict[str, str]()
        try:
            ips = self._addresses(pod)
            paths |= await self._node.volumes.prepare(pod)
            if any(is_proxy(pod, each) for each in pod.spec.containers):
                await self._context.host.wake_proxy(self._uid)
            hosts = hosts_file(pod, ips, await host.hosts_file() if pod.spec.host_network else "")
            paths[HOSTS] = await host.write_pod_file(self._uid, "hosts", hosts)
            resolver = resolv_conf(pod, await host.resolv_conf(), ClusterDns(dns.ADDRESS, OWN_DOMAIN))
            paths[RESOLV_CONF] = await host.write_pod_file(self._uid, "resolv.conf", resolver)
        except VolumePending as error:
            return self.problem(pod, "VolumeNotReady", error.message)
        except VolumeSourceMissing as error:
            message = f'MountVolume.SetUp failed for volume "{error.volume}" : {error.message}'
            return self.problem(pod, "FailedMount", message)
        except (ConfigMissing, VolumeFailed) as error:
            return self.problem(pod, "FailedMount", f"MountVolume.SetUp failed: {error.message}")
        return lambda now: msgspec.structs.replace(
            now, files=now.files.done(observed.files), paths=paths, pod_problem=None
        )

    async def prepare_sandbox(self, pod: Pod, sandbox_id: str) -> ObservedChange:
        try:
            if sandbox_id:
                sandbox = await self._context.runtime.start_sandbox(sandbox_id)
                since = self._context.clock.monotonic_seconds()
                return lambda now: msgspec.structs.replace(now, sandbox=sandbox, sandbox_since=since)
            self._check_runtime(pod)
            ips = self._addresses(pod)
            spec = SandboxSpec(
                pod_uid=self._uid,
                namespace=pod.metadata.namespace,
                name=pod.metadata.name,
                hostname=hostname(pod, self._context.facts.hostname),
                labels={} if pod.spec.host_network else {LABEL_POD_IP: to_label(ips)},
                host_network=bool(pod.spec.host_network),
                first_user_id=first_user_id(pod, ips),
                user_count=user_count(pod),
                share_processes=bool(pod.spec.share_process_namespace),
                sysctls=kernel_parameters(pod),
                may_pin=not needs_infra_container(pod),
            )
            created = await self._context.runtime.create_sandbox(spec)
        except ConfigMissing as error:
            return self.problem(pod, "FailedCreatePodSandBox", error.message)
        except (RuntimeFailed, ContainerNotFound) as error:
            listed = [each for each in await self._context.runtime.list_sandboxes() if each.pod_uid == self._uid]
            if sandbox_id and not listed:
                return lambda now: now.without_sandbox(sandbox_id)
            # An earlier attempt may have succeeded after all, in which case our own sandbox has the name.
            for existing in listed:
                if existing.id != sandbox_id:
                    return self._adopt_sandbox(pod, existing)
            if isinstance(error, ContainerNotFound):
                raise
            return self.problem(pod, "FailedCreatePodSandBox", error.message)
        since = self._context.clock.monotonic_seconds()
        return lambda now: msgspec.structs.replace(now, sandbox=created, ips=ips, sandbox_since=since)

    def _check_runtime(self, pod: Pod) -> None:
        """Raise ConfigMissing unless the pod may run on the host's default runtime."""
        name = pod.spec.runtime_class_name or ""
        found = self._context.assignments().objects.get(("RuntimeClass", "", name))
        if isinstance(found, RuntimeClass) and found.handler not in HANDLERS:
            unknown = f'no runtime for "{found.handler}" is configured: containers run with {" or ".join(HANDLERS)}'
            raise ConfigMissing(unknown if found.handler else f'RuntimeClass "{name}" not found')

    def _adopt_sandbox(self, pod: Pod, sandbox: Sandbox) -> ObservedChange:
        seconds = self._context.clock.monotonic_seconds()
        ips = self._addresses(pod) if pod.spec.host_network else from_label(sandbox.labels.get(LABEL_POD_IP, ""))
        return lambda now: msgspec.structs.replace(now.with_sandbox(sandbox, seconds), ips=ips, sandbox_since=seconds)

    async def attach(self, pod: Pod, netns: str) -> ObservedChange:
        ips = self._addresses(pod)
        try:
            if not pod.spec.host_network:
                await self._node.policy_gate.wait(
                    self._uid, lambda: policy_of(pod, self._context.assignments().policies())
                )
                await self._node.network.attach(self._uid, netns, ips)
            if has_docker_resolver(pod):
                await self._node.network.add_docker_resolver(netns)
        except NetworkFailed as error:
            return self.problem(pod, "FailedCreatePodSandBox", f"network: {error.message}")
        return lambda now: msgspec.structs.replace(now, attached_netns=netns, ips=ips, pod_problem=None)

    def _addresses(self, pod: Pod) -> tuple[str, ...]:
        """Return the node IPs for a host-network pod, else the pod IPs. Raises the errors of ``Addresses.take``."""
        return self._node.node_ips() if pod.spec.host_network else self._node.addresses.take(self._uid)

    async def free(self, pod: Pod, observed: ObservedPod) -> ObservedChange:
        """Release all of the pod's resources but keep its task, because the pod has not been deleted yet."""
        await self._remove(pod, observed)
        return lambda now: msgspec.structs.replace(
            now, sandbox=None, attached_netns="", containers={}, files=now.files.next(), paths={}
        )

    async def remove(self, pod: Pod, observed: ObservedPod) -> ObservedChange:
        await self._remove(pod, observed)
        return lambda now: msgspec.structs.replace(now, sandbox=None, attached_netns="", containers={}, removed=True)

    async def keep_logs(self, pod: Pod, observed: ObservedPod, only: str = "") -> None:
        """Save the logs of all the pod's containers, latest runs first, or ``only`` of the one with that ID."""
        self._remember_namespace_uid()
        started = map(observed.logged_attempts, observed.containers)
        runs = [(state, state is not states[-1]) for states in started for state in states]
        runs = sorted((run for run in runs if only in ("", run[0].id)), key=lambda run: run[1])
        with ErrorBoundary("saving a deleted pod's log", uid=self._uid):  # the pod must be removed regardless
            await self._node.deleted_logs.keep(pod, self._namespace_uid, runs)

    async def _remove(self, pod: Pod, observed: ObservedPod) -> None:
        await self.keep_logs(pod, observed)
        await self._node.network.detach(self._uid)
        if observed.sandbox is not None:
            await self._context.runtime.remove_sandbox(observed.sandbox.id)
        await self._node.plugins.links.remove(self._uid)
        await self._context.host.remove_pod(self._uid)
        self._node.addresses.release(self._uid)
        self._node.plugins.release(self._uid)
        self._node.volumes.forget(self._uid)
        self._node.devices.release(self._uid)

    def problem(self, pod: Pod, reason: str, message: str) -> ObservedChange:
        """Record a pod problem, and an event unless the problem is transient."""
        if reason not in _TRANSIENT_RETRY_SECONDS:
            self._record_event(pod, "Warning", reason, message)
        seconds = self._context.clock.monotonic_seconds()

        def change(now: ObservedPod) -> ObservedPod:
            problem = backoff.retry(now.pod_problem, reason, message, seconds)
            if reason in _TRANSIENT_RETRY_SECONDS:
                problem = msgspec.structs.replace(problem, retry_at=seconds + _TRANSIENT_RETRY_SECONDS[reason])
            return msgspec.structs.replace(now, pod_problem=problem)

        return change
