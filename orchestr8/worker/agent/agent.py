"""Assembles the agent, this node's kubelet. ``run_agent`` runs it on the real host, ``run_on`` on any ``Host``.

Each component may import only those listed below it (pyproject.toml enforces the order):

    masters/         sessions with the masters: registration, heartbeats, assignments and status reports
    node/            node networking, Services, network policies, status, shutdown, static pods, the kubelet API
    eviction/        node-pressure and local storage eviction
    pods/            one task per pod: sync.py decides, executor.py executes, status.py reports
    images/          image pulls, manually loaded images and garbage collection
    volumes/         pod volumes
    deleted_logs.py  log tails of deleted pods
    host/            host access: files, mounts, measurements and probes

The agent keeps pods running without a master, because the last accepted assignments are saved on disk. It also stays
connected to the masters while the container runtime is down, and reports that the node cannot run pods. No pod is
started until the agent knows which containers are already running.
"""

from __future__ import annotations

from collections.abc import Callable, Mapping, Sequence
from pathlib import Path
from random import Random
from typing import Any

import trio

from orchestr8.api.pods.pod import Pod
from orchestr8.clock import Clock
from orchestr8.doctor.exchange import Instruments
from orchestr8.rpc.connection import RpcConnection
from orchestr8.rpc.network import Network
from orchestr8.rpc.service import RpcService
from orchestr8.wakeup import Wakeup
from orchestr8.worker.agent.assignments import Assignments, AssignmentStore
from orchestr8.worker.agent.context import AgentContext, AgentSettings
from orchestr8.worker.agent.deleted_logs import DeletedLogs
from orchestr8.worker.agent.eviction.local_storage import LocalStorageEviction
from orchestr8.worker.agent.eviction.manager import EvictionManager
from orchestr8.worker.agent.eviction.thresholds import DISK
from orchestr8.worker.agent.host.base import Host
from orchestr8.worker.agent.host.linux import open_host
from orchestr8.worker.agent.images.garbage_collection import ImageGarbageCollector
from orchestr8.worker.agent.images.loaded_blobs import blob_service
from orchestr8.worker.agent.images.loaded_images import LoadedImages
from orchestr8.worker.agent.images.manager import ImageManager
from orchestr8.worker.agent.images.newest import NewestImages
from orchestr8.worker.agent.masters.heartbeat_thread import Heartbeat, HeartbeatThread
from orchestr8.worker.agent.masters.link import MASTERS_FILE, MasterLink, load_addresses
from orchestr8.worker.agent.masters.session import Session
from orchestr8.worker.agent.node import shutdown
from orchestr8.worker.agent.node.allocatable_limit import enforce_allocatable
from orchestr8.worker.agent.node.capacity import allocatable
from orchestr8.worker.agent.node.dns_data import dns_data
from orchestr8.worker.agent.node.examination import examination_service
from orchestr8.worker.agent.node.fitness import HostFitness, peer_service
from orchestr8.worker.agent.node.kubelet_api.paths import KubeletPaths
from orchestr8.worker.agent.node.kubelet_api.server import KubeletServer
from orchestr8.worker.agent.node.kubelet_api.snapshot import SnapshotTaker
from orchestr8.worker.agent.node.network import NodeNetwork
from orchestr8.worker.agent.node.policies import NodeNetworkPolicies
from orchestr8.worker.agent.node.runtime_health import RuntimeHealth
from orchestr8.worker.agent.node.services import NodeServices
from orchestr8.worker.agent.node.shutdown import Shutdown
from orchestr8.worker.agent.node.static_pods import StaticPods, TasksByApiUid
from orchestr8.worker.agent.node.status import NodeStatusManager
from orchestr8.worker.agent.node.trust import NodeIdentity, NodeTrust
from orchestr8.worker.agent.node.usage import UsageReporter
from orchestr8.worker.agent.node.usage_history import UsageHistory
from orchestr8.worker.agent.outbox import Outbox
from orchestr8.worker.agent.pods import runtime_events
from orchestr8.worker.agent.pods.addresses import Addresses, PolicyGate, adopt_links
from orchestr8.worker.agent.pods.devices import DeviceManager, device_patterns
from orchestr8.worker.agent.pods.log_search import log_search_service
from orchestr8.worker.agent.pods.manager import PodManager
from orchestr8.worker.agent.pods.node_resources import NodeResources
from orchestr8.worker.agent.pods.pod_task import PodTask
from orchestr8.worker.agent.pods.runtime_events import rotate_logs_periodically
from orchestr8.worker.agent.pods.streaming import pod_stream_service
from orchestr8.worker.agent.volumes.certificates import PodCredentials
from orchestr8.worker.agent.volumes.persistent_folders import VolumeDirectoryCleanup, VolumeTransferService
from orchestr8.worker.agent.volumes.pod_volumes import PodVolumes
from orchestr8.worker.dns.base import NodeDns
from orchestr8.worker.network.base import PodNetwork
from orchestr8.worker.runtime.base import Runtime
from orchestr8.worker.timings import Timings, timed

_LOG_DIR = Path("/var/log")
_STARTUP_WAIT_SECONDS = 1.0  # how long startup waits for an unresponsive runtime; masters wait 5 s for a node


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
    task_status: trio.TaskStatus[Shutdown] = trio.TASK_STATUS_IGNORED,
) -> None:
    """Run the agent on any ``Host``. ``task_status`` receives the object that stops the pods on host shutdown."""
    store, outbox = await AssignmentStore.open(host), Outbox()
    assignments, facts = store.assignments, await host.facts()
    timings = Timings()
    runtime = timed(runtime, timings, clock)
    context = AgentContext(
        settings=settings,
        facts=facts,
        host=host,
        runtime=runtime,
        outbox=outbox,
        clock=clock,
        assignments=assignments,
        timings=timings,
    )
    link = MasterLink(settings.masters, load_addresses(await host.load(MASTERS_FILE)), clock, random)
    tasks: dict[str, PodTask] = {}  # by pod uid
    status_due, services_due, limit_due = Wakeup(), Wakeup(), Wakeup()

    def connection() -> RpcConnection | None:
        return link.connection

    def offered() -> Mapping[str, str]:
        """Return the node's allocatable resources. They are computed here because masters do not send them."""
        return allocatable(facts, settings, assignments().settings().spec.nodes)

    def moved() -> None:
        """Handle a change of the node IP: replace the connection, which would hang, and update the pods' status."""
        link.reconnect()
        for task in tasks.values():
            task.update(task.pod)

    static_pods = StaticPods(context, connection)
    store.use_static(await static_pods.read() or {})  # load first, or running static pods would look like orphans
    addresses, gate, devices = (
        Addresses(on_change=services_due.set),
        PolicyGate(),
        DeviceManager(device_patterns(settings.devices)),
    )
    await adopt_links(pod_network, addresses, assignments())
    network = NodeNetwork(settings, pod_network, addresses, assignments, on_change=status_due.set, on_move=moved)
    fitness = HostFitness(
        pod_network, network.ready, assignments, network.node_ips, link.addresses, on_change=status_due.set
    )
    services = NodeServices(
        settings,
        host,
        pod_network,
        addresses,
        assignments,
        masters=link.addresses,
        in_touch=link.in_touch,
        ready=network.ready,
        woken=services_due,
    )
    policies = NodeNetworkPolicies(pod_network, gate, assignments, addresses, network.node_ips, link.addresses)
    images = ImageManager(runtime.images, assignments, clock, host.own_image)
    image_keeper, loader = ImageGarbageCollector(context, images), LoadedImages(context, images, connection)
    deleted_logs = DeletedLogs(host.deleted_logs, runtime, clock, lambda: DISK in pressure.conditions)

    async def free_disk(missing_bytes: int) -> int:
        return await deleted_logs.free() or await image_keeper.free(missing_bytes)

    pressure: EvictionManager = EvictionManager(context, offered, collect=free_disk, on_change=status_due.set)
    newest = NewestImages(runtime.images, assignments, on_change=status_due.set)
    runtime_health = RuntimeHealth(runtime, clock, on_change=status_due.set)
    status = NodeStatusManager(
        context,
        devices,
        runtime_health,
        node_ips=network.node_ips,
        pressures=lambda: pressure.conditions,
        network=lambda: fitness.with_findings(network.report()),
        newest=newest.report,
        woken=status_due,
    )
    tokens, directories = PodCredentials(host, clock, connection), VolumeDirectoryCleanup(context)
    node = NodeResources(
        images=images,
        volumes=PodVolumes(host, runtime, outbox, assignments, offered, tokens),
        devices=devices,
        deleted_logs=deleted_logs,
        network=pod_network,
        addresses=addresses,
        policy_gate=gate,
        node_ips=network.node_ips,
        allocatable=offered,
    )
    history = UsageHistory(host, clock, assignments)
    usage = UsageReporter(host, runtime, outbox, clock, lambda uid: assignments().api_uid(uid), history)
    kubelet_paths = KubeletPaths(SnapshotTaker(context, tasks, lambda: usage.latest), tasks, timings, _LOG_DIR)
    kubelet_server = KubeletServer(kubelet_paths, connection, clock)
    await image_keeper.load_records()
    await history.load()
    await pressure.measure()  # before the first pod is admitted
    with trio.move_on_after(_STARTUP_WAIT_SECONDS):
        await status.list_images()
    await status.refresh()
    async with trio.open_nursery() as nursery:
        await nursery.start(image_keeper.run)
        pods = PodManager(
            context,
            node,
            tasks,
            nursery,
            refusal=pressure.refusal,
            interrupted=shutdown.interrupted_containers(await host.load(shutdown.FILE)),
            remember=store.save_final_status,
        )

        def set_changed(before: Assignments, confirmed: bool) -> None:
            own = assignments().node(settings.node_name)
            if own is not None:
                network.use(pod_cidrs=own.spec.pod_ranges)
                status.compare(own)
            network.changed()
            image_keeper.settings_changed()
            newest.changed.set()
            loader.changed()
            services_due.set()
            limit_due.set()
            policies.changed()
            names.update(dns_data(assignments(), settings.node_name, network.node_ips(), network.service_cidr))
            pods.reconcile(before=before, confirmed=confirmed)
            directories.changed()
            static_pods.changed.set()

        def use_static(static: Mapping[str, Pod]) -> None:
            before = assignments()
            store.use_static(static)
            set_changed(before, confirmed=False)

        def deliver(message: Mapping[str, Any]) -> None:
            before = assignments()
            if store.accept(message):
                set_changed(before, confirmed=True)

        def registered(answer: Mapping[str, Any]) -> None:
            network.use(service_cidr=str(answer.get("service_cidr") or ""))
            status.resend()

        def session_began() -> None:
            loader.changed()
            kubelet_server.session_began.set()

        set_changed(assignments(), confirmed=False)
        service = pod_stream_service(runtime, pod_network, TasksByApiUid(tasks, assignments), clock)
        service.include(VolumeTransferService(host.volumes, assignments).service)
        service.include(log_search_service(context, tasks, deleted_logs))
        service.include(peer_service(host, assignments))
        service.include(blob_service(host.blobs, loader.received))
        if instruments is not None:
            service.include(examination_service(context, instruments, pod_network, link.addresses))
        service.include(NodeTrust(host, identity, kubelet_server, tokens.tokens, tasks, connection).service)
        for each in (kubelet_paths.service, history.service, *host_services):
            service.include(each)
        session = Session(
            context,
            link,
            rpc_network,
            service,
            random,
            node=status.node,
            on_registered=registered,
            deliver=deliver,
            on_session=session_began,
            on_heartbeat=on_heartbeat,
        )
        nursery.start_soon(network.run)
        nursery.start_soon(network.follow_addresses)
        nursery.start_soon(network.probe)
        nursery.start_soon(fitness.run)
        nursery.start_soon(services.run)
        nursery.start_soon(policies.run)
        nursery.start_soon(names.run, host.resolv_conf)
        nursery.start_soon(runtime_health.run)
        nursery.start_soon(status.run)
        nursery.start_soon(status.list_images_periodically)
        nursery.start_soon(pressure.run, tasks)
        nursery.start_soon(enforce_allocatable, context, limit_due)
        nursery.start_soon(pods.admit_periodically)
        nursery.start_soon(LocalStorageEviction(host, runtime).run, tasks)
        nursery.start_soon(usage.run)
        nursery.start_soon(history.save_periodically)
        nursery.start_soon(deleted_logs.run)
        if settings.kubelet_port:
            nursery.start_soon(kubelet_server.run, settings.kubelet_port)
        nursery.start_soon(rotate_logs_periodically, runtime, assignments)
        nursery.start_soon(store.save_changes)
        nursery.start_soon(directories.run)
        nursery.start_soon(static_pods.follow, use_static)
        nursery.start_soon(static_pods.keep_mirrors)
        nursery.start_soon(tokens.run, tasks)
        nursery.start_soon(runtime_events.follow_events, runtime, tasks)
        nursery.start_soon(runtime_events.list_periodically, runtime, clock, tasks, pods.handle_unknown_sandbox)
        nursery.start_soon(loader.run)
        nursery.start_soon(newest.run)
        nursery.start_soon(session.run)
        nursery.start_soon(pods.adopt_running_pods, runtime_health.record_listing)
        with trio.move_on_after(_STARTUP_WAIT_SECONDS):
            await pods.adopted.wait()
        task_status.started(
            Shutdown(host, outbox, assignments, tasks, pods.stop_starting_pods, status.announce_stop, session.leave)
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
    task_status: trio.TaskStatus[Shutdown] = trio.TASK_STATUS_IGNORED,
) -> None:
    """Run the agent on this host until cancelled. Pods keep running afterwards.

    ``task_status`` is signalled once the assigned pods have been adopted, or after a short wait if the runtime is
    unresponsive. It receives the object that stops the pods on host shutdown. ``state_dir`` survives a reboot.
    ``run_dir`` does not, and holds data that must never be written to disk. ``host_services`` are exposed to the
    masters in addition to the agent's own RPC services. Raises ConfigError for invalid settings.
    """
    host = await open_host(state_dir, run_dir, random)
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
            task_status=task_status,
        )
