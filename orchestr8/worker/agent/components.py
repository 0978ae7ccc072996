"""Creates the agent's components, in three groups. agent.py connects and runs them."""

from __future__ import annotations

from collections.abc import Mapping
from pathlib import Path
from random import Random

import msgspec
import trio

from orchestr8.rpc.connection import RpcConnection
from orchestr8.util.clock import Clock
from orchestr8.util.wakeup import Wakeup
from orchestr8.worker.agent.assignments import Assignments, AssignmentStore
from orchestr8.worker.agent.context import AgentContext, AgentSettings
from orchestr8.worker.agent.deleted_logs import DeletedLogs
from orchestr8.worker.agent.eviction.manager import EvictionManager
from orchestr8.worker.agent.eviction.thresholds import DISK
from orchestr8.worker.agent.host.base import Host
from orchestr8.worker.agent.images.garbage_collection import ImageGarbageCollector
from orchestr8.worker.agent.images.loaded_images import LoadedImages
from orchestr8.worker.agent.images.manager import ImageManager
from orchestr8.worker.agent.images.prefetch import ImagePrefetcher
from orchestr8.worker.agent.images.tag_updates import NewestImages
from orchestr8.worker.agent.masters.link import MASTERS_FILE, MasterLink, load_addresses
from orchestr8.worker.agent.node.builds.service import BuildService, BuildTools
from orchestr8.worker.agent.node.capacity import allocatable
from orchestr8.worker.agent.node.claim_usage import ClaimMeter
from orchestr8.worker.agent.node.dead_pods import DeadPodResets
from orchestr8.worker.agent.node.disk_space import DiskReclaimer
from orchestr8.worker.agent.node.host_checks import HostFitness
from orchestr8.worker.agent.node.kubelet_api.paths import KubeletPaths
from orchestr8.worker.agent.node.kubelet_api.server import KubeletServer
from orchestr8.worker.agent.node.kubelet_api.snapshot import SnapshotTaker
from orchestr8.worker.agent.node.loaded_rules import LoadedRules
from orchestr8.worker.agent.node.network import NodeNetwork, NodeNetworkReport
from orchestr8.worker.agent.node.policies import NodeNetworkPolicies
from orchestr8.worker.agent.node.read_only_volumes import ReadOnlyVolumes
from orchestr8.worker.agent.node.request_holds import RequestHolds
from orchestr8.worker.agent.node.request_log import RequestLog
from orchestr8.worker.agent.node.runtime_health import RuntimeHealth
from orchestr8.worker.agent.node.service_uses import ServiceUses
from orchestr8.worker.agent.node.services import NodeServices
from orchestr8.worker.agent.node.space_policy import SpaceLimiter
from orchestr8.worker.agent.node.static_pods import StaticPods
from orchestr8.worker.agent.node.status import NodeStatusManager
from orchestr8.worker.agent.node.traffic_history import TrafficHistory
from orchestr8.worker.agent.node.usage import UsageReporter
from orchestr8.worker.agent.node.usage_history import UsageHistory
from orchestr8.worker.agent.node.volume_space import SpaceReporter
from orchestr8.worker.agent.outbox import Outbox
from orchestr8.worker.agent.plugins.manager import PluginManager
from orchestr8.worker.agent.pods.addresses import Addresses, PolicyGate
from orchestr8.worker.agent.pods.confirmations import wait_for_rules, wait_until_unused
from orchestr8.worker.agent.pods.devices import DeviceManager
from orchestr8.worker.agent.pods.node_resources import NodeResources
from orchestr8.worker.agent.pods.pod_task import PodTask
from orchestr8.worker.agent.storage.persistent_volumes import VolumeDirectoryCleanup
from orchestr8.worker.agent.storage.replication.manager import ReplicationManager
from orchestr8.worker.agent.storage.snapshots import SnapshotService
from orchestr8.worker.agent.storage.trash_keeper import TrashKeeper
from orchestr8.worker.agent.volumes.certificates import PodCredentials
from orchestr8.worker.agent.volumes.pod_volumes import PodVolumes
from orchestr8.worker.network.base import PodNetwork
from orchestr8.worker.runtime.base import Runtime
from orchestr8.worker.timings import Timings, timed

_LOG_DIR = Path("/var/log")
STARTUP_WAIT_SECONDS = 1.0  # how long startup waits for an unresponsive runtime; masters wait 5 s for a node


class AgentCore:
    """The state that all other components share, and the wakeups through which they notify each other."""

    def __init__(self, context: AgentContext, store: AssignmentStore, link: MasterLink) -> None:
        self.context = context
        self.store = store
        self.link = link
        self.tasks: dict[str, PodTask] = {}  # by pod uid
        self.status_due, self.services_due, self.limit_due = Wakeup(), Wakeup(), Wakeup()
        self.static_pods = StaticPods(context, self.connection)
        self.plugins = PluginManager(context, self.connection, self.notify_pod, self.status_due.set)

    def notify_pod(self, uid: str) -> None:
        if uid in self.tasks:
            self.tasks[uid].configuration_changed()

    def network_namespaces(self) -> dict[str, str]:
        """Return the namespace of each pod address."""
        observed = (task.observed for task in self.tasks.values() if not task.pod.spec.host_network)
        return {ip: each.sandbox.netns for each in observed if each.sandbox and each.sandbox.netns for ip in each.ips}

    def connection(self) -> RpcConnection | None:
        return self.link.connection

    def allocatable(self) -> Mapping[str, str]:
        """Return the node's allocatable resources. They are computed here because masters do not send them."""
        context = self.context
        return allocatable(context.facts, context.settings, context.assignments().settings().spec.nodes)

    def on_node_ip_change(self) -> None:
        """Replace the connection to the master, which would hang, and update the pods' status."""
        self.link.reconnect()
        for task in self.tasks.values():
            task.update(task.pod)


async def open_core(host: Host, settings: AgentSettings, runtime: Runtime, clock: Clock, random: Random) -> AgentCore:
    """Load the saved assignments, the master addresses and the static pods."""
    store, outbox = await AssignmentStore.open(host), Outbox()
    facts, timings = await host.facts(), Timings()
    context = AgentContext(
        settings=settings,
        facts=facts,
        host=host,
        runtime=timed(runtime, timings, clock),
        outbox=outbox,
        clock=clock,
        assignments=store.assignments,
        timings=timings,
    )
    link = MasterLink(settings.masters, load_addresses(await host.load(MASTERS_FILE)), clock, random)
    core = AgentCore(context, store, link)
    # Load the static pods before any pod is adopted, or running ones would look like orphans.
    store.use_static(await core.static_pods.read() or {})
    return core


class NetworkComponents:
    """The components that manage the node's routes, Services and network policies."""

    def __init__(self, core: AgentCore, pod_network: PodNetwork, addresses: Addresses, gate: PolicyGate) -> None:
        settings, assignments, masters = core.context.settings, core.context.assignments, core.link.addresses
        self.pod_network = pod_network
        self.addresses = addresses
        self.gate = gate
        self.network = network = NodeNetwork(
            settings, pod_network, addresses, assignments, on_change=core.status_due.set, on_move=core.on_node_ip_change
        )
        self.fitness = HostFitness(
            pod_network, network.ready, assignments, network.node_ips, masters, on_change=core.status_due.set
        )
        self.holds = RequestHolds(
            core.context.host, core.context.clock, assignments, lambda name: wait_for_rules(core.connection(), name)
        )
        self.loaded_rules = LoadedRules()
        self.services = NodeServices(
            settings,
            core.context.host,
            pod_network,
            addresses,
            assignments,
            masters=masters,
            in_touch=core.link.in_touch,
            ready=network.ready,
            woken=core.services_due,
            report_error=core.context.outbox.node_error_reporter(settings.node_name),
            on_loaded=self._on_rules_loaded,
            on_announcing=core.link.set_announcing,
            on_handover=core.status_due.set,
        )
        self.resets = DeadPodResets(
            settings.node_name, pod_network, core.context.clock, assignments, core.network_namespaces
        )
        self.policies = NodeNetworkPolicies(
            pod_network, gate, assignments, addresses, network.node_ips, masters, core.context.outbox
        )

    def _on_rules_loaded(self, assignments: Assignments) -> None:
        self.holds.rules_loaded(assignments)
        self.loaded_rules.record(assignments.revision)

    def report(self) -> NodeNetworkReport:
        report = self.fitness.with_findings(self.network.report())
        return msgspec.structs.replace(report, finished_handover=self.services.handover.finished)


class NodeComponents:
    """The components that manage the node's images, volumes, eviction, status and metrics."""

    def __init__(
        self, core: AgentCore, networking: NetworkComponents, devices: DeviceManager, tools: BuildTools | None
    ) -> None:
        context, node_ips, on_change = core.context, networking.network.node_ips, core.status_due.set
        host, runtime, clock, assignments = context.host, context.runtime, context.clock, context.assignments
        images = ImageManager(runtime.images, assignments, clock, host.own_image)
        self.image_collector = ImageGarbageCollector(context, images)
        disk_due = Wakeup()
        self.loaded_images = LoadedImages(context, images, core.connection, on_loaded=disk_due.set)
        self.builds = (
            BuildService(context, tools, images, core.tasks, self.loaded_images, self._make_room) if tools else None
        )
        self.deleted_logs = DeletedLogs(
            host.deleted_logs,
            runtime,
            clock,
            lambda: assignments().settings().spec.nodes,
            lambda: DISK in self.eviction.conditions,
            context.facts.storage_bytes,
        )
        self.trash = TrashKeeper(
            host.volumes, context.settings.node_name, context.outbox, lambda: assignments().settings().spec.nodes
        )
        self.eviction: EvictionManager = EvictionManager(
            context,
            core.allocatable,
            collect=lambda short: self.disk.relieve_pressure(short),
            on_change=self._on_pressure_change,
            trash=self.trash,
        )
        self.disk: DiskReclaimer = DiskReclaimer(
            context,
            self.eviction,
            self.builds,
            self.image_collector,
            self.loaded_images,
            self.deleted_logs,
            on_change,
            disk_due,
        )
        self.read_only_volumes = ReadOnlyVolumes(context, on_change, core.notify_pod)
        self.newest_images = NewestImages(runtime.images, assignments, on_change=on_change)
        self.runtime_health = RuntimeHealth(runtime, clock, on_change=on_change)
        self.status = NodeStatusManager(
            context,
            devices,
            core.plugins,
            self.runtime_health,
            node_ips=node_ips,
            pressures=lambda: self.eviction.conditions,
            network=networking.report,
            newest=self.newest_images.report,
            disk_conditions=lambda: (*self.disk.conditions, *self.read_only_volumes.conditions),
            woken=core.status_due,
        )
        self.credentials = PodCredentials(host, clock, core.connection)
        self.volume_cleanup = VolumeDirectoryCleanup(context)
        self.space = SpaceReporter(context, core.connection)
        self.space_limiter = SpaceLimiter(context)
        self.snapshots = SnapshotService(context)
        self.replication = ReplicationManager(context, core.connection, core.notify_pod)
        self.prefetcher = ImagePrefetcher(context, images, lambda: DISK in self.eviction.conditions)
        self.resources = NodeResources(
            images=images,
            volumes=PodVolumes(
                host, runtime, context.outbox, assignments, core.allocatable, self.credentials, core.plugins
            ),
            volume_refusal=self.read_only_volumes.refusal,
            plugins=core.plugins,
            devices=devices,
            deleted_logs=self.deleted_logs,
            network=networking.pod_network,
            addresses=networking.addresses,
            policy_gate=networking.gate,
            node_ips=node_ips,
            allocatable=core.allocatable,
            wait_until_unused=lambda pod: wait_until_unused(assignments, core.connection, pod),
        )
        self.history = UsageHistory(host, clock, assignments)
        self.claim_meter = ClaimMeter(host.volumes, assignments, self.history.set_claim_bytes)
        self.traffic = TrafficHistory(host, clock, assignments)
        self.service_uses = ServiceUses(
            host, networking.pod_network, networking.addresses, assignments, self.eviction.spare_memory
        )
        self.requests = RequestLog(host, clock, assignments)
        self.usage = UsageReporter(
            host, runtime, context.outbox, clock, lambda uid: assignments().api_uid(uid), self.history
        )
        snapshots = SnapshotTaker(context, core.tasks, core.plugins, lambda: self.usage.latest)
        self.kubelet_paths = KubeletPaths(snapshots, core.tasks, context.timings, _LOG_DIR, self.traffic.metrics)
        self.kubelet_server = KubeletServer(self.kubelet_paths, core.connection, clock)

    async def initialize(self) -> None:
        """Load the saved records and build the first node status."""
        await self.image_collector.load_records()
        await self.history.load()
        await self.traffic.load()
        await self.requests.load()
        await self.eviction.measure()  # before the first pod is admitted
        with trio.move_on_after(STARTUP_WAIT_SECONDS):
            await self.status.list_images()
        await self.status.refresh()

    async def _make_room(self) -> None:
        await self.disk.make_room()

    def _on_pressure_change(self) -> None:
        self.status.resend()
        self.disk.woken.set()
