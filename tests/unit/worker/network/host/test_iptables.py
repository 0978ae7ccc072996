"""Tests of packet verdicts under iptables rules as written by Docker, ufw and administrators."""

from __future__ import annotations

import pytest

from orchestr8.worker.network.host.iptables import Packet, accept_change, parse_rules, possible_verdicts, removal

DOCKER = """\
-P INPUT ACCEPT
-P FORWARD DROP
-N DOCKER
-N DOCKER-USER
-A FORWARD -j DOCKER-USER
-A FORWARD -o docker0 -m conntrack --ctstate RELATED,ESTABLISHED -j ACCEPT
-A FORWARD -o docker0 -j DOCKER
-A FORWARD -i docker0 ! -o docker0 -j ACCEPT
-A DOCKER-USER -j RETURN
"""
UFW = """\
-P INPUT DROP
-P FORWARD DROP
-N ufw-before-input
-N ufw-not-local
-N ufw-user-input
-N ufw-user-limit
-A INPUT -j ufw-before-input
-A INPUT -j ufw-user-input
-A ufw-before-input -i lo -j ACCEPT
-A ufw-before-input -m conntrack --ctstate RELATED,ESTABLISHED -j ACCEPT
-A ufw-before-input -m conntrack --ctstate INVALID -j DROP
-A ufw-before-input -j ufw-not-local
-A ufw-not-local -m addrtype --dst-type LOCAL -j RETURN
-A ufw-not-local -m limit --limit 3/min --limit-burst 10 -j LOG --log-prefix "[UFW BLOCK] "
-A ufw-not-local -j DROP
-A ufw-user-input -p tcp -m tcp --dport 22 -j ACCEPT
-A ufw-user-input -p tcp -m multiport --dports 80,443,8000:8080 -j ACCEPT
-A ufw-user-input -s 10.0.0.0/24 -p tcp -m tcp --dport 7443 -j ACCEPT
-A ufw-user-input -p udp -m recent --name x --rcheck -m udp --dport 4789 -j ACCEPT
"""
OURS = {"FORWARD": ["-s 10.70.0.0/24 -j ACCEPT"], "INPUT": ["-i o8+ -m conntrack --ctstate DNAT -j ACCEPT"]}
FROM_POD = Packet(hook="FORWARD", source="10.70.0.0", destination="192.0.2.1", link_in="o8x", link_out="eth0")


def to_host(port: int, source: str = "10.0.0.9", protocol: str = "tcp") -> Packet:
    return Packet(hook="INPUT", source=source, destination="10.0.0.5", link_in="eth0", protocol=protocol, port=port)


@pytest.mark.parametrize(
    ("rules", "packet", "ends"),
    [
        (DOCKER, FROM_POD, {"DROP"}),
        (DOCKER, to_host(7443), {"ACCEPT"}),
        (UFW, to_host(22), {"ACCEPT"}),
        (UFW, to_host(443), {"ACCEPT"}),
        (UFW, to_host(8001), {"ACCEPT"}),
        (UFW, to_host(6443), {"DROP"}),
        (UFW, to_host(7443), {"ACCEPT"}),
        (UFW, to_host(7443, source="10.1.0.9"), {"DROP"}),
        (UFW, to_host(4789, protocol="udp"), {"ACCEPT", "DROP"}),
        ("-P INPUT ACCEPT\n-A INPUT -p tcp -j REJECT\n", to_host(6443), {"DROP"}),
        ("-P INPUT ACCEPT\n-N a\n-A INPUT -g a\n-A a -j a\n", to_host(6443), {"ACCEPT", "DROP"}),
    ],
)
def test_verdict_is_known_unless_a_rule_cannot_be_evaluated(rules: str, packet: Packet, ends: set[str]) -> None:
    assert possible_verdicts(parse_rules(rules), packet) == ends


def test_accept_rules_are_inserted_first_when_needed_and_removed_later() -> None:
    change_text = accept_change(DOCKER, OURS, [FROM_POD])
    assert change_text.splitlines() == [
        "*filter", ":ORCHESTR8-FORWARD - [0:0]", "-A ORCHESTR8-FORWARD -s 10.70.0.0/24 -j ACCEPT",
        "-I FORWARD 1 -j ORCHESTR8-FORWARD", "COMMIT",
    ]  # fmt: skip
    present = DOCKER.replace("-A FORWARD -j DOCKER-USER", "-A FORWARD -j ORCHESTR8-FORWARD\n-A FORWARD -j DOCKER-USER")
    present += "-N ORCHESTR8-FORWARD\n-A ORCHESTR8-FORWARD -s 10.70.0.0/24 -j ACCEPT\n"
    assert accept_change(present, OURS, [FROM_POD]) == ""
    assert "-D FORWARD -j ORCHESTR8-FORWARD" in accept_change(present, {**OURS, "FORWARD": ["-j ACCEPT"]}, [FROM_POD])
    for text in (removal(present), accept_change(present.replace("DROP", "ACCEPT"), OURS, [FROM_POD])):
        assert text.splitlines()[1:-1] == [
            "-D FORWARD -j ORCHESTR8-FORWARD", "-F ORCHESTR8-FORWARD", "-X ORCHESTR8-FORWARD"
        ]  # fmt: skip


def test_host_that_drops_no_pod_traffic_is_unchanged() -> None:
    assert accept_change("-P INPUT ACCEPT\n-P FORWARD ACCEPT\n", OURS, [FROM_POD]) == removal(DOCKER) == ""
