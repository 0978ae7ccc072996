"""Tests that pods cannot reach the cloud metadata address or the masters' RPC port."""

from __future__ import annotations

import subprocess
from collections.abc import Iterator

import pytest

from orchestr8.api.network.allowed_traffic import PodPolicies
from orchestr8.api.network.policy import PolicyPeer
from tests.cluster.network.conftest import Nodes, answering, wait_listening

METADATA = "169.254.169.254"


@pytest.fixture(autouse=True)
def servers(nodes: Nodes) -> Iterator[None]:
    """Run a server on port 8080 of each node. The one on w2 also serves the metadata address."""
    nodes.lab["w2"].run(["ip", "addr", "add", f"{METADATA}/32", "dev", "lo"])
    nodes.lab["w1"].run(["ip", "route", "add", METADATA, "via", nodes.w2.node_ip])
    running = [nodes.lab[name].popen(answering(name), stdout=subprocess.PIPE) for name in ("w1", "w2")]
    for each in running:
        wait_listening(each)
    yield
    for each in running:
        each.kill()
        each.wait(timeout=30)
    nodes.w1.sync_policies(PodPolicies())
    nodes.lab["w1"].run(["ip", "route", "delete", METADATA])
    nodes.lab["w2"].run(["ip", "addr", "delete", f"{METADATA}/32", "dev", "lo"])


def succeeded(responses: list[str]) -> bool:
    return bool(responses) and not responses[0].startswith(("error", "no answer"))


def test_metadata_address_is_reachable_only_from_the_host(nodes: Nodes) -> None:
    nodes.w1.sync_policies(PodPolicies())
    nodes.lab["w1"].run(["nft", "delete", "table", "inet", "o8policy"])
    assert succeeded(nodes.a.ask(METADATA)), "precondition: the address must be reachable without the rules"
    nodes.w1.sync_policies(PodPolicies())
    assert not succeeded(nodes.a.ask(METADATA))
    assert succeeded(nodes.w1.ask(METADATA, 8080))
    assert succeeded(nodes.a.ask(nodes.w2.node_ip))


def test_pods_cannot_reach_the_masters_rpc_port(nodes: Nodes) -> None:
    w1, w2 = nodes.w1.node_ip, nodes.w2.node_ip
    nodes.w1.sync_policies(PodPolicies())
    assert succeeded(nodes.a.ask(w1)) and succeeded(nodes.a.ask(w2)) and succeeded(nodes.a.ask("169.254.1.1"))
    masters = tuple(PolicyPeer((ip,), (8080,)) for ip in (w1, w2))
    nodes.w1.sync_policies(PodPolicies(masters=masters, own_ports=(8080,)))
    assert not any(succeeded(nodes.a.ask(ip)) for ip in (w1, w2, "169.254.1.1"))
    assert succeeded(nodes.w1.ask(w1, 8080)) and succeeded(nodes.w1.ask(w2, 8080))
    assert succeeded(nodes.a.ask(nodes.c.ip)), "the port is open elsewhere"
