"""Runs a worker: its identity, the container runtime, the pod network, and the agent that uses them.

The worker starts without a master, from the last accepted assignments on its disk. It also starts without Podman, and
then reports to the masters that the runtime is down. When the worker stops, the containers, their addresses and the
Service rules stay in place, unless the host is shutting down (lifecycle.py).
"""

from __future__ import annotations

import functools
import random
from pathlib import Path

import trio

from orchestr8 import __version__
from orchestr8.config import WorkerSettings
from orchestr8.doctor.exchange import Instruments
from orchestr8.errors import ConfigError
from orchestr8.outbound.drill import load_drill
from orchestr8.pki import files
from orchestr8.rpc.network import split_address
from orchestr8.supervise import Lifetime
from orchestr8.upgrade.inbox import Inbox, host_service
from orchestr8.upgrade.messages import WORKER
from orchestr8.util.clock import Clock
from orchestr8.worker import lifecycle, requirements
from orchestr8.worker.agent.agent import run_agent
from orchestr8.worker.agent.context import AgentSettings
from orchestr8.worker.agent.masters import link
from orchestr8.worker.agent.node.builds.files import BuildFiles
from orchestr8.worker.agent.node.builds.service import BuildTools
from orchestr8.worker.dns.server import DnsServer
from orchestr8.worker.host_control import host_control_service
from orchestr8.worker.identity import WorkerIdentity
from orchestr8.worker.network import host_address
from orchestr8.worker.network.kernel import KernelNetwork
from orchestr8.worker.runtime.podman import open_podman
from orchestr8.worker.runtime.podman_service import START_SECONDS

_PODMAN_SECONDS = 1.0  # after this, start anyway and report Podman as unresponsive


async def _open_network(directory: Path, wireguard_program: str) -> KernelNetwork:
    if (drill := load_drill()) is None:
        return KernelNetwork(directory, wireguard_program)
    from orchestr8.worker.network.drill import DrillNetwork

    network = DrillNetwork(directory, wireguard_program, drill)
    await network.close_host()
    return network


async def run_worker(settings: WorkerSettings, lifetime: Lifetime) -> None:
    """Run this host's worker until ``lifetime`` stops it. Raises ConfigError if it has not joined a cluster."""
    worker = settings.worker
    clock, rng = Clock(), random.SystemRandom()
    directory = Path(worker.data_dir)
    identity = await trio.to_thread.run_sync(files.load_identity, directory / "pki")
    if identity is None or not worker.masters:
        raise ConfigError(
            f"this worker has not joined a cluster ({directory}/pki or worker.masters is empty): run `orchestr8 token "
            "create` on a master, then run the `orchestr8 join` command that it prints on this host"
        )
    await trio.to_thread.run_sync(functools.partial(requirements.check, own_podman=not worker.podman_socket))
    run_dir = Path(worker.run_dir)
    towards = "" if worker.address else host_address.route_target(split_address(worker.masters[0])[0])
    masters = functools.partial(link.known_masters, directory, worker.masters)
    own = WorkerIdentity(directory / "pki", identity, masters, clock, rng)
    podman = functools.partial(
        open_podman,
        worker.podman_socket or f"{worker.run_dir}/podman.sock",
        run_dir=run_dir,
        wait_seconds=_PODMAN_SECONDS,
        idle_seconds=worker.podman_idle_seconds if worker.podman_on_demand or not worker.podman_socket else 0,
    )
    with lifecycle.worker_lock(run_dir):
        network = await _open_network(directory, worker.wireguard_program)
        async with trio.open_nursery() as nursery, podman(foreign=bool(worker.podman_socket)) as runtime:
            await nursery.start(clock.watch_steps, directory / "clock")
            nursery.start_soon(own.renew_when_due)
            agent = functools.partial(
                run_agent,
                AgentSettings(
                    node_name=worker.name,
                    node_ip=worker.address or await host_address.initial_node_ip(worker.joined_address, towards),
                    public_address=worker.public_address,
                    masters=worker.masters,
                    towards=towards,
                    labels=worker.labels,
                    taints=worker.taints,
                    kubelet_port=worker.kubelet_port,
                    kubelet_dir=worker.kubelet_dir and str(Path("/", worker.kubelet_dir)),
                    static_pod_dir=worker.static_pod_dir,
                    max_pods=worker.max_pods,
                    reserved_cpu_millis=worker.reserved_cpu_millis,
                    reserved_memory_bytes=worker.reserved_memory_bytes,
                    devices=worker.devices,
                    gpu_shares=worker.gpu_shares,
                    seccomp_dir=str(directory / "seccomp"),
                    version=f"v{__version__}",
                ),
                runtime,
                network,
                DnsServer(rng, lifetime.sockets),
                own.network,
                clock,
                rng,
                state_dir=directory,
                run_dir=run_dir,
                instruments=Instruments.of(worker.name, worker=worker),
                volume_group=worker.volume_group,
                identity=own,
                build_tools=BuildTools(runtime.builder, BuildFiles(directory)),
                host_services=(host_control_service(worker), host_service(Inbox(WORKER))),
            )
            shutdown = await nursery.start(agent)
            lifetime.ready(f"node {worker.name} is running its pods")
            await lifetime.stopping.wait()
            lifetime.extend_stop(lifecycle.SYSTEMD_QUERY_SECONDS + worker.stop_grace_seconds)
            if await lifecycle.is_host_shutting_down(run_dir):
                lifetime.extend_stop(START_SECONDS + shutdown.seconds + worker.stop_grace_seconds)
                await runtime.keep_service_running()
                await shutdown.run()
            else:
                lifetime.extend_stop(worker.stop_grace_seconds)
                await shutdown.leave()
            nursery.cancel_scope.cancel()
