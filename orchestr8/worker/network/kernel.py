"""The node's network, implemented with veth links, routes and nftables."""

from __future__ import annotations

from collections.abc import Callable, Iterator, Mapping
from pathlib import Path

import trio

from orchestr8.api.network.allowed_traffic import PodPolicies
from orchestr8.doctor.model import OverlaySurvey
from orchestr8.worker.network import families, host_address, nft_table
from orchestr8.worker.network.base import (
    DIRECT,
    ExternalTraffic,
    HandoverRoute,
    NetworkFailed,
    NodeRoute,
    OverlayReport,
    OverlaySpec,
    ProxyPort,
    ServiceClient,
)
from orchestr8.worker.network.commands import CommandRunner
from orchestr8.worker.network.host.checker import HostChecker, NodeAddressing
from orchestr8.worker.network.host.problems import HostProblem, RequiredPort
from orchestr8.worker.network.host_routes import HostRoutes
from orchestr8.worker.network.ipam import node_address
from orchestr8.worker.network.netns import dial
from orchestr8.worker.network.overlay.overlay import Overlay
from orchestr8.worker.network.pod_links import PodLinks
from orchestr8.worker.network.policy.loader import PolicyLoader
from orchestr8.worker.network.resets import reset_connections
from orchestr8.worker.network.services import handover
from orchestr8.worker.network.services.api_relay import ApiRelay
from orchestr8.worker.network.services.health_checks import HealthCheckServer
from orchestr8.worker.network.services.loader import DesiredServices, ServiceLoader
from orchestr8.worker.network.services.ruleset import LocalAddresses
from orchestr8.worker.network.services.vip_announcer import VipAnnouncer

DRILL_TABLE = "o8drill"  # drill.py


class KernelNetwork:
    """The implementation of PodNetwork (base.py). Requires root, iproute2, nftables, util-linux and conntrack."""

    def __init__(self, state_dir: Path, wireguard_program: str = "") -> None:
        """Keep the node's keys in ``state_dir``. See ``Overlay`` for ``wireguard_program``."""
        self._commands = commands = CommandRunner()
        self._routing_changes = commands.routing_changes
        self._links = PodLinks(commands)
        self._host = HostRoutes(commands)
        self._overlay = Overlay(commands, state_dir / "wireguard", wireguard_program)
        self._services = ServiceLoader(commands)
        self._announcer = VipAnnouncer(commands)
        self._policies = PolicyLoader(commands)
        self._host_checker = HostChecker(commands)
        self._local_addresses: tuple[LocalAddresses, ...] = ()
        self._node_ips: tuple[str, ...] = ()
        self._pod_cidrs: tuple[str, ...] = ()
        self._service_cidrs: tuple[str, ...] = ()
        self._routes: tuple[NodeRoute, ...] = ()
        self._ports: tuple[ProxyPort, ...] | None = None

    async def own_ips(self, node_ip: str, towards: str, both_families: bool) -> tuple[str, ...]:
        return await self._host.own_ips(node_ip, towards, both_families)

    async def follow_addresses(self, on_change: Callable[[], None]) -> None:
        with self._routing_changes.listening():
            await host_address.watch_addresses(on_change)

    async def open(self, node_ips: tuple[str, ...], pod_cidrs: tuple[str, ...], service_cidrs: tuple[str, ...]) -> None:
        local_addresses = tuple(_addresses_by_family(node_ips, pod_cidrs))
        await self._host.prepare(node_ips, tuple(each.node_ip for each in local_addresses), service_cidrs)
        self._overlay.open(node_ips, pod_cidrs, service_cidrs)
        self._pod_cidrs, self._service_cidrs = pod_cidrs, families.first_of_each(service_cidrs)
        self._local_addresses, self._node_ips = local_addresses, node_ips
        await self._load()

    async def attach(self, pod_uid: str, netns: str, ips: tuple[str, ...]) -> None:
        await self._links.attach(pod_uid, netns, ips, self._overlay.mtu)
        await self._services.route_loopback()

    async def add_docker_resolver(self, netns: str) -> None:
        await self._links.add_docker_resolver(netns)

    async def detach(self, pod_uid: str) -> None:
        await self._links.detach(pod_uid)

    async def attached(self) -> Mapping[str, tuple[str, ...]]:
        return await self._links.attached()

    async def sync_routes(self, routes: tuple[NodeRoute, ...], spec: OverlaySpec = DIRECT) -> OverlayReport:
        if not self._local_addresses:
            raise NetworkFailed("sync_routes before open: the node's address is not known yet")
        self._routes = routes
        report = await self._overlay.sync(routes, spec)
        await self._load()
        return report

    async def survey_overlay(self) -> OverlaySurvey:
        return await self._overlay.survey()

    async def sync_services(self, ports: tuple[ProxyPort, ...]) -> None:
        if not self._local_addresses:
            raise NetworkFailed("sync_services before open: the node's address is not known yet")
        self._ports = ports
        await self._load()

    def service_clients(self) -> list[ServiceClient]:
        return self._services.clients()

    async def sync_handover(self, route: HandoverRoute | None) -> None:
        await self._commands.nft(handover.handover_script(route))

    async def count_connections(self, address: str, port: int) -> int:
        return await handover.count_connections(self._commands, address, port)

    async def reset_connections(self, dead: Mapping[str, float | None], namespaces: Mapping[str, str]) -> bool:
        return await reset_connections(self._commands, dead, namespaces)

    async def check_host(self, required_ports: tuple[RequiredPort, ...]) -> tuple[HostProblem, ...]:
        addressing = NodeAddressing(
            node_ips=self._node_ips,
            pod_cidrs=self._pod_cidrs,
            service_cidrs=self._service_cidrs,
            routes=self._routes,
            required_ports=(*required_ports, *self._overlay.required_ports()),
        )
        return await self._host_checker.check(addressing) if self._node_ips else ()

    async def serve_external_traffic(self, external_traffic: ExternalTraffic) -> None:
        async with trio.open_nursery() as nursery:
            nursery.start_soon(self._announcer.run, external_traffic, lambda: list(self._node_ips))
            nursery.start_soon(HealthCheckServer().run, external_traffic)
            nursery.start_soon(ApiRelay().run, external_traffic)

    async def sync_policies(self, policies: PodPolicies) -> None:
        await self._policies.load(policies)

    async def dial(self, netns: str, port: int, address: str = "") -> trio.abc.HalfCloseableStream:
        return await dial(netns, port, address)

    async def close(self, pod_cidrs: tuple[str, ...] = ()) -> None:
        """Remove everything. Pass the node's ``pod_cidrs`` if another process opened the network."""
        if pod_cidrs:
            self._overlay.open((), pod_cidrs, ())
        for link in await self._links.ours():
            await self._links.delete(link["ifname"])
        await self._host_checker.remove()
        await self._services.remove()
        await self.sync_handover(None)
        await self._policies.remove()
        await self._overlay.remove()
        await self._host.remove()
        await self._commands.nft(nft_table.removal("inet", DRILL_TABLE))

    async def _load(self) -> None:
        """Load the Service rules. Until the Services are known, the rules of an earlier run stay in effect."""
        if self._ports is not None and self._local_addresses:
            await self._services.load(DesiredServices(self._ports, self._routes, self._local_addresses))


def _addresses_by_family(node_ips: tuple[str, ...], pod_cidrs: tuple[str, ...]) -> Iterator[LocalAddresses]:
    """Yield the node's address and pod CIDR for each IP family.

    If the host has no address in a family, the node's address in its pod CIDR is used instead. This works because
    tunnels carry both families over either one.
    """
    for version in families.FAMILIES:
        cidr = families.first(version, pod_cidrs)
        if ip := families.first(version, node_ips) or (node_address(cidr) if cidr else ""):
            yield LocalAddresses(node_ip=ip, pod_cidr=cidr)
