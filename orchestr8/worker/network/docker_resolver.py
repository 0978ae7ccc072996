"""The nft rules, inside a pod, that make Docker's resolver address 127.0.0.11 reach the node's DNS server. Pure.

Translation needs no socket, so it survives a restart of the worker and leaves port 53 free for the pod's own server.
It requires route_localnet in the pod, so a rule drops packets for loopback addresses that arrive from outside.
"""

from __future__ import annotations

from orchestr8.worker.network.nft_table import NftChain, NftTable, replacement

_ADDRESS = "127.0.0.11"
SYSCTLS = {"net.ipv4.conf.all.route_localnet": "1"}


def resolver_rules(server: str) -> str:
    """Return the nft input that forwards the pod's queries to ``server``."""
    chains = {
        "c_out": NftChain(
            tuple(f"ip daddr {_ADDRESS} {protocol} dport 53 dnat to {server}" for protocol in ("udp", "tcp")),
            "type nat hook output priority -100",
        ),
        "c_post": NftChain(
            (f"ip saddr 127.0.0.0/8 ip daddr {server} masquerade",), "type nat hook postrouting priority srcnat"
        ),
        "c_loopback": NftChain(
            tuple(f'iifname != "lo" ip {end} 127.0.0.0/8 drop' for end in ("saddr", "daddr")),
            "type filter hook prerouting priority raw",
        ),
    }
    return replacement(NftTable("ip", chains, {}))
