"""List the TCP ports of a cluster's hosts, and probe whether they are reachable from this host."""

from __future__ import annotations

import errno
from collections.abc import Awaitable, Callable, Iterable

import trio

from orchestr8.api.cluster.node import Node
from orchestr8.doctor.model import API, DROPPED, OPEN, REFUSED, PortOfHost, PortState, ProbedPort
from orchestr8.rpc.network import split_address
from orchestr8.rpc.ping import reachable_address

PROBE_SECONDS = 3.5  # the kernel sends its third SYN after three seconds
_CONCURRENT_PROBES = 32

Knock = Callable[[str, int], Awaitable[PortState]]


def rpc_port(master: str, address: str) -> PortOfHost:
    """Return the port of a master's ``address``, which is ``host:port``."""
    host, port = split_address(address)
    return PortOfHost(role="master", host=master, address=host, port=port, purpose="masters and workers")


def api_port(master: str, address: str, port: int) -> PortOfHost:
    """Return the API port on the host of a master's ``address``."""
    return PortOfHost(role="master", host=master, address=split_address(address)[0], port=port, purpose=API)


def kubelet_port(node: Node) -> PortOfHost | None:
    """Return the port of the node's kubelet API, or None if the node does not serve it."""
    endpoints, address = node.status.daemon_endpoints, reachable_address(node)
    port = endpoints.kubelet_endpoint.port if endpoints is not None and endpoints.kubelet_endpoint is not None else 0
    if not port or not address:
        return None
    return PortOfHost(role="node", host=node.metadata.name, address=address, port=port, purpose="the kubelet's API")


async def knock(address: str, port: int, seconds: float = PROBE_SECONDS) -> PortState:
    """Probe a port by opening a connection and closing it."""
    with trio.move_on_after(seconds):
        try:
            stream = await trio.open_tcp_stream(address, port)
        except OSError as error:
            causes = error.__cause__.exceptions if isinstance(error.__cause__, BaseExceptionGroup) else ()
            return REFUSED if any(getattr(each, "errno", 0) == errno.ECONNREFUSED for each in causes) else DROPPED
        await trio.aclose_forcefully(stream)
        return OPEN
    return DROPPED


async def probe_ports(targets: Iterable[tuple[str, int]], knock: Knock = knock) -> tuple[ProbedPort, ...]:
    """Probe each address and port, several at a time."""
    probed: list[ProbedPort] = []
    limiter = trio.CapacityLimiter(_CONCURRENT_PROBES)

    async def probe(address: str, port: int) -> None:
        async with limiter:
            probed.append(ProbedPort(address, port, await knock(address, port)))

    async with trio.open_nursery() as nursery:
        for target in dict.fromkeys(targets):
            nursery.start_soon(probe, *target)
    return tuple(probed)
