"""Tests of how the node's IP address is chosen as links and routes change."""

from __future__ import annotations

import struct
from typing import Any

import pytest

from orchestr8.worker.network.host_address import TEST_NET_IP, choose_node_ip, parse_address_changes, route_target


def link(name: str, *addresses: str, **fields: Any) -> dict[str, Any]:
    return {"ifname": name, "addr_info": [{"local": each, "scope": "global", **fields} for each in addresses]}


@pytest.mark.parametrize(
    ("before", "links", "way_out", "now"),
    [
        ("10.0.0.5", [link("eth0", "10.0.0.5", "10.0.0.6")], "", "10.0.0.5"),
        ("10.0.0.5", [link("eth0", "10.0.0.6")], "", "10.0.0.6"),
        ("10.0.0.5", [link("eth0", "fd00::1", "10.0.0.6")], "", "10.0.0.6"),
        ("10.0.0.5", [link("eth0", "fd00::1")], "", "fd00::1"),
        ("10.0.0.5", [link("eth0"), link("eth1", "10.1.0.5")], "10.1.0.5", "10.1.0.5"),
        ("10.1.0.5", [link("eth0"), link("eth1", "10.1.0.5")], "", "10.1.0.5"),
        ("10.1.0.5", [link("eth0", "10.0.0.7"), link("eth1", "10.1.0.5")], "", "10.0.0.7"),
        ("10.0.0.5", [link("eth0"), link("docker0", "172.17.0.1")], "", ""),
        ("10.0.0.5", [link("eth0", "10.0.0.6", deprecated=True)], "", ""),
        ("127.0.0.1", [link("lo", "127.0.0.1")], "", ""),
    ],
)
def test_node_ip_is_sticky_and_prefers_its_original_link(
    before: str, links: list[dict[str, Any]], way_out: str, now: str
) -> None:
    assert choose_node_ip(before, "eth0", links, way_out) == now


def test_hostname_or_loopback_master_is_not_a_route_target() -> None:
    assert route_target("10.0.0.1") == "10.0.0.1"
    assert route_target("m1.example.com") == route_target("127.0.0.1") == route_target("::1") == TEST_NET_IP


def test_only_global_addresses_count_as_changes() -> None:
    def netlink_message(kind: int, scope: int) -> bytes:
        return struct.pack("=IHHII", 24, kind, 0, 0, 0) + struct.pack("=BBBBI", 2, 24, 0, scope, 1)

    assert list(parse_address_changes(netlink_message(20, 0) + netlink_message(21, 253) + netlink_message(16, 0))) == [
        True,
        False,
        False,
    ]
    assert list(parse_address_changes(b"")) == []
