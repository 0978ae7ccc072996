"""Tests of which routes on the host count as foreign routes."""

from __future__ import annotations

from orchestr8.worker.network.host.checker import foreign_routes


def test_route_of_a_just_removed_link_is_ignored() -> None:
    routes = [
        {"dst": "default", "gateway": "10.0.0.1", "dev": "eth0"},
        {"dst": "10.70.1.4", "dev": "o8abc"},
        {"dst": "10.70.1.5", "dev": "if111"},
        {"dst": "10.70.2.0/24", "dev": "if2"},
        {"dst": "10.70.3.0/24", "dev": "tun0"},
    ]
    networks, gateways = foreign_routes(routes, {"lo", "eth0", "if2"})
    assert networks == {"10.70.2.0/24": "if2", "10.70.3.0/24": "tun0"}
    assert gateways == ["10.0.0.1"]
