"""Tests of when the host is checked, and of which routes count as foreign routes."""

from __future__ import annotations

import pytest

from orchestr8.worker.network.base import NodeRoute
from orchestr8.worker.network.commands import CommandRunner
from orchestr8.worker.network.host import checker
from orchestr8.worker.network.host.checker import HostChecker, NodeAddressing, foreign_routes
from orchestr8.worker.network.host.iptables import ACCEPT, DROP, Packet, accept_change, parse_rules, possible_verdicts


class ChangingHost(CommandRunner):
    """A host without rules or routes, on which another program changes the firewall during the first check."""

    generation = 0
    commands_run = 0

    def read_generation(self):
        return self.generation

    async def run(self, *argv, stdin=""):
        self.generation = 1
        self.commands_run += 1
        return '{"nftables": []}' if argv[0] == "nft" else "[]"


async def test_rule_added_during_a_check_causes_one_more_check(monkeypatch, autojump_clock):
    async def leave_sysctl_unchanged(name, minimum, recommended):
        return None

    monkeypatch.setattr(checker, "_ensure_at_least", leave_sysctl_unchanged)
    monkeypatch.setattr(checker, "_legacy_tables", lambda version: "")
    host = ChangingHost()
    host_checker = HostChecker(host)
    node = NodeAddressing(node_ips=("10.0.0.1",), pod_cidrs=("10.70.1.0/24",), service_cidrs=("10.71.0.0/16",))
    has_checked = []
    for _ in range(3):
        host.commands_run = 0
        await host_checker.check(node)
        has_checked.append(host.commands_run > 0)
    assert has_checked == [True, True, False]


@pytest.mark.parametrize(
    ("source", "port", "verdict"),
    [("10.70.2.0", 7500, ACCEPT), ("10.70.3.0", 7755, ACCEPT), ("10.70.2.0", 7756, DROP), ("10.70.2.5", 7500, DROP)],
)
def test_replication_ports_are_opened_to_nodes_but_not_to_pods(source, port, verdict) -> None:
    routes = tuple(NodeRoute(node=f"w{n}", node_ips=(f"10.0.0.{n}",), pod_cidrs=(f"10.70.{n}.0/24",)) for n in (2, 3))
    node = NodeAddressing(node_ips=("10.0.0.1",), pod_cidrs=("10.70.1.0/24",), service_cidrs=(), routes=routes)
    firewall = "-P INPUT DROP\n-A INPUT -i o8+ -j ACCEPT\n"  # it lets pods through, but not a routed overlay
    change = accept_change(firewall, checker._accept_rules(node, 4), checker._packets_to_accept(node, 4))
    rules = parse_rules(firewall + change.replace("-I INPUT 1", "-A INPUT"))
    packet = Packet(hook="INPUT", source=source, destination="10.70.1.0", link_in="eth0", port=port)
    assert possible_verdicts(rules, packet) == {verdict}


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
