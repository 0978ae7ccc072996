"""Tests of hosts with their own firewall (Docker, ufw, firewalld): pod traffic passes, or a fix is suggested."""

from __future__ import annotations

import subprocess
import sys

import pytest

from orchestr8.worker.network.base import ProxyPort
from tests.cluster.firewalls import DOCKER, UFW, rules
from tests.cluster.lab import Host
from tests.cluster.network.conftest import Nodes, wait_listening
from tests.support.problems.advice import fixes

MASTER_PORT = {"protocol": "tcp", "port": 7443, "purpose": "the master on this host"}


def check_hosts(nodes: Nodes, *ports: object) -> list[str]:
    """Run the host check on each node, and return the first node's messages."""
    first, _ = [[each["message"] for each in network.check_host(list(ports))] for network in nodes.networks]
    return first


def dns_responses(host: Host, nodes: Nodes) -> list[str]:
    """Run a stand-in for cluster DNS, and return the responses that a pod gets from it."""
    script = (
        "import socket as s; a = s.socket(s.AF_INET, s.SOCK_DGRAM); a.bind(('169.254.1.1', 53));"
        "print('listening', flush=True); a.sendto(b'here', a.recvfrom(99)[1])"
    )
    server = host.popen([sys.executable, "-c", script], stdout=subprocess.PIPE)
    wait_listening(server)
    answers = nodes.a.ask("169.254.1.1", 53, protocol="udp")
    server.kill()
    server.wait(timeout=30)
    return answers


@pytest.mark.parametrize("command", ["iptables-nft", "iptables-legacy"])
def test_pods_and_services_work_behind_a_default_deny_firewall(nodes: Nodes, command: str) -> None:
    backends = (nodes.c.backend,)
    nodes.serve(
        ProxyPort(
            name="a/web/http", cluster_ip="10.96.0.20", protocol="tcp", port=80, node_port=30080, backends=backends
        ),
        # A pod's host port 53 must not take the DNS queries of all other pods on its node.
        ProxyPort(name="a/dns", protocol="udp", port=53, node_port=53, backends=backends),
    )
    hosts = [nodes.lab["w1"], nodes.lab["w2"]]
    assert check_hosts(nodes, MASTER_PORT) == []
    assert "ORCHESTR8" not in hosts[0].run(["iptables", "-S"]).stdout, "no rules are needed without a firewall"
    with rules(hosts, DOCKER, *UFW, command=command):
        (closed,) = check_hosts(nodes, MASTER_PORT)
        assert f"{command} -I INPUT -p tcp --dport 7443 -j ACCEPT" in closed
        assert nodes.a.ask(nodes.c.ip) == ["c 10.70.1.5"]
        assert nodes.a.ask("10.96.0.20", 80) == ["c 10.70.1.5"]
        assert dns_responses(hosts[0], nodes) == ["here"]
        assert nodes.ask_from_outside(nodes.w1.node_ip, 30080) == [f"c {nodes.w1.node_ip}"]
        for host in hosts:  # simulate a restart of the firewall
            host.run([command, "-F"])
        assert nodes.a.ask(nodes.c.ip) == ["no answer"]
        check_hosts(nodes)
        assert nodes.a.ask(nodes.c.ip) == ["c 10.70.1.5"]
        hosts[0].run([command, "-I", "INPUT", "-p", "tcp", "--dport", "7443", "-j", "ACCEPT"])
        assert check_hosts(nodes, MASTER_PORT) == []
    assert check_hosts(nodes) == []
    assert "ORCHESTR8" not in hosts[0].run([command, "-S"]).stdout


@fixes("FirewallDropsPods", "HostHindersPods")
def test_nft_firewall_is_reported_with_working_fix_commands(nodes: Nodes) -> None:
    host = nodes.lab["w1"]
    own_rules = """
        table inet filter {
          chain input { type filter hook input priority filter; policy drop; ct state vmap { established : accept }
            tcp dport { 22, 80 } accept; }
          chain forward { type filter hook forward priority filter; policy accept; tcp dport 1 accept; drop; }
        }"""
    host.run(["nft", "-f", "-"], input=own_rules)
    try:
        message = check_hosts(nodes)
        assert len(message) == 2 and nodes.a.ask(nodes.b.ip) == ["no answer"]
        for each in message:
            commands = each.partition(". Next: ")[2]
            host.run(["sh", "-ec", commands])
        assert check_hosts(nodes) == []
        assert nodes.a.ask(nodes.b.ip) == ["b 10.70.1.5"]
        assert dns_responses(host, nodes) == ["here"]
    finally:
        host.run(["nft", "delete", "table", "inet", "filter"])
