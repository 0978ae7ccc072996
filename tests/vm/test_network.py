"""Test of pod traffic between two nodes over kernel WireGuard, with a NetworkPolicy."""

from __future__ import annotations

import platform
import re
from collections.abc import Iterator

import pytest

from tests.cluster.manifests import pod, service
from tests.install import dist
from tests.vm import images, qemu
from tests.vm.cluster import Cluster, container, web_container
from tests.vm.qemu import Vm, until


@pytest.fixture
def second(cluster: Cluster) -> Iterator[Vm]:
    """A second worker, joined with the command that `orchestr8 token create` prints and removed afterwards."""
    with qemu.booted(cluster.vm.network, images.build("trixie", platform.machine()), number=2) as vm:
        vm.copy(dist.built(), "/root/orchestr8")
        (line,) = re.findall(r"orchestr8 join .*", cluster.vm.run("orchestr8 token create"))
        vm.run(f"./{line}")
        yield vm
        cluster.delete_workloads()
    cluster.kubectl("delete", "node", vm.name)


def received_bytes(vm: Vm) -> int:
    return sum(int(line.split()[2]) for line in vm.run("wg show all transfer").splitlines())


def test_cross_node_traffic_uses_wireguard_and_honours_network_policy(cluster: Cluster, second: Vm) -> None:
    def is_encrypted() -> bool:
        conditions = [each for node in cluster.list("nodes") for each in node["status"]["conditions"]]
        return [each["status"] for each in conditions if each["type"] == "TrafficEncrypted"] == ["True", "True"]

    def request_from(client: str) -> str:
        script = "timeout 20 wget -qO- http://server/cgi-bin/who || echo no answer"
        return cluster.kubectl("exec", client, "--", "sh", "-c", script)

    clients = [pod(name, container(), nodeName=second.name) for name in ("friend", "stranger")]
    cluster.apply(pod("server", web_container(), nodeName=cluster.vm.name), service("server"), *clients)
    addresses = {name: cluster.pod_when(name)["status"]["podIP"] for name in ("server", "friend", "stranger")}
    until("both nodes encrypt their traffic", is_encrypted)
    until("the Service answers", lambda: request_from("stranger").startswith("server "))
    assert addresses["friend"] in request_from("friend")

    assert second.run("ip -o link show type wireguard")
    before = received_bytes(second)
    cluster.kubectl("exec", "server", "--", "sh", "-c", "head -c 1000000 /dev/zero >/www/large")
    assert cluster.kubectl("exec", "friend", "--", "sh", "-c", "wget -qO- http://server/large | wc -c") == "1000000"
    assert received_bytes(second) - before > 1_000_000

    spec = {
        "podSelector": {"matchLabels": {"app": "server"}},
        "ingress": [{"from": [{"podSelector": {"matchLabels": {"app": "friend"}}}]}],
    }
    cluster.apply(
        {"apiVersion": "networking.k8s.io/v1", "kind": "NetworkPolicy", "metadata": {"name": "server"}, "spec": spec}
    )
    until("the policy blocks the stranger", lambda: request_from("stranger") == "no answer")
    assert addresses["friend"] in request_from("friend")
    assert request_from("stranger") == "no answer"
