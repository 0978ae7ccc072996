"""Reports this node's status: capacity, conditions, versions and images.

An idle node sends nothing: transition times change only when a condition flips, and the status is sent only when it
differs from the previous one. Sources: Kubernetes, "Node Status", "Reserve Compute Resources".
"""

from __future__ import annotations

import datetime as dt
from collections.abc import Callable, Iterable, Mapping, Sequence
from types import MappingProxyType

import trio

from orchestr8.api.cluster.image_settings import NewestImage
from orchestr8.api.cluster.ingress_settings import HAPROXY_FEATURE
from orchestr8.api.cluster.node import (
    ContainerImage,
    DaemonEndpoint,
    Node,
    NodeAddress,
    NodeCondition,
    NodeDaemonEndpoints,
    NodeSpec,
    NodeStatus,
    NodeSystemInfo,
    Taint,
)
from orchestr8.api.cluster.node_settings import NodeSettings
from orchestr8.api.encoding import codec
from orchestr8.api.images.builds import CONFINED_FEATURE
from orchestr8.api.machinery.conditions import transition_time
from orchestr8.api.meta import ObjectMeta
from orchestr8.api.storage.csi_volume import CSI_FEATURE
from orchestr8.api.storage.volume import VOLUMES_PATH
from orchestr8.api.well_known import ARCHITECTURE_LABEL, DRIVER_PROBLEM_CONDITION, HOSTNAME_LABEL, OS_LABEL
from orchestr8.errors import ConfigError
from orchestr8.logs import get_logger
from orchestr8.util.wakeup import Wakeup, next_tick
from orchestr8.worker.agent.context import AgentContext, AgentSettings
from orchestr8.worker.agent.eviction.thresholds import DISK, MEMORY, PIDS
from orchestr8.worker.agent.host.base import HostFacts
from orchestr8.worker.agent.node.capacity import allocatable, capacity
from orchestr8.worker.agent.node.network import NO_NETWORK_REPORT, ConditionRow, NodeNetworkReport
from orchestr8.worker.agent.node.runtime_health import RuntimeHealth, RuntimeProblem
from orchestr8.worker.agent.node.updates import UpdateConditions
from orchestr8.worker.agent.plugins.manager import PluginManager
from orchestr8.worker.agent.pods.devices import DeviceManager
from orchestr8.worker.runtime.base import RuntimeFailed, RuntimeUnavailable
from orchestr8.worker.runtime.image_store import Image

STATUS_SECONDS = 10.0
_PROBLEMS_MAX, _PROBLEM_CHARS = 8, 1_000
_RETRY_SECONDS = 1.0
MAX_REPORTED_IMAGES = 50  # the same limit as in Kubernetes; the scheduler needs only the largest
# Every worker has these features. It declares them only because masters and command lines of 0.3.0 check them.
_BASIC_FEATURES = (
    *("DynamicResourceAllocation", "DockerCompatibility", "NodeIsolation", "FloatingAPIAddress", "AddressHandover"),
    *("ImageBuilds", "BuildKitSyntax", "ImageBackups", "PrivateImages"),
)


class NodeStatusManager:
    """Builds the Node object for registration and reports the node's status afterwards.

    ``node_ips()`` returns the host's addresses, ``pressures()`` the current pressure conditions, ``network()`` the
    network report, and ``newest(images)`` the digests in the registries. ``woken`` is set when any of them changes.
    """

    def __init__(
        self,
        context: AgentContext,
        devices: DeviceManager,
        plugins: PluginManager,
        health: RuntimeHealth,
        node_ips: Callable[[], tuple[str, ...]],
        pressures: Callable[[], frozenset[str]],
        network: Callable[[], NodeNetworkReport],
        newest: Callable[[Sequence[Image]], tuple[NewestImage, ...]],
        disk_conditions: Callable[[], tuple[ConditionRow, ...]],
        woken: Wakeup,
    ) -> None:
        self._context = context
        self._devices = devices
        self._plugins = plugins
        self._health = health
        self._node_ips = node_ips
        self._pressures = pressures
        self._network = network
        self._newest = newest
        self._disk_conditions = disk_conditions
        self._woken = woken
        self._updates = UpdateConditions(context.host)
        self._runtime_version = ""
        self._status = NodeStatus()
        self._images: list[Image] = []
        self._stopping = False

    def node(self) -> Node:
        return node_object(self._context.settings, self._status, self._context.host.volumes.root)

    def resend(self) -> None:
        """Report the status again, because a master may not have it or another writer has overwritten it."""
        self._woken.set()

    def compare(self, copy: Node) -> None:
        """Report the status again if Ready differs in the masters' copy, as after the node's lease has expired."""
        reported = {condition.type: condition.status for condition in copy.status.conditions}
        own = {condition.type: condition.status for condition in self._status.conditions}
        if reported.get("Ready") != own.get("Ready"):
            self._woken.set()

    def settings_changed(self) -> None:
        """Report on the automatic updates as soon as a window is set, because that command waits for the report."""
        if self._has_window() != self._updates.had_window:
            self._woken.set()

    def _has_window(self) -> bool:
        return bool(self._context.assignments().settings().spec.maintenance.window)

    async def run(self) -> None:
        while True:
            with trio.move_on_at(next_tick(STATUS_SECONDS)) as timeout:
                await self._woken.wait()
            before = self._status
            await self.refresh()
            if not timeout.cancelled_caught or self._status != before:
                self._context.outbox.node_status(codec.encode(self._status))
                await trio.sleep(_RETRY_SECONDS)

    async def announce_stop(self) -> None:
        """Report immediately that the host is shutting down."""
        self._stopping = True
        await self.refresh()
        self._context.outbox.node_status(codec.encode(self._status))

    async def list_images_periodically(self) -> None:
        """Refresh the image list. This is a separate task, so that a busy runtime does not delay the status."""
        while True:
            await self.list_images()
            await trio.sleep_until(next_tick(STATUS_SECONDS))

    async def list_images(self) -> None:
        """Read the runtime's version and images. After a failure the status keeps the previous values."""
        runtime, before = self._context.runtime, (self._runtime_version, self._images)
        self._health.record_call_started()
        try:
            self._runtime_version = self._runtime_version or await runtime.version()
            self._images = await runtime.images.list()
        except (RuntimeUnavailable, RuntimeFailed) as error:
            get_logger().warning("failed to list images", why=error.message)
            return
        self._health.record_call_answered()
        if (self._runtime_version, self._images) != before:
            self._woken.set()

    async def refresh(self) -> None:
        """Rebuild the status."""
        context = self._context
        await self._devices.refresh(context.host, self._runtime_version, self._plugins.device_counts())
        has_haproxy = await context.host.has_haproxy()
        volume_features = await context.host.volumes.features()
        updates = await self._updates.rows(has_window=self._has_window())
        self._status = node_status(
            context.settings,
            self._node_ips(),
            context.facts,
            self._pressures(),
            self._images,
            nodes=context.assignments().settings().spec.nodes,
            devices=self._devices.unit_ids(),
            network=self._network(),
            newest=self._newest(self._images),
            runtime_version=self._runtime_version,
            runtime_problem=self._health.problem,
            stopping=self._stopping,
            has_haproxy=has_haproxy,
            volume_features=volume_features,
            plugin_devices=self._plugins.device_counts(),
            driver_problems=(*self._plugins.problems(), *self._devices.problems),
            nfs_problems=context.host.volumes.problems(),
            other_conditions=(*updates, *self._disk_conditions()),
            before=self._status,
            now=context.clock.now(),
        )


def node_object(settings: AgentSettings, status: NodeStatus, volumes_path: str) -> Node:
    """Return the Node for ``node.register``. ``volumes_path`` is the node's volume directory.

    Raises ConfigError for an invalid taint.
    """
    labels = {
        HOSTNAME_LABEL: settings.node_name,
        OS_LABEL: "linux",
        ARCHITECTURE_LABEL: status.node_info.architecture if status.node_info is not None else "",
        **settings.labels,
    }
    return Node(
        metadata=ObjectMeta(name=settings.node_name, labels=labels, annotations={VOLUMES_PATH: volumes_path}),
        spec=NodeSpec(taints=tuple(_parse_taint(text) for text in settings.taints)),
        status=status,
    )


def node_status(
    settings: AgentSettings,
    node_ips: tuple[str, ...],
    facts: HostFacts,
    pressures: frozenset[str],
    images: Sequence[Image],
    *,
    nodes: NodeSettings,
    devices: Mapping[str, tuple[str, ...]],
    network: NodeNetworkReport = NO_NETWORK_REPORT,
    newest: tuple[NewestImage, ...] = (),
    runtime_version: str,
    runtime_problem: RuntimeProblem | None,
    stopping: bool = False,
    has_haproxy: bool = False,
    volume_features: tuple[str, ...] = (),
    plugin_devices: Mapping[str, tuple[int, int]] = MappingProxyType({}),
    driver_problems: Sequence[str] = (),
    nfs_problems: Mapping[str, str] = MappingProxyType({}),
    other_conditions: tuple[ConditionRow, ...] = (),
    before: NodeStatus,
    now: dt.datetime,
) -> NodeStatus:
    """Return the status of this node.

    ``pressures`` holds the active pressure conditions, and ``runtime_problem`` the reason why pods cannot start, if
    any. ``stopping`` means that the host is shutting down. ``before`` is the last reported status. ``devices`` lists
    the allocatable device units by resource, and ``plugin_devices`` has each capacity and allocatable amount.
    """
    offered = {resource: str(len(unit_ids)) for resource, unit_ids in devices.items()}
    problems = (*driver_problems, *sorted(nfs_problems.values()))
    lines = "\n".join(" ".join(each.split())[:_PROBLEM_CHARS] for each in problems[:_PROBLEMS_MAX])
    rows = (
        *network.conditions,
        *other_conditions,
        *([(DRIVER_PROBLEM_CONDITION, True, "DriverFailing", lines)] if lines else []),
    )
    return NodeStatus(
        addresses=(
            *(NodeAddress(type="InternalIP", address=ip) for ip in node_ips),
            *([NodeAddress(type="ExternalIP", address=settings.public_address)] if settings.public_address else []),
            NodeAddress(type="Hostname", address=settings.node_name),
        ),
        capacity=capacity(facts, settings) | offered | {name: str(each[0]) for name, each in plugin_devices.items()},
        allocatable=allocatable(facts, settings, nodes)
        | offered
        | {name: str(each[1]) for name, each in plugin_devices.items()},
        conditions=tuple(_conditions(pressures, runtime_problem, stopping, rows, before, now.replace(microsecond=0))),
        daemon_endpoints=NodeDaemonEndpoints(kubelet_endpoint=DaemonEndpoint(port=settings.kubelet_port)),
        declared_features=(
            *_BASIC_FEATURES,
            *([CONFINED_FEATURE] if facts.confines_builds else []),
            *([HAPROXY_FEATURE] if has_haproxy else []),
            *([CSI_FEATURE] if settings.kubelet_dir else []),
            *volume_features,
        ),
        devices=dict(devices),
        newest_images=newest,
        unreachable_nfs_servers=tuple(sorted(nfs_problems)) if problems else None,
        overlay=network.overlay,
        finished_handover=network.finished_handover,
        node_info=NodeSystemInfo(
            architecture=facts.architecture,
            boot_id=facts.boot_id,
            machine_id=facts.machine_id,
            system_uuid=facts.machine_id,
            kernel_version=facts.kernel_version,
            os_image=facts.os_image,
            operating_system="linux",
            container_runtime_version=f"podman://{runtime_version}",
            kubelet_version=settings.version,
        ),
        images=tuple(
            ContainerImage(names=image.names, size_bytes=image.size_bytes)
            for image in sorted(images, key=lambda image: (-image.size_bytes, image.names))[:MAX_REPORTED_IMAGES]
            if image.names
        ),
    )


def _conditions(
    pressures: frozenset[str],
    runtime_problem: RuntimeProblem | None,
    stopping: bool,
    others: tuple[ConditionRow, ...],
    before: NodeStatus,
    now: dt.datetime,
) -> Iterable[NodeCondition]:
    earlier = {condition.type: condition for condition in before.conditions}
    memory, disk, pids = (name in pressures for name in (MEMORY, DISK, PIDS))
    runtime_message = runtime_problem.message if runtime_problem is not None else ""
    is_down = runtime_problem is not None and runtime_problem.is_down
    runtime_reason = "PodmanAnswers" if runtime_problem is None else "PodmanSilent" if is_down else "PodmanSlow"
    ready = not is_down and not stopping
    reason = "KubeletReady" if ready else "NodeShutdown" if stopping else "KubeletNotReady"
    message = (
        "the host is shutting down" if stopping else runtime_message if is_down else ("the node is ready to run pods")
    )
    table = [
        (MEMORY, memory, "KubeletHasInsufficientMemory" if memory else "KubeletHasSufficientMemory", ""),
        (DISK, disk, "KubeletHasDiskPressure" if disk else "KubeletHasNoDiskPressure", ""),
        (PIDS, pids, "KubeletHasInsufficientPID" if pids else "KubeletHasSufficientPID", ""),
        ("RuntimeReady", runtime_problem is None, runtime_reason, runtime_message),
        ("Ready", ready, reason, message),
        *others,
    ]
    for type_, value, reason, message in table:
        status = "True" if value else "False"
        last = earlier.get(type_)
        same = last is not None and last.status == status
        yield NodeCondition(
            type=type_,
            status=status,
            reason=reason,
            message=message or None,
            last_transition_time=transition_time(last, status, now),
            last_heartbeat_time=last.last_heartbeat_time if last is not None and same else now,
        )


def _parse_taint(text: str) -> Taint:
    head, colon, effect = text.rpartition(":")
    key, _, value = head.partition("=")
    if not colon or not key or effect not in ("NoSchedule", "PreferNoSchedule", "NoExecute"):
        raise ConfigError(
            f"worker.taints: invalid taint {text!r}: write key=value:NoSchedule (or PreferNoSchedule, NoExecute)"
        )
    return Taint(key=key, value=value or None, effect=effect)
