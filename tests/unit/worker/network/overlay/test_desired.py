"""Tests of the links, peers and routes that a node needs, and of those it keeps during a mode change."""

from __future__ import annotations

import msgspec
import pytest

from orchestr8.api.cluster.node import Node, NodeAddress, NodeSpec, NodeStatus
from orchestr8.api.meta import ObjectMeta
from orchestr8.worker.network.base import NodeRoute, OverlaySpec
from orchestr8.worker.network.overlay.desired import (
    LINKS_STAY_SECONDS,
    OTHERS_READY_SECONDS,
    desired_overlay,
    node_routes,
)
from orchestr8.worker.network.overlay.model import DesiredOverlay, Route, WireGuardPeer, vxlan_mac
from tests.support.network.overlay.simulated_nodes import LONG_AGO, after, me, own_key, peer, seen

DIRECT, VXLAN, ROUTES, WIREGUARD = (OverlaySpec(mode=mode) for mode in ("direct", "vxlan", "routes", "wireguard"))
REQUIRED = OverlaySpec(mode="wireguard", required=True)
MINE = own_key(0, "o8wg0")
THEIRS = own_key(0, "o8wg0", "w2")
TO_W2 = "10.70.2.0/24"


def ways(overlay: DesiredOverlay) -> dict[str, tuple[str, str]]:
    """Return the link and next hop of each destination, without the routing table that only pods use."""
    return {route.dst: (route.dev, route.via) for route in overlay.routes if not route.policy}


def test_nodes_of_one_segment_are_reached_by_routes_and_others_by_vxlan() -> None:
    overlay = desired_overlay(DIRECT, me(), (peer(2), peer(3, far=True)), seen(), LONG_AGO)
    assert ways(overlay) == {TO_W2: ("", "10.1.0.2"), "10.70.3.0/24": ("o8vx", "10.70.3.0")}
    assert overlay.vxlan is not None
    assert dict(overlay.vxlan.forwarding) == {vxlan_mac("10.70.3.0/24"): "10.9.0.3"}
    assert overlay.unencrypted == ("w2", "w3")
    assert overlay.mtu == 1450


def test_single_segment_needs_no_tunnel_and_uses_the_link_mtu() -> None:
    overlay = desired_overlay(DIRECT, me(), (peer(2),), seen(underlay_mtu=9000), LONG_AGO)
    assert overlay.vxlan is None
    assert overlay.mtu == 9000
    assert overlay.rules == frozenset()


def test_configured_mtu_is_capped_by_the_tunnel_mtu() -> None:
    assert desired_overlay(OverlaySpec(mode="vxlan", mtu=1300), me(), (), seen(), LONG_AGO).mtu == 1300
    assert desired_overlay(OverlaySpec(mode="vxlan", mtu=1500), me(), (), seen(), LONG_AGO).mtu == 1450


def test_ipv6_is_tunnelled_to_nodes_without_an_ipv6_address() -> None:
    far = peer(3, v6=True, far=True)
    overlay = desired_overlay(DIRECT, me(v6=True), (peer(2, v6=True), far), seen(), LONG_AGO)
    assert ways(overlay)["fd00:70:0:2::/64"] == ("", "fd00:1::2")
    assert ways(overlay)["fd00:70:0:3::/64"] == ("o8vx", "fe80::a46:300")


def test_routes_mode_reports_unreachable_nodes() -> None:
    overlay = desired_overlay(ROUTES, me(), (peer(2), peer(3, far=True)), seen(), LONG_AGO)
    assert ways(overlay) == {TO_W2: ("", "10.1.0.2")}
    assert "not on this node's network segment" in overlay.unreachable["w3"]


def test_allowed_ips_are_only_the_peers_pod_cidr_and_address() -> None:
    overlay = desired_overlay(WIREGUARD, me(keys=[MINE]), (peer(2, [THEIRS]),), seen(), LONG_AGO)
    tunnel = overlay.wireguard["o8wg0"].peers[THEIRS.key.public_key]
    assert tunnel.endpoint == "10.1.0.2:51820"
    assert tunnel.allowed_ips == {TO_W2, "10.1.0.2/32"}
    assert overlay.unencrypted == ()
    assert Route(dst="10.1.0.2/32", dev="o8wg0", policy=True) in overlay.routes
    assert overlay.rules == {"10.70.1.0/24"}


def test_node_without_wireguard_does_not_fall_back_to_plaintext() -> None:
    overlay = desired_overlay(WIREGUARD, me(problem="no module"), (peer(2, [THEIRS]),), seen(), LONG_AGO)
    assert overlay.routes == frozenset()
    assert "no module" in overlay.refused


def test_peer_without_a_key_is_reported_as_unreachable() -> None:
    overlay = desired_overlay(WIREGUARD, me(keys=[MINE]), (peer(2),), seen(), LONG_AGO)
    assert overlay.routes == frozenset()
    assert overlay.unreachable == {"w2": "w2 has not published a WireGuard key"}


def test_unencrypted_route_is_kept_and_reported_until_the_handshake() -> None:
    peers = (peer(2, [THEIRS]),)
    clear = after(desired_overlay(DIRECT, me(keys=[MINE]), peers, seen(), LONG_AGO), seen())
    waiting = desired_overlay(WIREGUARD, me(keys=[MINE]), peers, clear, 1.0)
    assert ways(waiting) == {TO_W2: ("", "10.1.0.2")}
    assert waiting.pending
    now = after(waiting, clear)
    later = desired_overlay(WIREGUARD, me(keys=[MINE]), peers, now, LONG_AGO)
    assert ways(later) == {TO_W2: ("", "10.1.0.2")}
    assert later.unencrypted == ("w2",)
    assert not later.pending
    spoken = {THEIRS.key.public_key: WireGuardPeer(endpoint="10.1.0.2:51820", allowed_ips=frozenset(), handshake=True)}
    link = msgspec.structs.replace(now.wireguard["o8wg0"], peers=spoken)
    answered = msgspec.structs.replace(now, wireguard={"o8wg0": link})
    encrypted = desired_overlay(WIREGUARD, me(keys=[MINE]), peers, answered, LONG_AGO)
    assert ways(encrypted) == {TO_W2: ("o8wg0", "")}
    assert encrypted.unencrypted == ()


def test_new_route_is_encrypted_from_the_start() -> None:
    overlay = desired_overlay(WIREGUARD, me(keys=[MINE]), (peer(2, [THEIRS]),), seen(), 0.0)
    assert ways(overlay) == {TO_W2: ("o8wg0", "")}


def test_required_encryption_removes_unencrypted_routes_at_once() -> None:
    peers = (peer(2, [THEIRS], far=True),)
    clear = after(desired_overlay(DIRECT, me(keys=[MINE]), peers, seen(), LONG_AGO), seen())
    overlay = desired_overlay(REQUIRED, me(keys=[MINE]), peers, clear, 0.0)
    assert ways(overlay) == {TO_W2: ("o8wg0", "")}
    assert overlay.keep_links == frozenset()
    assert overlay.unencrypted == ()


def test_old_link_is_kept_until_peers_have_switched_mode() -> None:
    peers = (peer(2, [THEIRS], far=True),)
    encrypted = after(desired_overlay(WIREGUARD, me(keys=[MINE]), peers, seen(), LONG_AGO), seen())
    first = desired_overlay(VXLAN, me(keys=[MINE]), peers, encrypted, 0.0)
    assert first.vxlan is not None
    assert ways(first) == {TO_W2: ("o8wg0", "")}
    second = desired_overlay(VXLAN, me(keys=[MINE]), peers, after(first, encrypted), OTHERS_READY_SECONDS)
    assert ways(second) == {TO_W2: ("o8vx", "10.70.2.0")}
    assert second.keep_links == {"o8wg0"}
    last = desired_overlay(VXLAN, me(keys=[MINE]), peers, after(second, encrypted), LINKS_STAY_SECONDS)
    assert last.keep_links == frozenset()
    assert not last.pending


@pytest.mark.parametrize("wanted_spec", [DIRECT, VXLAN, ROUTES])
def test_peer_address_change_is_applied_at_once(wanted_spec: OverlaySpec) -> None:
    there = after(desired_overlay(wanted_spec, me(), (peer(2),), seen(), LONG_AGO), seen())
    elsewhere = NodeRoute(node="w2", node_ips=("10.1.0.77",), pod_cidrs=(TO_W2,))
    moved = desired_overlay(wanted_spec, me(), (elsewhere,), there, 1.0)
    hops = [route.via for route in moved.routes] + list(moved.vxlan.forwarding.values() if moved.vxlan else ())
    assert "10.1.0.77" in hops
    assert "10.1.0.2" not in hops


def test_routes_cover_all_other_nodes_with_a_cidr_and_an_address() -> None:
    def node(name: str, cidr: str | None, *addresses: tuple[str, str]) -> Node:
        status = NodeStatus(addresses=tuple(NodeAddress(type=kind, address=address) for kind, address in addresses))
        return Node(metadata=ObjectMeta(name=name), spec=NodeSpec(pod_cidr=cidr), status=status)

    nodes = [
        node("w3", "10.70.3.0/24", ("Hostname", "w3"), ("InternalIP", "10.77.0.13")),
        node("w1", "10.70.1.0/24", ("InternalIP", "10.77.0.11")),
        node("w2", "10.70.2.0/24", ("InternalIP", "fd00::2"), ("InternalIP", "10.77.0.12")),
        node("new", None, ("InternalIP", "10.77.0.14")),
        node("lost", "10.70.5.0/24"),
        node("odd", "0.0.0.0/0", ("InternalIP", "10.77.0.15")),
    ]
    assert node_routes(nodes, "w1") == (
        NodeRoute(node="w2", node_ips=("10.77.0.12", "fd00::2"), pod_cidrs=("10.70.2.0/24",)),
        NodeRoute(node="w3", node_ips=("10.77.0.13",), pod_cidrs=("10.70.3.0/24",)),
    )
