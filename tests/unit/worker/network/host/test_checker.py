"""Tests of when the host is checked, and of which routes count as foreign routes."""

from __future__ import annotations

from orchestr8.worker.network.commands import CommandRunner
from orchestr8.worker.network.host import checker
from orchestr8.worker.network.host.checker import HostChecker, NodeAddressing, foreign_routes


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
