"""A model of how the policy table treats a connection's first packet, for the few nft expressions in use."""

from __future__ import annotations

import ipaddress
import re
from typing import Any

import msgspec

_NUMBERS = {"tcp": 6, "udp": 17, "sctp": 132}


class Packet(msgspec.Struct, frozen=True):
    """A packet. ``came`` and ``goes`` are the input and output links, and ``protocol`` is tcp, udp or sctp."""

    came: str
    goes: str
    source: str
    target: str
    protocol: str
    port: int


def passes(table: dict[str, Any], packet: Packet) -> bool:
    """Return whether the egress and ingress chains allow the packet. ``table`` comes from ``nft_model.apply``."""
    return all(_run(table, chain, packet) != "drop" for chain in ("c_egress", "c_ingress"))


def _run(table: dict[str, Any], chain: str, packet: Packet) -> str:
    for rule in table["chains"][chain]:
        verdict = _verdict(table, re.sub(r' comment "\w+"$', "", rule), packet)
        if verdict in ("accept", "drop"):
            return verdict
    return ""


def _verdict(table: dict[str, Any], rule: str, packet: Packet) -> str:
    if rule.startswith("ct state"):
        return ""  # the packet starts a new connection
    if rule == "iifname . oifname @own accept":
        return "accept" if f'"{packet.came}" . "{packet.goes}"' in table["collections"]["own"] else ""
    links = {"iifname": f'"{packet.came}"', "oifname": f'"{packet.goes}"'}
    if set_match := re.fullmatch(r"([io]ifname) @(\w+) drop", rule):
        return "drop" if links[set_match[1]] in table["collections"][set_match[2]] else ""
    if vmap_match := re.fullmatch(r"([io]ifname) vmap @(\w+)", rule):
        jump = table["collections"][vmap_match[2]].get(links[vmap_match[1]], "")
        return _run(table, jump.removeprefix("jump "), packet) if jump else ""
    *matches, verdict = re.findall(
        r"ip6? [sd]addr(?: \. meta l4proto \. th dport)? (?:@\w+|\{[^}]*\})|\w+ dport \{[^}]*\}|meta l4proto \w+|\w+",
        rule,
    )
    return verdict if all(_matches(table, match, packet) for match in matches) else ""


def _matches(table: dict[str, Any], match: str, packet: Packet) -> bool:
    if match.startswith("ip"):
        family, field = match.split()[:2]
        address = packet.source if field == "saddr" else packet.target
        if (":" in address) != (family == "ip6"):
            return False
        if "@" in match:
            elements = table["collections"][match.split("@")[1]]
            key = f"{address} . {_NUMBERS[packet.protocol]} . {packet.port}" if "th dport" in match else address
            return key in elements
        networks = match[match.index("{") + 1 : -1].split(",")
        return any(ipaddress.ip_address(address) in ipaddress.ip_network(text.strip()) for text in networks)
    if match.startswith("meta l4proto"):
        return match.split()[-1] == packet.protocol
    protocol, ports = match.split(" dport ")
    ranges = [text.strip().partition("-") for text in ports.strip("{} ").split(",")]
    return protocol == packet.protocol and any(
        int(first) <= packet.port <= int(last or first) for first, _, last in ranges
    )
