"""Tests that the output of ip, bridge and wg is parsed correctly and that no private key is kept."""

from __future__ import annotations

import json
from typing import Any

from orchestr8.worker.network.overlay.model import Route, WireGuardPeer, reachable_prefixes
from orchestr8.worker.network.overlay.observed import ToolOutput, observed_overlay


def link(name: str, *addresses: str, up: bool = True, **more: Any) -> dict[str, Any]:
    flags = ["UP"] if up else []
    return {"ifname": name, "flags": flags, "mtu": 1450, "addr_info": [{"local": each} for each in addresses], **more}


VXLAN_DATA = {"info_kind": "vxlan", "info_data": {"id": 8, "local": "10.1.0.1", "port": 4789}}
LINKS = [
    link("lo", "127.0.0.1", "10.70.1.0"),
    {**link("eth0", "10.1.0.1"), "mtu": 9000},
    link("o8vx", address="02:08:0a:46:01:00", linkinfo=VXLAN_DATA),
    link("o8wg0"),
    link("o8wg1", up=False),
]
ROUTES = [
    {"dst": "default", "gateway": "10.1.0.254", "dev": "eth0"},
    {"dst": "10.1.0.0/24", "dev": "eth0", "protocol": "kernel"},
    {"dst": "10.70.2.0/24", "gateway": "10.70.2.0", "dev": "o8vx", "protocol": "88", "prefsrc": "10.1.0.1"},
    {"dst": "10.70.3.0/24", "gateway": "10.1.0.3", "dev": "eth0", "protocol": "88"},
    {"dst": "10.96.0.0/16", "dev": "eth0", "protocol": "88"},
    {},
]
POLICY = [
    {"dst": "10.1.0.2", "gateway": "10.70.2.0", "dev": "o8vx", "table": "88"},
    {"dst": "10.70.2.0/24", "gateway": "10.70.2.0", "dev": "o8vx"},
]
DUMP = (
    "o8wg0\tSECRET\tPUBLIC\t51820\toff\n"
    "o8wg0\tTHEIRS\t(none)\t10.1.0.2:51820\t10.70.2.0/24,10.1.0.2/32\t1700000000\t1\t2\t25\n"
    "o8wg0\tSILENT\t(none)\t(none)\t(none)\t0\t0\t0\toff\n"
    "wg7\tOTHER\tOTHER\t1\toff\n"
)


def test_only_our_links_routes_peers_and_rules_are_parsed() -> None:
    overlay = observed_overlay(
        ToolOutput(
            links=json.dumps(LINKS), routes=(json.dumps(ROUTES), ""), policy=(json.dumps(POLICY), "[]"),
            rules=('[{"priority":8800,"src":"10.70.1.0","srclen":24,"table":"88"},{"priority":0,"src":"all"}]', "[]"),
            neighbours=('[{"dst":"10.70.2.0","lladdr":"02:08:0a:46:02:00","state":["PERMANENT"]}]', "[]"),
            forwarding='[{"mac":"02:08:0a:46:02:00","dst":"10.1.0.2","flags":["self"],"state":"permanent"}]',
            wireguard=DUMP,
        ),
        "10.1.0.1", ("10.96.0.0/16",),
    )  # fmt: skip
    assert overlay.underlay_mtu == 9000
    assert overlay.links == {"o8vx", "o8wg0"}
    assert overlay.links_down == {"o8wg1"}
    assert overlay.routes == {
        Route(dst="10.70.2.0/24", via="10.70.2.0", dev="o8vx", src="10.1.0.1"),
        Route(dst="10.70.3.0/24", via="10.1.0.3"),
        Route(dst="10.1.0.2/32", via="10.70.2.0", dev="o8vx", policy=True),
    }
    assert overlay.rules == {"10.70.1.0/24"}
    assert overlay.vxlan is not None and dict(overlay.vxlan.forwarding) == {"02:08:0a:46:02:00": "10.1.0.2"}
    peers = overlay.wireguard["o8wg0"].peers
    assert peers["THEIRS"] == WireGuardPeer(
        endpoint="10.1.0.2:51820", allowed_ips=frozenset({"10.70.2.0/24", "10.1.0.2/32"}), handshake=True
    )
    assert not peers["SILENT"].handshake
    assert "SECRET" not in repr(overlay)


def test_longest_prefix_decides_whether_an_address_is_on_link() -> None:
    prefixes = reachable_prefixes(
        [*ROUTES[:2], {"dst": "10.1.0.128/25", "gateway": "10.1.0.254"}, {"dst": "fd00:1::/64", "dev": "eth0"}], "88"
    )
    assert prefixes.on_link("10.1.0.2")
    assert not prefixes.on_link("10.1.0.200")
    assert not prefixes.on_link("192.0.2.1")
    assert prefixes.on_link("fd00:1::2")
    assert not prefixes.on_link("fd00:2::2")
