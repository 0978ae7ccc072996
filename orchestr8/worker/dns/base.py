"""The agent's interface to the node's DNS server, which server.py implements."""

from __future__ import annotations

from collections.abc import Awaitable, Callable, Mapping
from typing import Protocol

import msgspec

from orchestr8.api.cluster.dns_settings import DnsSettings
from orchestr8.api.meta import Object

ADDRESS = "169.254.1.1"  # the pods' gateway, which every node has on its loopback interface
PORT = 53


class DockerClient(msgspec.Struct, frozen=True, kw_only=True):
    """A pod with Docker options, which resolves the Services of its namespace without a search domain."""

    namespace: str
    labels: Mapping[str, str]
    addresses: tuple[str, ...]


class DnsData(msgspec.Struct, frozen=True, kw_only=True):
    """The data from which queries are answered.

    ``objects`` is keyed by (kind, namespace, name); only Services and EndpointSlices are used. Queries are accepted
    from this host and from the ``clients`` networks, which hold the node's own pods. ``ranges`` holds all of the
    cluster's CIDRs, for which reverse lookups are never forwarded. ``docker_client`` returns the pod with an address,
    if it has Docker options.
    """

    objects: Mapping[tuple[str, str, str], Object]
    settings: DnsSettings
    clients: tuple[str, ...]
    ranges: tuple[str, ...]
    docker_client: Callable[[str], DockerClient | None] = lambda _: None


class NodeDns(Protocol):
    def update(self, data: DnsData) -> None:
        """Answer future queries from ``data``."""
        ...

    async def run(self, resolv_conf: Callable[[], Awaitable[str]]) -> None:
        """Serve until cancelled. ``resolv_conf`` reads the node's resolv.conf, which lists the upstream servers."""
        ...
