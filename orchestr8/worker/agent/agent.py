"""Assembles the agent, this node's kubelet. ``run_agent`` runs it on the real host, ``run_on`` on any ``Host``.

Each component may import only those listed below it (pyproject.toml enforces the order):

    masters/         sessions with the masters: registration, heartbeats, assignments and status reports
    node/            node networking, Services, network policies, status, shutdown, static pods, builds, kubelet API
    eviction/        node-pressure and local storage eviction
    pods/            one task per pod: sync.py decides, executor.py executes, status.py reports
    images/          image pulls, manually loaded images and garbage collection
    volumes/         pod volumes, and the node's copies of replicated volumes
    plugins/         CSI drivers, device plugins and DRA plugins
    deleted_logs.py  logs of deleted pods
    host/            host access: files, mounts, measurements and probes

The agent keeps pods running without a master, because the last accepted assignments are saved on disk. It also stays
connected to the masters while the container runtime is down, and reports that the node cannot run pods. No pod is
started until the agent knows which containers are already running.
"""

from __future__ import annotations

from collections.abc import Awaitable, Callable, Mapping, Sequence
from functools import partial
from pathlib import Path
from random import Random
from typing import TypeVarTuple

import trio

from orchestr8.api.pods.pod import Pod
from orchestr8.doctor.exchange import Instruments
from orchestr8.error_boundary import ErrorBoundary, run_with_restarts
from orchestr8.rpc.methods.nodes import AssignmentsMessage, NodeRegistration
from orchestr8.rpc.network import Network
from orchestr8.rpc.service import RpcService
from orchestr8.util.clock import Clock
from orchestr8.worker.agent.assignments import Assignments
from orchestr8.worker.agent.components import (
    STARTUP_WAIT_SECONDS,
    AgentCore,
    NetworkComponents,
    NodeComponents,
    open_core,
)
from orchestr8.worker.agent.context import AgentSettings
from orchestr8.worker.agent.eviction.local_storage import LocalStorageEviction
from orchestr8.worker.agent.host.base import Host
from orchestr8.worker.agent.host.linux import open_host
from orchestr8.worker.agent.images.backups import ImageBackupService
from orchestr8.worker.agent.images.loaded_blobs import blob_service
from orchestr8.worker.agent.masters.heartbeat_thread import Heartbeat, HeartbeatThread
from orchestr8.worker.agent.masters.session import Session
from orchestr8.worker.agent.node import shutdown
from orchestr8.worker.agent.node.allocatable_limit import enforce_allocatable
from orchestr8.worker.agent.node.builds.service import BuildTools
from orchestr8.worker.agent.node.ca_rotation import NodeIdentity, NodeTrust
from orchestr8.worker.agent.node.database_servers import find_server
from orchestr8.worker.agent.node.dns_data import dns_data
from orchestr8.worker.agent.node.doctor import examination_service
from orchestr8.worker.agent.node.host_checks import peer_service
from orchestr8.worker.agent.node.shutdown import Shutdown
from orchestr8.worker.agent.node.static_pods import TasksByApiUid
from orchestr8.worker.agent.pods import runtime_events
from orchestr8.worker.agent.pods.addresses import Addresses, PolicyGate, adopt_links
from orchestr8.worker.agent.pods.anonymous_volumes import anonymous_volume_service
from orchestr8.worker.agent.pods.devices import DeviceManager, device_patterns
from orchestr8.worker.agent.pods.log_search import log_search_service
from orchestr8.worker.agent.pods.manager import PodManager
from orchestr8.worker.agent.pods.runtime_events import rotate_logs_periodically
from orchestr8.worker.agent.pods.streaming import pod_stream_service
from orchestr8.worker.agent.storage.backup_catalog import backup_catalog_service
from orchestr8.worker.agent.storage.backups import VolumeBackupService
from orchestr8.worker.agent.storage.transfer import VolumeReplacer, VolumeTransferService
from orchestr8.worker.dns.base import NodeDns
from orchestr8.worker.network.base import PodNetwork
from orchestr8.worker.runtime.base import Runtime

Ts = TypeVarTuple("Ts")


async def run_on(
    host: Host,
    settings: AgentSettings,
    *,
    runtime: Runtime,
    pod_network: PodNetwork,
    names: NodeDns,
    rpc_network: Network,
    clock: Clock,
    random: Random,
    on_heartbeat: Callable[[Heartbeat | None], None] = lambda beat: None,
    identity: NodeIdentity | None = None,
    host_services: Sequence[RpcService] = (),
    instruments: Instruments | None = None,
    build_tools: BuildTools | None = None,
    task_status: trio.TaskStatus[Shutdown] = trio.TASK_STATUS_IGNORED,
) -> None:
    """Run the agent on any ``Host``. ``task_status`` receives the object that stops the pods on host shutdown."""
    core = await open_core(host, settings, runtime, clock, random)
    context, assignments = core.context, core.context.assignments
    addresses, gate = Addresses(on_change=core.services_due.set), PolicyGate()
    devices = DeviceManager(device_patterns(settings.devices), settings.gpu_shares)
    await adopt_links(pod_network, addresses, assignments())
    networking = NetworkComponents(core, pod_network, addresses, gate)
    node = NodeComponents(core, networking, devices, build_tools)
    async with trio.open_nursery() as nursery:
        await core.plugins.resume(nursery)
        await node.initialize()
        await nursery.start(node.image_collector.run)
        pods = await _create_pod_manager(core, node, nursery)
        agent = _Agent(core, networking, node, pods, names)
        agent.reconcile(assignments(), confirmed=False)
        session = Session(
            context,
            core.link,
            rpc_network,
            agent.build_rpc_service(identity, host_services, instruments),
            random,
            node=node.status.node,
            on_registered=agent.on_registered,
            deliver=agent.on_assignments,
            on_session=agent.on_session,
            on_heartbeat=on_heartbeat,
        )
        agent.start_tasks(nursery, session)
        with trio.move_on_after(STARTUP_WAIT_SECONDS):
            await pods.adopted.wait()
        hold, announce = pods.stop_starting_pods, node.status.announce_stop
        task_status.started(
            Shutdown(context, core.tasks, core.plugins, node.replication, hold, announce, session.leave)
        )


async def run_agent(
    settings: AgentSettings,
    runtime: Runtime,
    pod_network: PodNetwork,
    names: NodeDns,
    rpc_network: Network,
    clock: Clock,
    random: Random,
    *,
    state_dir: Path,
    run_dir: Path,
    identity: NodeIdentity | None = None,
    host_services: Sequence[RpcService] = (),
    instruments: Instruments | None = None,
    build_tools: BuildTools | None = None,
    volume_group: str = "",
    task_status: trio.TaskStatus[Shutdown] = trio.TASK_STATUS_IGNORED,
) -> None:
    """Run the agent on this host until cancelled. Pods keep running afterwards.

    ``task_status`` is signalled once the assigned pods have been adopted, or after a short wait if the runtime is
    unresponsive. It receives the object that stops the pods on host shutdown. ``state_dir`` survives a reboot.
    ``run_dir`` does not, and holds data that must never be written to disk. ``host_services`` are exposed to the
    masters in addition to the agent's own RPC services. Raises ConfigError for invalid settings.
    """
    host = await open_host(state_dir, run_dir, random, volume_group)
    with HeartbeatThread(rpc_network) as thread:
        await run_on(
            host,
            settings,
            runtime=runtime,
            pod_network=pod_network,
            names=names,
            rpc_network=rpc_network,
            clock=clock,
            random=random,
            on_heartbeat=thread.sent,
            identity=identity,
            host_services=host_services,
            instruments=instruments,
            build_tools=build_tools,
            task_status=task_status,
        )


async def _create_pod_manager(core: AgentCore, node: NodeComponents, nursery: trio.Nursery) -> PodManager:
    return PodManager(
        core.context,
        node.resources,
        core.tasks,
        nursery,
        refusal=node.eviction.refusal,
        interrupted=shutdown.interrupted_containers(await core.context.host.load(shutdown.FILE)),
        remember=core.store.save_final_status,
    )


class _Agent:
    """Connects the components to each other and to the session with the masters."""

    def __init__(
        self, core: AgentCore, networking: NetworkComponents, node: NodeComponents, pods: PodManager, names: NodeDns
    ) -> None:
        self._core = core
        self._networking = networking
        self._node = node
        self._pods = pods
        self._names = names
        self._report_error = core.context.outbox.node_error_reporter(core.context.settings.node_name)

    def reconcile(self, before: Assignments, *, confirmed: bool) -> None:
        """Notify every component that the assignments have changed. ``confirmed`` means that a master sent them."""
        core, node, network = self._core, self._node, self._networking.network
        assignments, node_name = core.context.assignments, core.context.settings.node_name
        own = assignments().node(node_name)
        if own is not None:
            network.use(pod_cidrs=own.spec.pod_ranges)
            node.status.compare(own)
        addresses = self._networking.addresses
        for notify in (
            network.changed,
            node.status.settings_changed,
            node.image_collector.settings_changed,
            node.newest_images.changed.set,
            node.loaded_images.changed,
            core.services_due.set,
            self._networking.holds.changed,
            core.limit_due.set,
            self._networking.policies.changed,
            self._networking.resets.changed,
            lambda: self._names.update(
                dns_data(assignments(), node_name, network.node_ips(), network.service_cidr, addresses)
            ),
            lambda: self._pods.reconcile(before=before, confirmed=confirmed),
            core.plugins.on_assignments,
            node.volume_cleanup.changed,
            node.space.changed,
            node.claim_meter.changed,
            node.space_limiter.changed,
            lambda: node.replication.changed(confirmed=confirmed),
            node.prefetcher.changed,
            core.static_pods.changed.set,
        ):
            with ErrorBoundary("an update of the assignments", self._report_error):
                notify()

    def on_static_pods(self, pods: Mapping[str, Pod]) -> None:
        before = self._core.store.assignments()
        self._core.store.use_static(pods)
        self.reconcile(before, confirmed=False)

    def on_assignments(self, message: AssignmentsMessage) -> None:
        before = self._core.store.assignments()
        if message.get("full"):  # a restore may have brought back an old status, with another version and capacity
            self._node.status.resend()
        if self._core.store.accept(message):
            self.reconcile(before, confirmed=True)

    def on_registered(self, response: NodeRegistration) -> None:
        self._networking.network.use(service_cidr=response.service_cidr)
        self._node.status.resend()

    def on_session(self) -> None:
        self._node.loaded_images.changed()
        self._core.plugins.on_session()
        self._node.kubelet_server.session_began.set()

    def build_rpc_service(
        self, identity: NodeIdentity | None, host_services: Sequence[RpcService], instruments: Instruments | None
    ) -> RpcService:
        """Return the RPC service that masters call on this node."""
        core, node, pod_network = self._core, self._node, self._networking.pod_network
        context, tasks = core.context, core.tasks
        host, assignments = context.host, context.assignments
        api_tasks, wait_for_adoption = TasksByApiUid(tasks, assignments), self._pods.wait_for_adoption
        service = pod_stream_service(
            context.runtime, pod_network, api_tasks, context.clock, wait_for_adoption, node.service_uses.session
        )
        service.include(anonymous_volume_service(context.runtime, api_tasks, wait_for_adoption))
        replacer = VolumeReplacer(host.volumes, assignments, context.settings.node_name)
        service.include(VolumeTransferService(host.volumes, replacer).service)
        service.include(node.snapshots.service)
        servers = partial(find_server, context, api_tasks, wait_for_adoption)
        service.include(VolumeBackupService(host.volumes, replacer, core.plugins, servers).service)
        service.include(node.trash.service)
        service.include(self._networking.holds.service)
        service.include(self._networking.loaded_rules.service)
        service.include(backup_catalog_service())
        service.include(log_search_service(context, tasks, node.deleted_logs, wait_for_adoption))
        service.include(peer_service(host, assignments))
        service.include(blob_service(host.blobs, node.loaded_images.received))
        restic_directory = Path(host.volumes.root, ".restic", "images")
        service.include(ImageBackupService(host.blobs, restic_directory, node.loaded_images.changed).service)
        if node.builds is not None:
            service.include(node.builds.service)
        if instruments is not None:
            service.include(examination_service(context, instruments, pod_network, core.link.addresses))
        trust = NodeTrust(host, identity, node.kubelet_server, node.credentials.tokens, tasks, core.connection)
        for each in (trust.service, node.kubelet_paths.service, node.history.service, *host_services):
            service.include(each)
        service.include(node.traffic.service)
        service.include(node.requests.service)
        service.include(node.service_uses.service)
        service.include(node.newest_images.service)
        return service

    def start_tasks(self, nursery: trio.Nursery, session: Session) -> None:
        """Start the background task of every component."""
        core, networking, node, pods = self._core, self._networking, self._node, self._pods
        context, tasks, runtime = core.context, core.tasks, core.context.runtime
        nursery.start_soon(networking.network.run)
        nursery.start_soon(networking.network.follow_addresses)
        nursery.start_soon(networking.network.probe)
        nursery.start_soon(networking.fitness.run)
        nursery.start_soon(node.runtime_health.run)
        nursery.start_soon(self._names.run, context.host.resolv_conf)  # it restarts itself, to keep its sockets
        nursery.start_soon(node.replication.run)  # it restarts itself, unless the host is shutting down

        def start(name: str, work: Callable[[*Ts], Awaitable[None]], *arguments: *Ts) -> None:
            """Start a task that handles users' objects or files, and must therefore not end the worker."""
            nursery.start_soon(lambda: run_with_restarts(name, work, *arguments, report=self._report_error), name=name)

        start("the Service rules", networking.services.run)
        start("the held requests", networking.holds.run)
        start("the network policy rules", networking.policies.run)
        start("connection resets", networking.resets.run, pods.adopted)
        start("the node status", node.status.run)
        start("the image list", node.status.list_images_periodically)
        start("eviction", node.eviction.run, tasks)
        start("the allocatable limit", enforce_allocatable, context, core.limit_due)
        start("pod admission", pods.admit_periodically)
        start("local storage eviction", LocalStorageEviction(context.host, runtime).run, tasks)
        start("usage measurement", node.usage.run)
        start("the usage history", node.history.save_periodically)
        start("the disk usage of claims", node.claim_meter.run)
        start("the traffic history", node.traffic.run)
        start("the request log", node.requests.run)
        start("the logs of deleted pods", node.deleted_logs.run)
        if context.settings.kubelet_port:
            start("the kubelet API", node.kubelet_server.run, context.settings.kubelet_port)
        start("log rotation", rotate_logs_periodically, runtime, context.assignments, context.facts.storage_bytes)
        start("saving the assignments", core.store.save_changes)
        start("volume cleanup", node.volume_cleanup.run)
        start("volume growth", node.space.run)
        start("full directories", node.space.watch_directories)
        start("the space of thin volumes", node.space_limiter.run)
        start("read-only volumes", node.read_only_volumes.run)
        start("snapshot cleanup", node.snapshots.run)
        start("image prefetching", node.prefetcher.run)
        start("the volume trash", node.trash.run)
        start("static pods", core.static_pods.follow, self.on_static_pods)
        start("mirror pods", core.static_pods.keep_mirrors)
        start("pod credentials", node.credentials.run, tasks)
        start("runtime events", runtime_events.follow_events, runtime, tasks)
        on_stray = pods.handle_unknown_sandbox
        start("the container listing", runtime_events.list_periodically, runtime, context.clock, tasks, on_stray)
        start("disk space", node.disk.run)
        start("loaded images", node.loaded_images.run)
        if node.builds is not None:
            start("build cache cleanup", node.builds.prune_periodically)
        start("the check for newer images", node.newest_images.run)
        start("the master session", session.run)
        start("pod adoption", pods.adopt_running_pods, node.runtime_health.record_listing)
