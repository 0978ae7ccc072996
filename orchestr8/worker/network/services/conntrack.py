"""Find and remove the UDP conntrack entries that still lead to a backend that is gone.

The kernel translates the first packet of a flow and then remembers the result. UDP has no end of a connection that
would make it forget. Which entries are stale is decided purely from the entries and the ports in force.
"""

from __future__ import annotations

import re
from collections.abc import Iterable, Sequence

import msgspec

from orchestr8.worker.network.base import Backend, NetworkFailed, ProxyPort
from orchestr8.worker.network.commands import CommandRunner

_FIELD = re.compile(r"\b(src|dst|sport|dport)=(\S+)")


class ConntrackEntry(msgspec.Struct, frozen=True, order=True):
    """Hold the entry of a client that sends to ``address:port``. ``backend`` is the backend, or the target itself if
    the entry is not translated."""

    address: str
    port: int
    backend: Backend


def parse_entries(text: str) -> set[ConntrackEntry]:
    """Parse the lines of ``conntrack -L``, each of which has the fields of the request and then those of the reply."""
    flows = set()
    for line in text.splitlines():
        fields = _FIELD.findall(line)
        if [name for name, _ in fields] == ["src", "dst", "sport", "dport"] * 2:
            values = [value for _, value in fields]
            flows.add(ConntrackEntry(values[1], int(values[3]), Backend(values[4], int(values[6]))))
    return flows


def stale_entries(flows: Iterable[ConntrackEntry], ports: Iterable[ProxyPort], node_ip: str) -> list[ConntrackEntry]:
    """Return the entries to a UDP Service's addresses or node port whose backend is none of its backends."""
    backends = {
        target: _valid_backends(port, Backend(*target), node_ip)
        for port in ports
        if port.protocol == "udp"
        for target in (
            *((address, port.port) for address in (port.cluster_ip, *port.external_ips, *port.restricted_ips)),
            (node_ip, port.node_port),
        )
    }
    return sorted(flow for flow in flows if flow.backend not in backends.get((flow.address, flow.port), {flow.backend}))


def _valid_backends(port: ProxyPort, target: Backend, node_ip: str) -> set[Backend]:
    """Return where flows to ``target`` may lead: also to itself, if it is a pod's hostIP that may be another host's."""
    untranslated = (target,) if port.host_addresses_only and target.ip != node_ip else ()
    return {*port.backends, *port.local_backends, *untranslated}


async def remove_stale(commands: CommandRunner, ports: Sequence[ProxyPort], node_ip: str) -> None:
    """Remove the stale entries.

    ``ports`` are of the family of ``node_ip``. Raise NetworkFailed if conntrack is not installed.
    """
    family = ("-f", "ipv6" if ":" in node_ip else "ipv4", "-p", "udp")
    for flow in stale_entries(parse_entries(await commands.run("conntrack", "-L", *family)), ports, node_ip):
        target = ("--orig-dst", flow.address, "--orig-port-dst", str(flow.port))
        try:
            await commands.run("conntrack", "-D", *family, *target, "--reply-src", flow.backend.ip)
        except NetworkFailed as error:
            # The entry has expired in the meantime.
            if "0 flow entries have been deleted" not in error.message:
                raise
