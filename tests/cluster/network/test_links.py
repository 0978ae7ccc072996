"""Tests of plain routing between pods and nodes, and of links across agent and sandbox restarts."""

from __future__ import annotations

import json
import subprocess

import pytest

from orchestr8.worker.network.base import NodeRoute, OverlaySpec
from tests.cluster.network.conftest import SERVICE_CIDR, Network, Nodes, Pod, answering, wait_listening


def links_of(network: Network) -> list[str]:
    listed = json.loads(network.host.run(["ip", "-j", "link", "show", "type", "veth"]).stdout)
    return sorted(link["ifname"] for link in listed if link.get("ifname", "").startswith("o8"))


@pytest.mark.conformance("Networking, intra pod http", "Networking, intra pod udp")
def test_pods_reach_local_and_remote_pods_without_nat(nodes: Nodes) -> None:
    assert nodes.a.ask(nodes.b.ip) == ["b 10.70.1.5"]
    assert nodes.a.ask(nodes.c.ip) == ["c 10.70.1.5"]
    assert nodes.d.ask(nodes.b.ip, protocol="udp") == ["b 10.70.2.6"]


@pytest.mark.conformance("Networking, intra pod http, from node", "Networking, intra pod http, from node (UDP)")
def test_nodes_reach_every_pod_and_pods_reach_every_node(nodes: Nodes) -> None:
    assert nodes.w1.ask(nodes.a.ip, 8080) == ["a 10.77.0.11"]
    assert nodes.w1.ask(nodes.c.ip, 8080) == ["c 10.77.0.11"]
    assert nodes.w1.ask(nodes.c.ip, 8080, protocol="udp") == ["c 10.77.0.11"]
    server = nodes.lab["w2"].popen(answering("w2"), stdout=subprocess.PIPE)
    wait_listening(server)
    assert nodes.a.ask(nodes.w2.node_ip) == ["w2 10.70.1.5"]
    assert nodes.c.ask(nodes.w2.node_ip) == ["w2 10.70.2.5"]
    server.kill()
    server.wait(timeout=30)


def test_attach_is_idempotent(nodes: Nodes) -> None:
    before = links_of(nodes.w1)
    nodes.w1.attach("uid-a", nodes.a.pid, [nodes.a.ip])
    assert links_of(nodes.w1) == before
    assert nodes.a.ask(nodes.c.ip) == ["c 10.70.1.5"]


def test_a_restarted_agent_finds_its_links_by_the_pods_uid(nodes: Nodes) -> None:
    again = Network(nodes.lab["w1"], nodes.w1.node_ip)
    try:
        again.open([nodes.w1.node_ip], ["10.70.1.0/24"], [SERVICE_CIDR])
        assert again.attached() == {"uid-a": ["10.70.1.5"], "uid-b": ["10.70.1.6"]}
    finally:
        again.end()


def test_recreated_sandbox_keeps_its_address_and_detach_removes_the_link(nodes: Nodes) -> None:
    first = Pod(nodes.lab["w1"], "e", "10.70.1.9")
    nodes.w1.attach("uid-e", first.pid, [first.ip])
    assert nodes.c.ask(first.ip) == ["e 10.70.2.5"]
    second = Pod(nodes.lab["w1"], "e2", "10.70.1.9")
    nodes.w1.attach("uid-e", second.pid, [second.ip])
    assert nodes.c.ask(second.ip) == ["e2 10.70.2.5"]
    first.end()
    assert nodes.c.ask(second.ip) == ["e2 10.70.2.5"]
    nodes.w1.detach("uid-e")
    nodes.w1.detach("uid-e")
    second.end()
    assert "uid-e" not in nodes.w1.attached()
    assert "10.70.1.9" not in nodes.lab["w1"].run(["ip", "route"]).stdout


def test_attach_rejects_host_processes_and_missing_pids(nodes: Nodes) -> None:
    with pytest.raises(RuntimeError, match="is the host's network namespace"):
        nodes.w1.attach("uid-x", 1, ["10.70.1.99"])
    with pytest.raises(RuntimeError, match="no longer exists"):
        nodes.w1.attach("uid-x", 32_000, ["10.70.1.99"])
    assert "uid-x" not in nodes.w1.attached()


def test_route_sync_follows_nodes_and_keeps_foreign_routes(nodes: Nodes) -> None:
    host = nodes.lab["w1"]
    w2 = NodeRoute(node="w2", node_ips=(nodes.w2.node_ip,), pod_cidrs=("10.70.2.0/24",))
    host.run(["ip", "route", "add", "10.99.0.0/24", "via", nodes.w2.node_ip])
    nodes.w1.sync_routes([w2, NodeRoute(node="w3", node_ips=("10.77.0.77",), pod_cidrs=("10.70.3.0/24",))])
    assert "10.70.3.0/24 via 10.77.0.77" in host.run(["ip", "route"]).stdout
    nodes.w1.sync_routes(
        [NodeRoute(node="far", node_ips=("192.0.2.1",), pod_cidrs=("10.70.9.0/24",)), w2,
         NodeRoute(node="w3", node_ips=("10.77.0.78",), pod_cidrs=("10.70.3.0/24",))],
        OverlaySpec(mode="routes"),
    )  # fmt: skip
    assert "10.70.9.0/24" not in host.run(["ip", "route"]).stdout
    assert "10.70.3.0/24 via 10.77.0.78" in host.run(["ip", "route"]).stdout
    nodes.w1.sync_routes([w2])
    shown = host.run(["ip", "route"]).stdout
    assert "10.70.3.0/24" not in shown
    assert "10.99.0.0/24" in shown
    assert nodes.a.ask(nodes.c.ip) == ["c 10.70.1.5"]
    host.run(["ip", "route", "delete", "10.99.0.0/24"])


def test_dual_stack_pods_reach_each_other_over_both_families(nodes: Nodes) -> None:
    lab = nodes.lab
    for name, ip in (("w1", "fd00:77::11"), ("w2", "fd00:77::12")):
        lab[name].run(["ip", "addr", "add", f"{ip}/64", "dev", "eth0", "nodad"])
    addresses = {"w1": ("10.77.0.11", "fd00:77::11", 1), "w2": ("10.77.0.12", "fd00:77::12", 2)}
    nodes.serve()
    for network, (name, (ip, ip6, number)) in zip(nodes.networks, addresses.items(), strict=True):
        assert network.own_ips(ip, "", True) == [ip, ip6]
        own_ip = [f"10.70.{number}.0/24", f"fd00:70:0:{number}::/64"]
        network.open([ip, ip6], own_ip, [SERVICE_CIDR, "fd00:96::/112"])
        (other,) = [each for each in addresses if each != name]
        other_ip, other_ip6, remote = addresses[other]
        ranges = (f"10.70.{remote}.0/24", f"fd00:70:0:{remote}::/64")
        network.sync_routes([NodeRoute(node=other, node_ips=(other_ip, other_ip6), pod_cidrs=ranges)])
    e, f = Pod(lab["w1"], "e", "10.70.1.20"), Pod(lab["w2"], "f", "10.70.2.20")
    nodes.w1.attach("uid-e", e.pid, [e.ip, "fd00:70:0:1::14"])
    nodes.w2.attach("uid-f", f.pid, [f.ip, "fd00:70:0:2::14"])
    nodes.w2.attach("uid-f", f.pid, [f.ip, "fd00:70:0:2::14"])
    assert sorted(nodes.w2.attached()["uid-f"]) == [f.ip, "fd00:70:0:2::14"]
    assert e.ask(f.ip) == ["f 10.70.1.20"]
    assert e.ask("fd00:70:0:2::14") == ["f fd00:70:0:1::14"]
    assert f.ask("fd00:70:0:1::14", protocol="udp") == ["e fd00:70:0:2::14"]
    assert nodes.w1.ask("fd00:70:0:2::14", 8080) == ["f fd00:77::11"]
    for network, uid, pod in ((nodes.w1, "uid-e", e), (nodes.w2, "uid-f", f)):
        network.detach(uid)
        pod.end()


def test_node_address_that_pods_cannot_reach_is_rejected(nodes: Nodes) -> None:
    with pytest.raises(RuntimeError, match=r"set worker\.address"):
        nodes.w1.open(["127.0.0.1"], ["10.70.1.0/24"], [SERVICE_CIDR])
    with pytest.raises(RuntimeError, match=r"correct worker\.address"):
        nodes.w1.open(["10.77.0.99"], ["10.70.1.0/24"], [SERVICE_CIDR])
