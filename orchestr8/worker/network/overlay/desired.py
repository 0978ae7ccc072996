"""Decides which links, peers and routes this node needs to reach the pods on other nodes. Pure.

``node_routes`` and ``overlay_spec`` read the API objects, and ``desired_overlay`` computes this node's configuration.
Users can write these objects, so values that the kernel would reject are skipped.

A working route is replaced only by another working route. During a key rotation or mode change, each route stays on its
old link until the new one has completed a handshake (WireGuard) or the other nodes have had time to set up theirs
(VXLAN, routes). When an unencrypted cluster switches, a firewall that blocks WireGuard therefore causes no outage, and
the nodes report that traffic is unencrypted. If encryption is required, unencrypted routes are dropped immediately. A
new cluster never has any. Unused links are removed last.

Traffic from this node's pods to another node's own address also uses the tunnel, through a routing table selected by
source address. Replies to node ports and to a node's processes are therefore encrypted too. The tunnel's own packets
have the node's address as their source, so they never match.

A relayed node is not a WireGuard peer. Its addresses are allowed addresses of the relay, whose link its routes follow.
"""

from __future__ import annotations

import re
from collections.abc import Iterable, Iterator

from orchestr8.api.cluster.network_settings import (
    DEFAULT_VXLAN_PORT,
    DEFAULT_WIREGUARD_PORT,
    DIRECT,
    MTU_MIN,
    ROUTES,
    VXLAN,
    WIREGUARD,
    NodeOverlay,
)
from orchestr8.api.cluster.node import Node
from orchestr8.api.cluster.settings import ClusterSettings
from orchestr8.worker.network import families
from orchestr8.worker.network.base import NodeRoute, OverlaySpec, PeerKey
from orchestr8.worker.network.ipam import node_address
from orchestr8.worker.network.overlay.model import (
    LINKS,
    NAT_KEEPALIVE_SECONDS,
    VXLAN_BYTES,
    VXLAN_LINK,
    WIREGUARD_BYTES,
    WIREGUARD_LINKS,
    DesiredOverlay,
    LocalOverlayNode,
    ObservedOverlay,
    OwnKey,
    Route,
    VxlanLink,
    WireGuardLink,
    WireGuardPeer,
    vxlan_gateway,
    vxlan_mac,
)

_KEY = re.compile("[A-Za-z0-9+/]{43}=")


def node_routes(nodes: Iterable[Node], node_name: str) -> tuple[NodeRoute, ...]:
    """Return a route for every other node that has a pod CIDR and an address."""
    result = []
    for node in sorted(nodes, key=lambda n: n.metadata.name or ""):
        internal = map(families.valid_address, node.internal_addresses)
        ips = families.first_of_each(filter(None, internal))
        ranges = (families.valid_network(each) for each in node.spec.pod_ranges)
        cidrs = families.first_of_each(filter(None, ranges))
        if node.metadata.name != node_name and ips and cidrs:
            overlay = node.status.overlay or NodeOverlay()
            result.append(
                NodeRoute(
                    node=node.metadata.name or "",
                    node_ips=ips,
                    pod_cidrs=cidrs,
                    keys=tuple(
                        PeerKey(generation=key.generation, public_key=key.public_key, port=key.port)
                        for key in overlay.keys
                        if _KEY.fullmatch(key.public_key) and 1 <= key.port <= 65535
                    ),
                    settled_generation=overlay.settled_generation or 0,
                )
            )
    return tuple(result)


def overlay_spec(settings: ClusterSettings, node_name: str = "") -> OverlaySpec:
    """Return the overlay that the masters chose. If encryption is required, the mode is always WireGuard."""
    network, decision = settings.spec.network, settings.status.network
    required = network.encrypt == "required"
    mode = WIREGUARD if required else decision.mode
    return OverlaySpec(
        mode=mode if mode in (WIREGUARD, VXLAN, ROUTES) else DIRECT,
        required=required,
        mtu=network.mtu or 0,
        wireguard_port=network.wireguard_port or DEFAULT_WIREGUARD_PORT,
        vxlan_port=network.vxlan_port or DEFAULT_VXLAN_PORT,
        generation=network.key_generation or 0,
        is_public=any(each.node == node_name and each.public_address for each in decision.sites),
        runs_alone=decision.only_node == node_name,
        blocking_node="" if decision.only_node == node_name else decision.only_node or "",
    )


def refusal(spec: OverlaySpec, problem: str, *, has_peers: bool) -> str:
    """Return why this node may run no pods, or "". ``problem`` is why it has no WireGuard."""
    if spec.mode != WIREGUARD or spec.runs_alone or not (has_peers or spec.required):
        return ""
    if problem:
        return f"traffic between nodes must be encrypted, but WireGuard is unavailable on this node: {problem}"
    if spec.blocking_node:
        return f"traffic between nodes must be encrypted, but WireGuard is unavailable on node {spec.blocking_node}"
    return ""


OTHERS_READY_SECONDS = 3.0  # all nodes learn of a new mode within a second of each other
HANDSHAKE_SECONDS = 15.0  # three WireGuard attempts; afterwards a pending change is no longer polled quickly
LINKS_STAY_SECONDS = 6.0


def desired_overlay(
    spec: OverlaySpec,
    node: LocalOverlayNode,
    peers: tuple[NodeRoute, ...],
    observed: ObservedOverlay,
    elapsed_seconds: float,
) -> DesiredOverlay:
    """Return the desired overlay. ``elapsed_seconds`` is the time since this node learnt of the current mode."""
    node_addresses = frozenset(node_address(cidr) for cidr in node.pod_cidrs)
    refused = refusal(spec, node.problem, has_peers=bool(peers))
    if refused or (spec.mode == WIREGUARD and node.problem):
        lacking = "this node" if node.problem else spec.blocking_node
        return DesiredOverlay(
            node_addresses=node_addresses,
            mtu=_pod_mtu(spec, observed, WIREGUARD_BYTES),
            refused=refused,
            unreachable={peer.node: f"WireGuard is unavailable on {lacking}" for peer in peers},
        )
    builder = _OverlayBuilder(spec, node, observed, elapsed_seconds)
    by_name = {peer.node: peer for peer in peers}
    for peer in peers:
        builder.add(peer, by_name.get(_next_hop(peer), peer))
    return builder.result(node_addresses, peers)


class _OverlayBuilder:
    """Builds the desired overlay one peer at a time."""

    def __init__(
        self, spec: OverlaySpec, node: LocalOverlayNode, observed: ObservedOverlay, elapsed_seconds: float
    ) -> None:
        self._spec, self._node, self._observed, self._elapsed = spec, node, observed, elapsed_seconds
        self._present_routes = {route.dst: route for route in observed.routes if not route.policy}
        self._routes: set[Route] = set()
        self._by_vxlan: list[NodeRoute] = []
        self._generations: list[int] = []
        self._unencrypted: list[str] = []
        self._unreachable: dict[str, str] = {}
        self._waiting = False

    def add(self, peer: NodeRoute, hop: NodeRoute) -> None:
        """Add the routes to ``peer``. ``hop`` is the other end of the tunnel: the peer itself, or its relay."""
        if peer.nat is not None and self._spec.mode != WIREGUARD:
            self._unreachable[peer.node] = "only WireGuard works across NAT"
            return
        for cidr in peer.pod_cidrs:
            version = 6 if families.is_v6(cidr) else 4
            if not families.first(version, self._node.pod_cidrs):
                continue
            preferred = self._preferred_link(hop, version)
            if preferred == VXLAN_LINK and peer not in self._by_vxlan:
                self._by_vxlan.append(peer)
            link = self._current_link(peer, cidr, preferred) if preferred and peer.nat is None else preferred
            if not link:
                continue
            self._waiting = self._waiting or (link != preferred and self._elapsed < HANDSHAKE_SECONDS)
            if link not in WIREGUARD_LINKS and peer.node not in self._unencrypted:
                self._unencrypted.append(peer.node)
            self._routes |= set(self._routes_via(link, peer, cidr, version))
        if self._spec.mode == WIREGUARD and (key := self._shared_key(hop)) is not None:
            self._generations.append(key.key.generation)

    def result(self, node_addresses: frozenset[str], peers: tuple[NodeRoute, ...]) -> DesiredOverlay:
        spec, node = self._spec, self._node
        vxlan = self._vxlan() if spec.mode == VXLAN or self._by_vxlan else None
        links = {key.link: self._wireguard(key, peers) for key in node.keys} if spec.mode == WIREGUARD else {}
        needed_links = {*links, *([VXLAN_LINK] if vxlan is not None else [])}
        used = {route.dev for route in self._routes}
        stay = self._elapsed < LINKS_STAY_SECONDS and not spec.required
        keep = {link for link in LINKS if link in self._observed.links - needed_links and (stay or link in used)}
        overhead = WIREGUARD_BYTES if spec.mode == WIREGUARD else _vxlan_bytes(node) if vxlan is not None else 0
        newest = max((key.key.generation for key in node.keys), default=0)
        # A relay also forwards traffic from other nodes' pods to the nodes' own addresses.
        sources = {*node.pod_cidrs, *(cidr for peer in peers if spec.is_public for cidr in peer.pod_cidrs)}
        return DesiredOverlay(
            routes=frozenset(self._routes),
            vxlan=vxlan,
            wireguard=links,
            rules=frozenset(sources) if any(route.policy for route in self._routes) else frozenset(),
            node_addresses=node_addresses,
            keep_links=frozenset(keep),
            mtu=_pod_mtu(spec, self._observed, overhead),
            settled_generation=min(self._generations, default=newest),
            unencrypted=tuple(self._unencrypted),
            unreachable=self._unreachable,
            pending=self._waiting or (bool(keep) and self._elapsed < HANDSHAKE_SECONDS),
        )

    # -- the link to each peer ----------------------------------------------------------------------------

    def _preferred_link(self, peer: NodeRoute, version: int) -> str:
        """Return the name of the link to use for the peer, or ``direct``.

        If there is none, record the reason and return "".
        """
        mode, ip = self._spec.mode, families.first(version, peer.node_ips)
        if mode == WIREGUARD:
            key = self._shared_key(peer)
            if key is not None:
                return key.link
            self._unreachable[peer.node] = (
                f"{peer.node} has no WireGuard key of a generation that this node uses" if peer.keys
                else f"{peer.node} has not published a WireGuard key"
            )  # fmt: skip
            return ""
        on_segment = bool(ip and families.first(version, self._node.node_ips)) and self._observed.reach.on_link(ip)
        if mode == VXLAN or (mode == DIRECT and not on_segment):
            return VXLAN_LINK
        if not on_segment:
            self._unreachable[peer.node] = (
                f"{ip} is not on this node's network segment, so it cannot be routed directly: use overlay auto or "
                "vxlan" if ip
                else f"{peer.node} has no IPv{version} address to route to: use overlay auto or vxlan"
            )  # fmt: skip
            return ""
        return DIRECT

    def _current_link(self, peer: NodeRoute, cidr: str, preferred: str) -> str:
        """Return the preferred link, or the current one until it is safe to switch."""
        present = self._present_routes.get(cidr)
        in_use = "" if present is None else present.dev if present.dev in LINKS else DIRECT
        if in_use in ("", preferred) or (in_use in WIREGUARD_LINKS and preferred in WIREGUARD_LINKS):
            return preferred
        if in_use not in WIREGUARD_LINKS and self._spec.required:
            return preferred
        if in_use in LINKS and in_use not in self._observed.links:
            return preferred
        if preferred in WIREGUARD_LINKS:
            ready = any(key.link == preferred and self._has_handshake(key, peer) for key in self._node.keys)
            return preferred if ready else in_use
        return preferred if self._elapsed >= OTHERS_READY_SECONDS else in_use

    def _shared_key(self, peer: NodeRoute) -> OwnKey | None:
        """Return the newest key that both nodes have, preferring one that has completed a handshake."""
        peer_generations = {key.generation for key in peer.keys}
        common = [key for key in self._node.keys if key.key.generation in peer_generations]
        common.sort(key=lambda key: key.key.generation, reverse=True)
        return next((key for key in common if self._has_handshake(key, peer)), common[0] if common else None)

    def _has_handshake(self, key: OwnKey, peer: NodeRoute) -> bool:
        link = self._observed.wireguard.get(key.link)
        if link is None or link.public_key != key.key.public_key:
            return False
        tunnels = [link.peers.get(each.public_key) for each in peer.keys if each.generation == key.key.generation]
        return any(tunnel is not None and tunnel.handshake for tunnel in tunnels)

    # -- routes and links ---------------------------------------------------------------------------------

    def _routes_via(self, link: str, peer: NodeRoute, cidr: str, version: int) -> Iterator[Route]:
        ip = families.first(version, peer.node_ips)
        if link == DIRECT:
            yield Route(dst=cidr, via=ip)
            return
        via = vxlan_gateway(version, peer.pod_cidrs[0]) if link == VXLAN_LINK else ""
        own_ip = "" if peer.needs_overlay_source else families.first(version, self._node.node_ips)
        source = own_ip or node_address(families.first(version, self._node.pod_cidrs))
        yield Route(dst=cidr, via=via, dev=link, src=source)
        # On this node's own segment, the private address of a node in another site belongs to some other device.
        if ip and not (peer.nat is not None and self._observed.reach.on_link(ip)):
            yield Route(dst=families.host_prefix(ip), via=via, dev=link, policy=True)

    def _wireguard(self, key: OwnKey, peers: tuple[NodeRoute, ...]) -> WireGuardLink:
        allowed: dict[str, set[str]] = {}
        for peer in peers:
            allowed.setdefault(_next_hop(peer), set()).update(peer.pod_cidrs, map(families.host_prefix, peer.node_ips))
        tunnels = {
            peer_key.public_key: self._tunnel(peer, peer_key.port, frozenset(allowed[peer.node]))
            for peer in peers
            for peer_key in peer.keys
            if peer.node in allowed and peer_key.generation == key.key.generation
        }
        mtu = _pod_mtu(self._spec, self._observed, WIREGUARD_BYTES)
        return WireGuardLink(public_key=key.key.public_key, port=key.key.port, mtu=mtu, peers=tunnels)

    def _tunnel(self, peer: NodeRoute, port: int, allowed: frozenset[str]) -> WireGuardPeer:
        if peer.nat is None:
            return WireGuardPeer(endpoint=endpoint(self._underlay(peer), port), allowed_ips=allowed)
        if not peer.nat.public_address:
            return WireGuardPeer(endpoint="", allowed_ips=allowed, keepalive_seconds=0)
        public = endpoint(peer.nat.public_address, port)
        return WireGuardPeer(endpoint=public, allowed_ips=allowed, keepalive_seconds=NAT_KEEPALIVE_SECONDS)

    def _vxlan(self) -> VxlanLink:
        """Return the VXLAN link. It carries both IP families over the family of this node's first address."""
        node, neighbours, forwarding = self._node, dict[str, str](), dict[str, str]()
        mtu = _pod_mtu(self._spec, self._observed, _vxlan_bytes(node))
        versions = families.FAMILIES if mtu >= MTU_MIN else (4,)  # the kernel disables IPv6 on a narrower link
        for peer in self._by_vxlan:
            mac = vxlan_mac(peer.pod_cidrs[0])
            neighbours |= {vxlan_gateway(version, peer.pod_cidrs[0]): mac for version in versions}
            forwarding[mac] = self._underlay(peer)
        return VxlanLink(
            local=node.node_ips[0],
            port=self._spec.vxlan_port,
            mac=vxlan_mac(node.pod_cidrs[0]),
            mtu=mtu,
            neighbours=neighbours,
            forwarding=forwarding,
        )

    def _underlay(self, peer: NodeRoute) -> str:
        version = 6 if families.is_v6(self._node.node_ips[0]) else 4
        return families.first(version, peer.node_ips) or peer.node_ips[0]


def _next_hop(peer: NodeRoute) -> str:
    return peer.nat.relay if peer.nat is not None and peer.nat.relay else peer.node


def endpoint(ip: str, port: int) -> str:
    return f"[{ip}]:{port}" if families.is_v6(ip) else f"{ip}:{port}"


def _vxlan_bytes(node: LocalOverlayNode) -> int:
    return VXLAN_BYTES[6 if families.is_v6(node.node_ips[0]) else 4]


def _pod_mtu(spec: OverlaySpec, observed: ObservedOverlay, overhead: int) -> int:
    largest = observed.underlay_mtu - overhead
    return min(spec.mtu, largest) if spec.mtu else largest
