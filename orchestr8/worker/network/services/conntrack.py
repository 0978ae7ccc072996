"""Parses conntrack entries, and removes the UDP entries that point to a backend that no longer exists.

The kernel translates the first packet of a flow and caches the result, and UDP has no connection close to clear it.
Staleness depends only on the entries and the Service ports in effect.
"""

from __future__ import annotations

import re
from collections.abc import Iterable, Iterator, Sequence

import msgspec

from orchestr8.worker.network.base import ANY_PROTOCOL, Backend, NetworkFailed, ProxyPort
from orchestr8.worker.network.commands import CommandRunner
from orchestr8.worker.network.socket_abort import SocketEnds

_FIELD = re.compile(r"\b(src|dst|sport|dport)=(\S+)")


class ConntrackEntry(msgspec.Struct, frozen=True, order=True):
    """A flow to ``address:port``. ``backend`` is its translated destination, or the original if not translated."""

    address: str
    port: int
    backend: Backend


def parse_directions(text: str) -> Iterator[tuple[SocketEnds, SocketEnds]]:
    """Parse ``conntrack -L`` output into each flow as its client sees it, and as its server does."""
    for line in text.splitlines():
        fields = _FIELD.findall(line)
        if [name for name, _ in fields] == ["src", "dst", "sport", "dport"] * 2:
            yield _parse_direction(fields[:4]), _parse_direction(fields[4:])


def _parse_direction(fields: list[tuple[str, str]]) -> SocketEnds:
    source, destination, source_port, destination_port = (value for _, value in fields)
    return SocketEnds(source, int(source_port), destination, int(destination_port))


def parse_entries(text: str) -> set[ConntrackEntry]:
    return {
        ConntrackEntry(client.peer_ip, client.peer_port, Backend(server.local_ip, server.local_port))
        for client, server in parse_directions(text)
    }


def stale_entries(flows: Iterable[ConntrackEntry], ports: Sequence[ProxyPort], node_ip: str) -> list[ConntrackEntry]:
    """Return the flows to a UDP Service's addresses or node port whose backend is no longer valid."""
    backends = {
        target: _valid_backends(port, Backend(*target), node_ip)
        for port in ports
        if port.protocol == "udp"
        for target in (
            *((address, port.port) for address in (port.cluster_ip, *port.external_ips, *port.restricted_ips)),
            (node_ip, port.node_port),
        )
    }
    all_ports = {
        port.cluster_ip: {each.ip for each in port.backends} for port in ports if port.protocol == ANY_PROTOCOL
    }

    def is_valid(flow: ConntrackEntry) -> bool:
        if (valid := backends.get((flow.address, flow.port))) is not None:
            return flow.backend in valid
        return flow.address not in all_ports or flow.backend.ip in all_ports[flow.address]

    return sorted(flow for flow in flows if not is_valid(flow))


def carries_udp(port: ProxyPort) -> bool:
    return port.protocol in ("udp", ANY_PROTOCOL)


def _valid_backends(port: ProxyPort, target: Backend, node_ip: str) -> set[Backend]:
    """Return the valid destinations of flows to ``target``, including itself for a hostIP that may not be local."""
    untranslated = (target,) if port.host_addresses_only and target.ip != node_ip else ()
    return {*port.backends, *port.local_backends, *untranslated}


async def remove_stale(commands: CommandRunner, ports: Sequence[ProxyPort], node_ip: str) -> None:
    """Remove stale entries. ``ports`` must be in the family of ``node_ip``. Raises NetworkFailed."""
    family = ("-f", family_of(node_ip), "-p", "udp")
    for flow in stale_entries(parse_entries(await commands.run("conntrack", "-L", *family)), ports, node_ip):
        target = ("--orig-dst", flow.address, "--orig-port-dst", str(flow.port))
        await delete(commands, *family, *target, "--reply-src", flow.backend.ip)


def family_of(address: str) -> str:
    return "ipv6" if ":" in address else "ipv4"


async def delete(commands: CommandRunner, *selection: str) -> None:
    """Delete the selected entries, unless they have already expired. Raises NetworkFailed."""
    try:
        await commands.run("conntrack", "-D", *selection)
    except NetworkFailed as error:
        if "0 flow entries have been deleted" not in error.message:
            raise
