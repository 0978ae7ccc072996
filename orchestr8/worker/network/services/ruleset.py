"""Compiles Service ports into the nft table of one IP family, ``ip o8`` or ``ip6 o8``. Pure.

One verdict map leads from (address, protocol, port) to a chain per Service port, and another does the same for node
ports. A third map has the cluster IPs that forward all ports. The chain translates the destination to one of the
backends. Per-backend chains, each with a set of clients, exist only for session affinity. Names start with a letter and
``_`` because nft reserves words such as ``fwd``. The mark bit is set with ``or`` because other programs use the other
bits.

The source address is preserved for traffic from pods and nodes to pods, including through a cluster IP, and for node
ports and external addresses with externalTrafficPolicy Local. It is replaced with the node's address for hairpin
traffic, for node ports and external addresses with policy Cluster (so that replies return through this node), and for
pod traffic that leaves the cluster. Towards other sites, the node's address in its pod CIDR stands in for its own
address, which may be ambiguous there.

The node can also reach host ports at 127.0.0.1. This requires route_localnet on the pod's link (loader.py), so a rule
drops the pod's own packets to or from loopback addresses. The kernel has no equivalent for ::1.

Two sets record the clients of the Services that may sleep. A packet for a sleeping one is dropped before it has a
conntrack entry, so its retransmission is translated afresh, and meets the network policies like any other.
"""

from __future__ import annotations

import ipaddress
import re
from collections.abc import Iterable, Mapping
from functools import lru_cache

import msgspec

from orchestr8.api.network.request_holds import DORMANT, WATCHED
from orchestr8.util.addresses import parse_network
from orchestr8.worker.network.base import ANY_PROTOCOL, Backend, NodeRoute, ProxyPort
from orchestr8.worker.network.ipam import node_address
from orchestr8.worker.network.nft_table import Family, NftChain, NftSet, NftTable
from orchestr8.worker.network.pod_links import LINK_PREFIX

CLIENTS, WAITING_CLIENTS = "clients", "waiting"  # sets of a source address and a cluster IP
_TIMEOUT = "timeout 1500ms"  # of their elements; it outlasts the worker's polls
_MARK = "0x4000"
# The kernel lists protocols by number, and the listing is compared with the table.
_NUMBERS = {"tcp": 6, "udp": 17, "sctp": 132}


class LocalAddresses(msgspec.Struct, frozen=True, kw_only=True):
    """The node's address and pod CIDR in one IP family. The CIDR is "" until one is assigned."""

    node_ip: str
    pod_cidr: str

    @property
    def family(self) -> Family:
        return "ip6" if ":" in self.node_ip else "ip"

    def is_family_of(self, port: ProxyPort) -> bool:
        return (port.family == "IPv6") == (self.family == "ip6")


class PortRules(msgspec.Struct, frozen=True):
    """One Service port's contribution to the table. ``elements`` holds its entries for each set or map."""

    chains: Mapping[str, NftChain]
    sets: Mapping[str, NftSet]
    elements: Mapping[str, Mapping[str, str]]


RulesByPort = Mapping[ProxyPort, PortRules]


def port_rules(ports: Iterable[ProxyPort], local: LocalAddresses, previous: RulesByPort) -> dict[ProxyPort, PortRules]:
    """Return the rules of each port in this family, reusing those in ``previous`` for unchanged ports."""
    return {port: previous.get(port) or _fragment(port, local) for port in ports if local.is_family_of(port)}


def service_table(parts: RulesByPort, local: LocalAddresses, routes: tuple[NodeRoute, ...] = ()) -> NftTable:
    """Assemble the table. The ports must have no conflicts, which ports.py ensures."""
    kind = "ipv6_addr" if local.family == "ip6" else "ipv4_addr"
    elements: dict[str, dict[str, str]] = {"cluster": dict.fromkeys(_cluster_networks(local, routes), "")}
    chains = _base_chains(local, _overlay_source_rules(local, routes))
    sets: dict[str, NftSet] = {}
    for fragment in parts.values():
        chains.update(fragment.chains)
        sets.update(fragment.sets)
        for name, added in fragment.elements.items():
            elements.setdefault(name, {}).update(added)
    target = f"{kind} . inet_proto . inet_service"
    shared: dict[str, NftSet] = {
        "svc": NftSet("map", f"type {target} : verdict", elements.get("svc", {})),
        "nodeports": NftSet("map", "type inet_proto . inet_service : verdict", elements.get("nodeports", {})),
        "loopback": NftSet("map", f"type {target} : verdict", elements.get("loopback", {})),
        "all_ports": NftSet("map", f"type {kind} : verdict", elements.get("all_ports", {})),
        "noep_all_ports": NftSet("set", f"type {kind}", elements.get("noep_all_ports", {})),
        "noep": NftSet("set", f"type {target}", elements.get("noep", {})),
        "noep_nodeports": NftSet("set", "type inet_proto . inet_service", elements.get("noep_nodeports", {})),
        "bypassed": NftSet("set", f"type {target}", elements.get("bypassed", {})),
        "hairpin": NftSet("set", f"type {kind} . {kind}", elements.get("hairpin", {})),
        "cluster": NftSet("set", f"type {kind}; flags interval", elements["cluster"]),
    }
    if WATCHED in elements or DORMANT in elements:
        clients = NftSet("set", f"type {kind} . {kind}; size 65535; flags dynamic,timeout", dynamic=True)
        shared |= {each: NftSet("set", f"type {kind}", elements.get(each, {})) for each in (WATCHED, DORMANT)}
        shared |= {CLIENTS: clients, WAITING_CLIENTS: clients}
        for name, rules in _sleep_rules(local.family).items():
            chains[name] = msgspec.structs.replace(chains[name], rules=(*rules, *chains[name].rules))
    return NftTable(local.family, chains, {**shared, **sets})


def _sleep_rules(ip: Family) -> dict[str, tuple[str, ...]]:
    """Return the rules that begin some chains. The drop has a rule of its own, because a full set ends a rule."""
    source, target = f"ct original {ip} saddr", f"ct original {ip} daddr"
    return {
        "c_services": (
            f"{ip} daddr @{DORMANT} update @{WAITING_CLIENTS} {{ {ip} saddr . {ip} daddr {_TIMEOUT} }}",
            f"{ip} daddr @{DORMANT} drop",
        ),
        "c_noep_forward": (f"{target} @{WATCHED} update @{CLIENTS} {{ {source} . {target} {_TIMEOUT} }}",),
    }


def _cluster_networks(local: LocalAddresses, routes: tuple[NodeRoute, ...]) -> list[str]:
    """Return the networks of all nodes and pods, collapsed because the kernel rejects overlapping ranges."""
    node_ips = (ip for route in routes if not route.needs_overlay_source for ip in route.node_ips)
    pod_cidrs = (cidr for route in routes for cidr in route.pod_cidrs)
    return _networks_of_family(local, [local.node_ip, local.pod_cidr, *node_ips, *pod_cidrs])


def _overlay_source_rules(local: LocalAddresses, routes: tuple[NodeRoute, ...]) -> tuple[str, ...]:
    """Return the source NAT rules for tunnel traffic to the nodes that cannot reply to this node's own address."""
    texts = [text for route in routes if route.needs_overlay_source for text in (*route.node_ips, *route.pod_cidrs)]
    networks = _networks_of_family(local, texts)
    if not networks or not local.pod_cidr:
        return ()
    match = f'oifname "{LINK_PREFIX}*" {local.family} daddr {{ {", ".join(networks)} }}'
    snat = f"snat to {node_address(local.pod_cidr)} fully-random"
    return (
        f"{match} meta mark and {_MARK} == {_MARK} {snat}",
        f"{match} fib saddr type local {snat}",
        f"{match} accept",
    )


def _networks_of_family(local: LocalAddresses, texts: Iterable[str]) -> list[str]:
    of_family = (text for text in texts if text and (":" in text) == (local.family == "ip6"))
    return _collapsed(tuple(of_family))


@lru_cache(64)
def _collapsed(networks: tuple[str, ...]) -> list[str]:
    """Collapse networks. The result is cached because all ports of a Service share the same source ranges."""
    collapsed = ipaddress.collapse_addresses(parse_network(text, strict=False) for text in networks)  # type: ignore[type-var]
    return [str(each.network_address if each.num_addresses == 1 else each) for each in collapsed]


def _base_chains(local: LocalAddresses, overlay_source_rules: tuple[str, ...]) -> dict[str, NftChain]:
    # Each node serves DNS to its pods on a link-local address. A node port 53 must not capture those queries.
    ip, excluded = local.family, ("::1", "fe80::/10") if local.family == "ip6" else ("127.0.0.0/8", "169.254.0.0/16")
    to_this_node = " ".join(["fib daddr type local", *(f"{ip} daddr != {each}" for each in excluded)])
    target = f"{ip} daddr . meta l4proto . th dport"
    no_endpoints = (
        f"ct state new {target} @noep goto c_reject",
        f"ct state new {ip} daddr @noep_all_ports goto c_reject",
    )
    bypass = f"{target} @bypassed fib daddr type != local return"
    to_world = [f"{ip} saddr {local.pod_cidr} {ip} daddr != @cluster masquerade"] if local.pod_cidr else []
    snat = f"snat to {local.node_ip} fully-random"
    from_pods = tuple(f'iifname "{LINK_PREFIX}*" ip {end} 127.0.0.0/8 drop' for end in ("saddr", "daddr"))
    guard = {"c_loopback": NftChain(from_pods, "type filter hook prerouting priority raw")} if ip == "ip" else {}
    return {
        **guard,
        "c_services": NftChain(
            (
                f"{target} vmap @svc",
                f"{ip} daddr vmap @all_ports",
                f"{to_this_node} meta l4proto . th dport vmap @nodeports",
            )
        ),
        "c_reject": NftChain(("meta l4proto tcp reject with tcp reset", "reject")),
        "c_pre": NftChain(("jump c_services",), "type nat hook prerouting priority dstnat"),
        "c_out": NftChain(
            (bypass, f"{target} vmap @loopback", "jump c_services"), "type nat hook output priority -100"
        ),
        "c_post": NftChain(
            (
                *overlay_source_rules,
                f"ct status dnat {ip} saddr . {ip} daddr @hairpin {snat}",
                f"meta mark and {_MARK} == {_MARK} {snat}",
                *to_world,
            ),
            "type nat hook postrouting priority srcnat",
        ),
        "c_noep_forward": NftChain(no_endpoints, "type filter hook forward priority filter"),
        "c_noep_output": NftChain((bypass, *no_endpoints), "type filter hook output priority filter"),
        "c_noep_input": NftChain(
            (f"ct state new {to_this_node} meta l4proto . th dport @noep_nodeports goto c_reject",),
            "type filter hook input priority filter",
        ),
    }


# -- one Service port ---------------------------------------------------------------------------------------


def _fragment(port: ProxyPort, local: LocalAddresses) -> PortRules:
    rules = _all_ports_fragment(port) if port.protocol == ANY_PROTOCOL else _port_fragment(port, local)
    marked = {port.sleep: {port.cluster_ip: ""}} if port.sleep else {}
    return PortRules(rules.chains, rules.sets, {**rules.elements, **marked})


def _port_fragment(port: ProxyPort, local: LocalAddresses) -> PortRules:
    chains: dict[str, NftChain] = {}
    sets: dict[str, NftSet] = {}
    elements: dict[str, dict[str, str]] = {}

    def put(collection: str, key: str, value: str = "") -> None:
        elements.setdefault(collection, {})[key] = value

    internal = port.local_backends if port.internal_local_only else port.backends
    externals = (*port.external_ips, *port.restricted_ips)
    if port.affinity_seconds:
        for backend in sorted({*port.backends, *port.local_backends}):
            name = _name("a", port, backend)
            kind = "ipv6_addr" if local.family == "ip6" else "ipv4_addr"
            sets[name] = NftSet("set", f"type {kind}; flags dynamic,timeout", dynamic=True)
            remember = f"update @{name} {{ {local.family} saddr timeout {port.affinity_seconds}s }}"
            chains[_name("e", port, backend)] = NftChain((remember, _dnat_rule(port, (backend,))))
    if internal:
        chains[_name("s", port)] = NftChain(tuple(_backend_selection_rules(port, internal, local)))
    if port.cluster_ip:
        put(*(("svc", _key(port, port.cluster_ip), f"goto {_name('s', port)}") if internal
              else ("noep", _key(port, port.cluster_ip))))  # fmt: skip
    if port.backends and (port.node_port or externals):
        guard = ("fib daddr type != local return",) if port.host_addresses_only else ()
        chains[_name("x", port)] = NftChain((*guard, *_external_rules(port, local)))
        if port.internal_local_only:
            chains[_name("c", port)] = NftChain(tuple(_backend_selection_rules(port, port.backends, local)))
        if port.restricted_ips:
            chains[_name("f", port)] = NftChain((*_source_range_rules(port, local), "drop"))
    if port.node_port:
        key = f"{_NUMBERS[port.protocol]} . {port.node_port}"
        put(*(("nodeports", key, f"goto {_name('x', port)}") if port.backends else ("noep_nodeports", key)))
    if port.loopback_ip:
        chains[_name("l", port)] = NftChain((f"meta mark set meta mark or {_MARK} goto {_name('s', port)}",))
        put("loopback", _key(port, port.loopback_ip), f"goto {_name('l', port)}")
    for address in externals:
        if address in port.bypassed_ips:
            put("bypassed", _key(port, address))
        letter = "f" if address in port.restricted_ips else "x"
        put(*(("svc", _key(port, address), f"goto {_name(letter, port)}") if port.backends
              else ("noep", _key(port, address))))  # fmt: skip
    for backend in port.local_backends:
        put("hairpin", f"{backend.ip} . {backend.ip}")
    return PortRules(chains, sets, elements)


def _all_ports_fragment(port: ProxyPort) -> PortRules:
    if not port.backends:
        return PortRules({}, {}, {"noep_all_ports": {port.cluster_ip: ""}})
    choices = ", ".join(f"{i} : {backend.ip}" for i, backend in enumerate(port.backends))
    target = f"numgen random mod {len(port.backends)} map {{ {choices} }}" if port.backends[1:] else port.backends[0].ip
    elements = {
        "all_ports": {port.cluster_ip: f"goto {_name('s', port)}"},
        "hairpin": {f"{backend.ip} . {backend.ip}": "" for backend in port.local_backends},
    }
    return PortRules({_name("s", port): NftChain((f"dnat to {target}",))}, {}, elements)


def _external_rules(port: ProxyPort, local: LocalAddresses) -> list[str]:
    """Return the rules for external traffic. This node and its pods may reach any backend, regardless of policy."""
    anywhere = _name("c" if port.internal_local_only else "s", port)
    marked = f"meta mark set meta mark or {_MARK} goto {anywhere}"
    if not port.external_local_only:
        return [marked]
    from_pods = [f"{local.family} saddr {local.pod_cidr} {marked}"] if local.pod_cidr else []
    rest = _backend_selection_rules(port, port.local_backends, local) if port.local_backends else ["drop"]
    return [f"fib saddr type local {marked}", *from_pods, *rest]


def _source_range_rules(port: ProxyPort, local: LocalAddresses) -> list[str]:
    """Return the rules that admit clients in the Service's source ranges for this family."""
    ranges = _collapsed(tuple(each for each in port.source_ranges if (":" in each) == (local.family == "ip6")))
    return [f"{local.family} saddr {{ {', '.join(ranges)} }} goto {_name('x', port)}"] if ranges else []


def _backend_selection_rules(port: ProxyPort, backends: tuple[Backend, ...], local: LocalAddresses) -> list[str]:
    if not port.affinity_seconds:
        return [_dnat_rule(port, backends)]
    returning = [f"{local.family} saddr @{_name('a', port, b)} goto {_name('e', port, b)}" for b in backends]
    verdicts = ", ".join(f"{i} : goto {_name('e', port, b)}" for i, b in enumerate(backends))
    return [*returning, f"numgen random mod {len(backends)} vmap {{ {verdicts} }}"]


def _dnat_rule(port: ProxyPort, backends: tuple[Backend, ...]) -> str:
    if len(backends) == 1:
        (only,) = backends
        target = f"[{only.ip}]:{only.port}" if ":" in only.ip else f"{only.ip}:{only.port}"
        return f"meta l4proto {port.protocol} dnat to {target}"
    choices = ", ".join(f"{i} : {b.ip} . {b.port}" for i, b in enumerate(backends))
    return f"meta l4proto {port.protocol} dnat to numgen random mod {len(backends)} map {{ {choices} }}"


def _name(letter: str, port: ProxyPort, backend: Backend | None = None) -> str:
    name = f"{letter}_{re.sub('[^A-Za-z0-9./-]', '_', port.name)}"
    return name if backend is None else f"{name}/{backend.ip.replace(':', '_')}/{backend.port}"


def _key(port: ProxyPort, address: str) -> str:
    return f"{address} . {_NUMBERS[port.protocol]} . {port.port}"
