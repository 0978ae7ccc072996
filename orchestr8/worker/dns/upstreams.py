"""Selects the upstream DNS servers: those in the cluster settings, or else in the node's resolv.conf. Pure.

This server's own address is always excluded.
"""

from __future__ import annotations

import msgspec

from orchestr8.api.cluster.dns_settings import DnsSettings, NameServer, parse_server

_SERVERS_MAX = 8


class Upstreams(msgspec.Struct, frozen=True):
    """The upstream servers. ``split`` holds (suffix, servers) for specific domains, longest suffix first."""

    servers: tuple[NameServer, ...] = ()
    split: tuple[tuple[str, tuple[NameServer, ...]], ...] = ()

    def servers_for(self, name: str) -> tuple[NameServer, ...]:
        """Return the servers for a name in order of preference. The name must be lower case, with no trailing dot."""
        for suffix, servers in self.split:
            if name == suffix or name.endswith(f".{suffix}"):
                return servers
        return self.servers


def upstreams(settings: DnsSettings, resolv_conf: str, own_addresses: tuple[NameServer, ...]) -> Upstreams:
    """Return the upstream servers. ``own_addresses`` are the addresses that this server listens on."""

    def others(texts: tuple[str, ...]) -> tuple[NameServer, ...]:
        servers = dict.fromkeys(server for text in texts if (server := parse_server(text)) is not None)
        return tuple(server for server in servers if server not in own_addresses)[:_SERVERS_MAX]

    split = [(each.suffix.strip(".").lower(), others(each.servers)) for each in settings.domains]
    default = others(settings.upstreams) if settings.upstreams else others(nameservers(resolv_conf))
    return Upstreams(default, tuple(sorted(split, key=lambda item: (-len(item[0]), item[0]))))


def nameservers(resolv_conf: str) -> tuple[str, ...]:
    """Return the addresses in the ``nameserver`` lines of resolv.conf(5)."""
    lines = (line.split() for line in resolv_conf.splitlines())
    return tuple(words[1] for words in lines if len(words) >= 2 and words[0] == "nameserver")
