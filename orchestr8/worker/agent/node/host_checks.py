"""Checks the host for problems that affect pods, and pings other nodes on behalf of the masters.

A problem is fixed if orchestr8 owns the setting, and otherwise reported as a node condition. The check runs often
because a firewall restart can cause a problem at any time; it costs almost nothing when nothing has changed.

Masters call ``host.ping`` {node}. Only cluster nodes can be pinged: the master gives a name, and this node looks up its
address.
"""

from __future__ import annotations

from collections.abc import Callable

import msgspec
import trio

from orchestr8.api.cluster.network_settings import HOST_FITS_PODS
from orchestr8.errors import NotFound
from orchestr8.logs import get_logger
from orchestr8.rpc.methods.workers import HOST_PING, PingAnswer, PingParams
from orchestr8.rpc.network import split_address
from orchestr8.rpc.ping import reachable_address
from orchestr8.rpc.service import RpcService
from orchestr8.util.wakeup import next_tick
from orchestr8.worker.agent.assignments import Assignments
from orchestr8.worker.agent.host.base import Host
from orchestr8.worker.agent.node.network import NodeNetworkReport
from orchestr8.worker.network.base import NetworkFailed, PodNetwork
from orchestr8.worker.network.host.problems import HostProblem, RequiredPort

CHECK_SECONDS = 2.0
_PURPOSE = "the master on this host"


class HostFitness:
    """Detects host problems that affect pods.

    ``node_ips()`` returns this host's addresses, and ``masters()`` those of all known masters as ``host:port``.
    ``on_change`` is called when the problems change.
    """

    def __init__(
        self,
        network: PodNetwork,
        ready: trio.Event,
        assignments: Callable[[], Assignments],
        node_ips: Callable[[], tuple[str, ...]],
        masters: Callable[[], tuple[str, ...]],
        on_change: Callable[[], None],
    ) -> None:
        self._network = network
        self._assignments = assignments
        self._node_ips = node_ips
        self._masters = masters
        self._on_change = on_change
        self._ready = ready
        self._problems: tuple[HostProblem, ...] | None = None

    def with_findings(self, network: NodeNetworkReport) -> NodeNetworkReport:
        """Return the report with the HostFitsPods condition added."""
        problems = self._problems
        if problems is None:
            return network
        row = (HOST_FITS_PODS, not problems, problems[0].name if problems else "NothingFound", message(problems))
        return msgspec.structs.replace(network, conditions=(*network.conditions, row))

    async def run(self) -> None:
        """Check the host periodically."""
        await self._ready.wait()
        while True:
            try:
                problems = await self._network.check_host(self._required_ports())
            except NetworkFailed as error:
                get_logger().warning("failed to check the host", why=error.message)
            else:
                if problems != self._problems:
                    for each in problems:
                        get_logger().warning("found a host problem that affects pods", name=each.name, why=each.message)
                    self._problems = problems
                    self._on_change()
            await trio.sleep_until(next_tick(CHECK_SECONDS))

    def _required_ports(self) -> tuple[RequiredPort, ...]:
        """Return the ports that must stay open for a master on this host."""
        own = self._node_ips()
        rpc = {port for host, port in map(split_address, self._masters()) if host in own}
        api = self._assignments().api_endpoints()
        serves_api = api is not None and any(address in own for each in api.endpoints for address in each.addresses)
        served = {port.port for port in api.ports if port.port} if api is not None and serves_api else set()
        return tuple(RequiredPort(protocol="tcp", port=port, purpose=_PURPOSE) for port in sorted(rpc | served))


def message(problems: tuple[HostProblem, ...]) -> str:
    """Return the condition's message, with one problem per line."""
    return "\n".join(each.message for each in problems)


def peer_service(host: Host, assignments: Callable[[], Assignments]) -> RpcService:
    """Return the RPC service through which masters ping other nodes."""

    async def ping(params: PingParams) -> PingAnswer:
        node = assignments().node(params.node)
        ip = reachable_address(node) if node is not None else ""
        if not ip:
            raise NotFound(f"this node has no address for node {params.node}")
        return PingAnswer(await host.answers_ping(ip))

    return RpcService(HOST_PING.answered_by(ping))
