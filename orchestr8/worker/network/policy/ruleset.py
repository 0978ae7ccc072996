"""Turn the policies of a node's pods into the nft table ``inet o8policy``. Pure.

A packet's link says which pod sends or receives it. So no source address can be forged, and the rules of a pod can be
in force before it has an address. For each direction, a map leads from links to chains. A chain accepts the traffic
that it allows. Its name follows from its rules, so pods under the same policies share it. Each selection of peers has
one set of addresses per family.

The rest is dropped because the link is in a set of isolated ones, and not at the end of its chain. When a link gets
another chain, a packet that is just inside the rules may find the new chain still empty, or none in the map. The set
does not change then.

The hook is ``forward``. There, the addresses of Services have already been translated to those of pods, and traffic
between this node and its own pods (probes) does not pass at all. Established connections continue even if a policy no
longer allows them; Kubernetes leaves that choice to the implementation. The priority is behind that of the Services'
rules (``filter``), which refuse traffic to Services without endpoints. Among filters the order does not matter
otherwise, as one drop is final.

Further chains close what no pod of this node may reach, whatever the policies say (``guard_chains``).
"""

from __future__ import annotations

import hashlib
from collections.abc import Iterable, Iterator, Mapping

from orchestr8.api.network.allowed_traffic import AllowedTraffic, PodPolicies, PortRange
from orchestr8.api.network.policy import PolicyPeer
from orchestr8.worker.network.nft_table import NftChain, NftSet, NftTable
from orchestr8.worker.network.pod_links import GATEWAY, link_name

MASTERS = "masters"  # the name of the set of the masters' addresses and ports
OWN_PORTS = "own_ports"
# All link-local IPv4 addresses, and the IPv6 addresses of Amazon and Google.
_METADATA = (("ip", "169.254.0.0/16"), ("ip6", "{ fd00:ec2::254, fd20:ce::254 }"))
_FROM_PODS = 'iifname "o8*"'


def guard_chains() -> Mapping[str, NftChain]:
    """Return the chains that close the clouds' metadata services and the masters' RPC port to all pods of this node.

    The metadata services give the host's keys to whoever asks. They have link-local addresses, where some also answer
    DNS queries, which pods with ``dnsPolicy: Default`` need. The RPC port is for masters and nodes alone; that of the
    API stays open. Pods on the node's own network have no link and are not restricted. The chains refer to the sets
    ``a_masters``, ``b_masters`` and ``own_ports``.
    """
    metadata = (
        f"{_FROM_PODS} {family} daddr {addresses} th dport != 53 goto c_refuse" for family, addresses in _METADATA
    )
    masters = (
        f"{_FROM_PODS} {family} daddr . meta l4proto . th dport @{letter}_{MASTERS} goto c_refuse"
        for family, letter in (("ip", "a"), ("ip6", "b"))
    )
    return {
        "c_refuse": NftChain(("meta l4proto tcp reject with tcp reset", "drop")),
        "c_guard_forward": NftChain(
            ("ct state established,related accept", *metadata, *masters), "type filter hook forward priority filter + 9"
        ),
        "c_guard_input": NftChain(
            (f"{_FROM_PODS} tcp dport @{OWN_PORTS} goto c_refuse",), "type filter hook input priority filter + 9"
        ),
    }


NAME, TEMPORARY_NAME = "o8policy", "o8policy_next"  # the second exists only while the first is replaced
_NUMBERS = {"tcp": 6, "udp": 17, "sctp": 132}  # nft lists protocols by number
_FAMILIES = ((4, "ip", "a", "ipv4_addr"), (6, "ip6", "b", "ipv6_addr"))


def policy_table(policies: PodPolicies) -> NftTable:
    chains: dict[str, NftChain] = {}
    ingress: dict[str, str] = {}
    egress: dict[str, str] = {}
    rules_of: dict[tuple[tuple[AllowedTraffic, ...], str], tuple[str, ...]] = {}  # pods often share their rules
    for pod in policies.pods:
        link = f'"{link_name(pod.pod_uid)}"'
        for clauses, map_, letter, address_field in (
            (pod.ingress, ingress, "i", "saddr"),
            (pod.egress, egress, "e", "daddr"),
        ):
            if clauses is not None:
                rules = rules_of.get((clauses, address_field))
                if rules is None:
                    rules = rules_of[clauses, address_field] = tuple(_rules(clauses, address_field))
                name = f"{letter}_{hashlib.blake2b(repr(rules).encode(), digest_size=8).hexdigest()}"
                chains[name] = NftChain(rules)
                map_[link] = f"jump {name}"
    same_link = {f'"{link}" . "{link}"': "" for link in (link_name(pod.pod_uid) for pod in policies.pods)}
    return NftTable(
        family="inet",
        label=NAME,
        chains={**chains, **_base_chains(), **guard_chains()},
        sets={
            **_sets(policies),
            OWN_PORTS: NftSet("set", "type inet_service", {str(port): "" for port in policies.own_ports}),
            "own": NftSet("set", "type ifname . ifname", same_link),
            "ingress": NftSet("map", "type ifname : verdict", ingress),
            "egress": NftSet("map", "type ifname : verdict", egress),
            "ingress_isolated": NftSet("set", "type ifname", dict.fromkeys(ingress, "")),
            "egress_isolated": NftSet("set", "type ifname", dict.fromkeys(egress, "")),
        },
    )


def _base_chains() -> dict[str, NftChain]:
    """Return the base chains, which also restrict the cluster's DNS to this node and its pods.

    While the DNS server is away for a moment, the "port unreachable" message is dropped, so that clients ask again
    instead of giving up.
    """
    return {
        "c_egress": _direction_chain("egress", "iifname"),
        "c_ingress": _direction_chain("ingress", "oifname"),
        "c_input": NftChain(
            (f'ip daddr {GATEWAY} iifname != "lo" iifname != "o8*" drop',),
            "type filter hook input priority filter + 10",
        ),
        "c_output": NftChain(
            (f"ip saddr {GATEWAY} icmp type destination-unreachable icmp code port-unreachable drop",),
            "type filter hook output priority filter + 10",
        ),
    }


def _direction_chain(direction: str, link_field: str) -> NftChain:
    """Return the base chain of one direction. What it accepts must still pass that of the other."""
    return NftChain(
        (
            "ct state established,related accept",
            "iifname . oifname @own accept",
            f"{link_field} vmap @{direction}",
            f"{link_field} @{direction}_isolated drop",
        ),
        "type filter hook forward priority filter + 10",
    )


def _sets(policies: PodPolicies) -> Mapping[str, NftSet]:
    sets: dict[str, NftSet] = {}
    protocols = {**policies.protocols, MASTERS: "tcp"}
    for name, peers in {**policies.sets, MASTERS: policies.masters}.items():
        protocol = protocols.get(name, "")
        for version, _, letter, kind in _FAMILIES:
            type_ = f"type {kind} . inet_proto . inet_service" if protocol else f"type {kind}"
            elements = dict.fromkeys(_elements(peers, version, protocol), "")
            sets[f"{letter}_{name}"] = NftSet("set", type_, elements)
    return sets


def _elements(peers: Iterable[PolicyPeer], version: int, protocol: str) -> Iterator[str]:
    for peer in peers:
        for ip in peer.ips:
            if (":" in ip) == (version == 6):
                if protocol:
                    yield from (f"{ip} . {_NUMBERS[protocol]} . {port}" for port in peer.ports)
                else:
                    yield ip


def _rules(clauses: tuple[AllowedTraffic, ...], address_field: str) -> Iterator[str]:
    for clause in sorted(clauses, key=repr):
        for address in _addresses(clause, address_field):
            for port in _matches(clause.ports):
                yield " ".join(filter(None, (address, port, "accept")))


def _addresses(clause: AllowedTraffic, address_field: str) -> Iterator[str]:
    if clause.peer_set:
        rest = " . meta l4proto . th dport" if clause.with_ports else ""
        yield from (f"{family} {address_field}{rest} @{letter}_{clause.peer_set}" for _, family, letter, _ in _FAMILIES)
    elif clause.networks is None:
        yield ""
    else:
        for version, family, _, _ in _FAMILIES:
            networks = [network for network in clause.networks if (":" in network) == (version == 6)]
            if networks:
                yield f"{family} {address_field} {{ {', '.join(networks)} }}"


def _matches(ports: tuple[PortRange, ...] | None) -> Iterator[str]:
    if ports is None:
        yield ""
        return
    for protocol in sorted({port.protocol for port in ports}):
        ranges = [port for port in ports if port.protocol == protocol]
        if any(not port.first for port in ranges):
            yield f"meta l4proto {protocol}"
        else:
            yield f"{protocol} dport {{ {', '.join(_merged(ranges))} }}"


def _merged(ports: list[PortRange]) -> Iterator[str]:
    """Merge ranges that overlap or touch, as nft accepts no overlap."""
    merged: list[tuple[int, int]] = []
    for first, last in sorted((port.first, port.last) for port in ports):
        if merged and first <= merged[-1][1] + 1:
            merged[-1] = (merged[-1][0], max(last, merged[-1][1]))
        else:
            merged.append((first, last))
    return (str(first) if first == last else f"{first}-{last}" for first, last in merged)
