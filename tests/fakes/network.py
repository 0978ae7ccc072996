"""An in-memory node network for the simulation and the agent tests."""

from __future__ import annotations

from collections.abc import Callable, Mapping

import trio
from trio.testing import memory_stream_one_way_pair

from orchestr8.api.network.allowed_traffic import PodPolicies
from orchestr8.doctor.model import OverlaySurvey, ProbedPath
from orchestr8.worker.network.base import (
    DIRECT,
    ExternalTraffic,
    HandoverRoute,
    NetworkFailed,
    NodeRoute,
    OverlayReport,
    OverlaySpec,
    PodPortRefused,
    ProxyPort,
    ServiceClient,
)
from orchestr8.worker.network.host.problems import HostProblem, RequiredPort
from orchestr8.worker.network.overlay.desired import refusal


class FakeNetwork:
    """A ``PodNetwork`` that records the agent's changes. It outlives the agent, as the kernel does.

    Tests can read the latest state from ``netns`` and ``addresses`` (by pod UID), ``routes`` and ``ports``. ``problem``
    is the reason why WireGuard is unavailable, or "". ``paths`` holds the results of path probes, ``findings`` the
    host's problems, and ``moved_to`` the host's addresses after a move. With ``refuses_policies``, loading policies
    fails. ``lose`` removes the link of a sandbox that died.
    """

    def __init__(self) -> None:
        self.node_ips: tuple[str, ...] = ()
        self.moved_to: tuple[str, ...] = ()
        self.pod_cidrs: tuple[str, ...] = ()
        self.service_cidrs: tuple[str, ...] = ()
        self.addresses: dict[str, tuple[str, ...]] = {}
        self.netns: dict[str, str] = {}
        self.routes: tuple[NodeRoute, ...] = ()
        self.overlay = DIRECT
        self.problem = ""
        self.paths: tuple[ProbedPath, ...] = ()
        self.ports: tuple[ProxyPort, ...] = ()
        self.clients: list[ServiceClient] = []
        self.outside = ExternalTraffic()
        self.policies = PodPolicies()
        self.refuses_policies = False
        self.echo_ports: frozenset[int] = frozenset()
        self.doors: tuple[RequiredPort, ...] = ()
        self.findings: tuple[HostProblem, ...] = ()
        self._moved = trio.Event()

    async def own_ips(self, node_ip: str, towards: str, both_families: bool) -> tuple[str, ...]:
        await trio.lowlevel.checkpoint()
        return self.moved_to or (node_ip,)

    async def follow_addresses(self, on_change: Callable[[], None]) -> None:
        while True:
            await self._moved.wait()
            self._moved = trio.Event()
            on_change()

    def move(self, *ips: str) -> None:
        """Change the host's addresses, and report the change as the kernel does."""
        self.moved_to = ips
        self._moved.set()

    async def open(self, node_ips: tuple[str, ...], pod_cidrs: tuple[str, ...], service_cidrs: tuple[str, ...]) -> None:
        await trio.lowlevel.checkpoint()
        self.node_ips, self.pod_cidrs, self.service_cidrs = node_ips, pod_cidrs, service_cidrs

    async def attach(self, pod_uid: str, netns: str, ips: tuple[str, ...]) -> None:
        await trio.lowlevel.checkpoint()
        self._opened()
        if not netns:
            raise NetworkFailed(f"the namespace {netns} no longer exists: the sandbox must be restarted")
        for uid, taken in self.addresses.items():
            if uid != pod_uid and set(taken) & set(ips):
                raise NetworkFailed(f"{taken[0]} belongs to pod {uid} on this node")
        self.addresses[pod_uid], self.netns[pod_uid] = ips, netns

    async def add_docker_resolver(self, netns: str) -> None:
        await trio.lowlevel.checkpoint()

    async def detach(self, pod_uid: str) -> None:
        await trio.lowlevel.checkpoint()
        self.addresses.pop(pod_uid, None)
        self.netns.pop(pod_uid, None)

    async def attached(self) -> Mapping[str, tuple[str, ...]]:
        await trio.lowlevel.checkpoint()
        return dict(self.addresses)

    async def sync_routes(self, routes: tuple[NodeRoute, ...], spec: OverlaySpec = DIRECT) -> OverlayReport:
        await trio.lowlevel.checkpoint()
        self._opened()
        self.routes, self.overlay = routes, spec
        lacking = refusal(spec, self.problem, has_peers=bool(routes))
        clear = () if spec.mode == "wireguard" else tuple(route.node for route in routes)
        return OverlayReport(problem=self.problem, mode=spec.mode, mtu=1500, unencrypted=clear, refused=lacking)

    async def survey_overlay(self) -> OverlaySurvey:
        await trio.lowlevel.checkpoint()
        return OverlaySurvey(self.paths)

    async def sync_services(self, ports: tuple[ProxyPort, ...]) -> None:
        await trio.lowlevel.checkpoint()
        self._opened()
        self.ports = ports

    async def sync_policies(self, policies: PodPolicies) -> None:
        await trio.lowlevel.checkpoint()
        if self.refuses_policies:
            raise NetworkFailed("nft: no such device")
        self.policies = policies

    async def dial(self, netns: str, port: int, address: str = "") -> trio.abc.HalfCloseableStream:
        """Connect to the echo server that listens on ``echo_ports`` in every pod."""
        await trio.lowlevel.checkpoint()
        if netns not in self.netns.values():
            raise NetworkFailed(f"the network namespace {netns} is gone")
        if port not in self.echo_ports:
            raise PodPortRefused(f"connect to {address or 'localhost'}:{port} inside the pod: connection refused")
        pipe = memory_stream_one_way_pair()
        return trio.StapledStream(*pipe)

    def service_clients(self) -> list[ServiceClient]:
        clients, self.clients = self.clients, []
        return clients

    async def sync_handover(self, route: HandoverRoute | None) -> None:
        await trio.lowlevel.checkpoint()

    async def count_connections(self, address: str, port: int) -> int:
        await trio.lowlevel.checkpoint()
        return 0

    async def reset_connections(self, dead: Mapping[str, float | None], namespaces: Mapping[str, str]) -> bool:
        await trio.lowlevel.checkpoint()
        return False

    async def check_host(self, doors: tuple[RequiredPort, ...]) -> tuple[HostProblem, ...]:
        await trio.lowlevel.checkpoint()
        self.doors = doors
        return self.findings

    async def serve_external_traffic(self, outside: ExternalTraffic) -> None:
        self.outside = outside
        await trio.sleep_forever()

    async def close(self) -> None:
        await trio.lowlevel.checkpoint()
        self.addresses.clear()
        self.netns.clear()
        self.routes, self.ports, self.node_ips = (), (), ()

    def lose(self, netns: str) -> None:
        for uid in [uid for uid, path in self.netns.items() if path == netns]:
            del self.addresses[uid], self.netns[uid]

    def _opened(self) -> None:
        if not self.node_ips:
            raise NetworkFailed("the node's address is not known yet: open comes first")
