"""Simulated nodes whose in-memory kernels apply overlay plans and complete WireGuard handshakes."""

from __future__ import annotations

from collections.abc import Iterable

import msgspec

from orchestr8.worker.network.base import NodeRoute, OverlaySpec, PeerKey
from orchestr8.worker.network.overlay.desired import desired_overlay
from orchestr8.worker.network.overlay.model import (
    DesiredOverlay,
    LocalOverlayNode,
    ObservedOverlay,
    OwnKey,
    ReachablePrefixes,
    Route,
    WireGuardLink,
)
from orchestr8.worker.network.overlay.wireguard import key_changes

SEGMENT = ReachablePrefixes((("10.1.0.0/24", True), ("fd00:1::/64", True), ("0.0.0.0/0", False), ("::/0", False)))
LONG_AGO = 1000.0


def own_key(generation: int, link: str, name: str = "w1") -> OwnKey:
    port = 51820 + int(link[-1])
    key = PeerKey(generation=generation, public_key=f"{name}-{generation}", port=port)
    return OwnKey(key=key, link=link, file=f"/keys/{link}.{generation}.key")


def me(number: int = 1, keys: Iterable[OwnKey] = (), problem: str = "", v6: bool = False) -> LocalOverlayNode:
    ips = (f"10.1.0.{number}", *([f"fd00:1::{number}"] if v6 else []))
    cidrs = (f"10.70.{number}.0/24", *([f"fd00:70:0:{number}::/64"] if v6 else []))
    return LocalOverlayNode(node_ips=ips, pod_cidrs=cidrs, keys=tuple(keys), problem=problem)


def peer(number: int, keys: Iterable[OwnKey] = (), settled: int = 0, v6: bool = False, far: bool = False) -> NodeRoute:
    base = me(number, v6=v6)
    ips = (f"10.9.0.{number}",) if far else base.node_ips
    return NodeRoute(
        node=f"w{number}", node_ips=ips, pod_cidrs=base.pod_cidrs,
        keys=tuple(key.key for key in keys), settled_generation=settled,
    )  # fmt: skip


def seen(routes: Iterable[Route] = (), links: Iterable[str] = (), **changes: object) -> ObservedOverlay:
    base = ObservedOverlay(underlay_mtu=1500, reach=SEGMENT, routes=frozenset(routes), links=frozenset(links))
    return msgspec.structs.replace(base, **changes)  # type: ignore[arg-type]


def after(desired: DesiredOverlay, before: ObservedOverlay) -> ObservedOverlay:
    """Return the kernel's state after the plan is applied."""
    links = {*desired.wireguard, *desired.keep_links, *(["o8vx"] if desired.vxlan is not None else [])}
    remaining = {name: link for name, link in before.wireguard.items() if name in desired.keep_links}
    made = {name: _with_handshakes(link, before.wireguard.get(name)) for name, link in desired.wireguard.items()}
    return ObservedOverlay(
        underlay_mtu=1500, reach=SEGMENT, routes=desired.routes, links=frozenset(links),
        vxlan=desired.vxlan if desired.vxlan is not None else before.vxlan if "o8vx" in desired.keep_links else None,
        wireguard={**remaining, **made}, rules=desired.rules, node_addresses=desired.node_addresses,
    )  # fmt: skip


def _with_handshakes(link: WireGuardLink, before: WireGuardLink | None) -> WireGuardLink:
    """Keep each peer's handshake while both keys are unchanged."""
    spoke = before.peers if before is not None and before.public_key == link.public_key else {}
    peers = {
        key: msgspec.structs.replace(tunnel, handshake=key in spoke and spoke[key].handshake)
        for key, tunnel in link.peers.items()
    }
    return msgspec.structs.replace(link, peers=peers)


class Node:
    """A simulated node. ``look`` reconciles it once with the latest reports of the other nodes."""

    def __init__(self, number: int) -> None:
        self.number = number
        self.name = f"w{number}"
        self.keys: list[OwnKey] = []
        self.settled = 0
        self.seen = seen()
        self.desired = DesiredOverlay()

    def look(self, desired: OverlaySpec, peers: tuple[NodeRoute, ...], elapsed: float = LONG_AGO) -> None:
        change = key_changes(self.keys, desired.generation, self.settled, peers)
        self.keys = [key for key in self.keys if key not in change.drop]
        if change.make is not None:
            self.keys.append(own_key(*change.make, name=self.name))
        self.desired = desired_overlay(desired, me(self.number, self.keys), peers, self.seen, elapsed)
        self.seen = after(self.desired, self.seen)
        self.settled = self.desired.settled_generation

    def reported(self) -> NodeRoute:
        return peer(self.number, self.keys, self.settled)

    def reaches(self, other: Node) -> bool:
        """Return whether a packet sent now arrives, which requires both ends of its tunnel to have each other's key."""
        (route,) = [each for each in self.seen.routes if each.dst == f"10.70.{other.number}.0/24" and not each.policy]
        own_key = self.seen.wireguard[route.dev]
        return any(
            peer_key.public_key in own_key.peers and own_key.public_key in peer_key.peers
            for peer_key in other.seen.wireguard.values()
        )


def shake_hands(nodes: Iterable[Node]) -> None:
    """Complete the handshake between every two links that have each other's key."""
    peers = list(nodes)
    for node in peers:
        others = {
            link.public_key: link for other in peers if other is not node for link in other.seen.wireguard.values()
        }
        links = {
            name: msgspec.structs.replace(
                link,
                peers={
                    key: msgspec.structs.replace(
                        tunnel,
                        handshake=tunnel.handshake or (key in others and link.public_key in others[key].peers),
                    )
                    for key, tunnel in link.peers.items()
                },
            )
            for name, link in node.seen.wireguard.items()
        }
        node.seen = msgspec.structs.replace(node.seen, wireguard=links)
