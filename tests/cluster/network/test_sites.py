"""Tests of a cluster with two rented hosts and two homes behind NAT.

The public address of ``rented`` is on its provider's router, and that of ``spare`` on its own interface. a1 and a2
share a router, and b1's router picks random ports. a1 and b1 have the same private address.
"""

from __future__ import annotations

import json
import subprocess
import time
from collections.abc import Iterator
from itertools import permutations
from typing import Any

import pytest

from orchestr8 import limits
from tests.cluster import containers, sites
from tests.cluster.api import NODES, Refused, is_ready, until
from tests.cluster.cluster import Cluster
from tests.cluster.conftest import MakeLab
from tests.cluster.lab import registry
from tests.cluster.manifests import deployment, service, web_container
from tests.cluster.network.conftest import answering, asking, wait_listening
from tests.cluster.space import Space

pytestmark = pytest.mark.slow

SETTINGS = "/apis/orchestr8.io/v1/clustersettings/cluster"
WORKERS = ("rented", "spare", "a1", "a2", "b1")
WITH_PODS = ("rented", "a1", "a2", "b1")
CURL = ("curl", "-sf", "-m", "2")


class Homes:
    """The cluster, with a Deployment and a Service named after each node of ``WITH_PODS``."""

    def __init__(self, cluster: Cluster) -> None:
        self.cluster, self.lab, self.space = cluster, cluster.lab, Space(cluster.api, "default")
        until("WireGuard is in use", self.network, holds=lambda status: status["mode"] == "wireguard")
        for name in WITH_PODS:
            server = web_container(readinessProbe=None)
            self.space.create(deployment(name, replicas=1, containers=[server], nodeName=name))
            self.space.create(service(name, type="NodePort"))
        self.pods = {name: self.space.live_pods(name, 1, seconds=120)[0] for name in WITH_PODS}
        self._pids = {name: containers.only(self.lab[name], pod).pid for name, pod in self.pods.items()}

    def network(self) -> dict[str, Any]:
        return dict(self.cluster.api.get(SETTINGS)["status"]["network"])

    def configure(self, **spec: Any) -> None:
        self.cluster.api.request("PATCH", SETTINGS, {"spec": spec}, media_type="application/merge-patch+json")

    def in_pod(self, node: str, *command: str) -> subprocess.CompletedProcess[str]:
        return self.lab[node].run(["nsenter", "--target", str(self._pids[node]), "--net", *command], check=False)

    def wait_reaches(self, source: str, address: str) -> None:
        until(
            f"the pod on {source} reaches {address}",
            lambda: self.in_pod(source, *CURL, f"http://{address}/healthz").returncode,
            holds=lambda code: code == 0,
            seconds=90,
        )

    def wait_connected(self, *nodes: str) -> None:
        for source, target in permutations(nodes or WITH_PODS, 2):
            self.wait_reaches(source, f"{self.pods[target]['status']['podIP']}:8080")

    def wait_served(self, *arguments: str) -> None:
        """Wait until a client on the internet gets a page."""
        command = [*CURL, "-o", "/dev/null", "-w", "%{http_code}", *arguments]
        until(f"{arguments} is served", lambda: self.lab.outside(command, check=False), holds="200".__eq__, seconds=90)


@pytest.fixture(scope="module")
def shared_homes(session_lab_of: MakeLab) -> Iterator[Homes]:
    with (
        session_lab_of(*WORKERS, "provider", "ra", "rb", registry=True) as lab,
        Cluster(lab, ["rented"], WORKERS) as cluster,
    ):
        sites.build_provider(lab, "provider", "rented")
        sites.build_home(lab, "ra", {"a1": 10, "a2": 11})
        sites.build_home(lab, "rb", {"b1": 10}, random_ports=True)
        registry.start(lab)
        sites.start_cluster(cluster, lab["provider"].ip)
        yield Homes(cluster)


@pytest.fixture
def homes(shared_homes: Homes) -> Iterator[Homes]:
    shared_homes.cluster.wait_nodes()
    shared_homes.wait_connected()
    yield shared_homes
    print(shared_homes.cluster.diagnostics())  # pytest shows this only after a failure
    shared_homes.lab.heal()


def test_services_node_ports_and_the_api_work_across_sites(homes: Homes) -> None:
    for source, target in permutations(WITH_PODS, 2):
        address = homes.space.address(target)
        homes.wait_reaches(source, address)
        homes.lab[source].run([*CURL, "-m", "30", f"http://{address}/healthz"])
    for target in ("a1", "b1"):
        port = homes.space.get("Service", target)["spec"]["ports"][0]["nodePort"]
        homes.wait_served(f"http://{homes.lab['provider'].ip}:{port}/healthz")
        homes.wait_reaches("a2", f"192.168.1.10:{port}")
    for source in WITH_PODS:
        assert homes.in_pod(source, "curl", "-sk", "-m", "30", "https://10.96.0.1/livez").stdout == "ok"


def test_pods_reach_the_unique_private_address_of_a_node_in_another_site(homes: Homes) -> None:
    server = homes.lab["a2"].popen(answering("a2"), stdout=subprocess.PIPE)
    wait_listening(server)
    answer = homes.in_pod("rented", *asking("192.168.1.11", 8080, reply_seconds=20)).stdout
    server.kill()
    server.wait(timeout=30)
    assert answer.split() == ["a2", homes.pods["rented"]["status"]["podIP"]]


def test_exec_logs_and_ingress_reach_both_nodes_with_the_same_address(homes: Homes) -> None:
    homes.configure(ingress={"enabled": True, "nodeSelector": {"kubernetes.io/hostname": "rented"}})
    for node in ("a1", "b1"):
        name = homes.pods[node]["metadata"]["name"]
        assert homes.cluster.kubectl("exec", name, "--", "sh", "-c", "hostname | tee /proc/1/fd/1").strip() == name
        assert name in homes.cluster.kubectl("logs", name)
        homes.cluster.kubectl("create", "ingress", node, f"--rule={node}.lab/*={node}:80")
        homes.wait_served("-H", f"Host: {node}.lab", f"http://{homes.lab['provider'].ip}/healthz")


def test_network_show_and_doctor_name_the_direct_and_relayed_paths(homes: Homes) -> None:
    def rows() -> set[str]:
        return {" ".join(line.split()) for line in homes.cluster.cli("network", "show").splitlines()}

    shown = until(
        "no path is down", rows, holds=lambda lines: not any(each.endswith("down") for each in lines), seconds=90
    )
    relay = homes.network()["relay"]
    assert {"a1 a2 direct (local) -", f"a1 b1 relayed by {relay} up", "b1 rented direct up"} <= shown
    assert f"The relay {relay} decrypts the traffic that it forwards, and can read it." in shown
    report = json.loads(homes.cluster.cli("doctor", "--all", "--json", check=False, timeout_seconds=120))
    checks = {(each["check"], each["source"], each["target"]) for each in report["pairs"]}
    assert {(f"overlay, relayed by {relay}", "a1", "b1"), ("overlay, across NAT", "rented", "b1")} <= checks
    assert not [each for each in report["problems"] if each["reason"] == "PortClosed"]


@pytest.mark.parametrize("setting", [{"overlay": "vxlan"}, {"overlay": "routes"}, {"encrypt": "none"}])
def test_settings_that_cannot_cross_nat_are_rejected(shared_homes: Homes, setting: dict[str, str]) -> None:
    with pytest.raises(Refused, match="node a1 is behind NAT, and only WireGuard works across NAT"):
        shared_homes.configure(network=setting)
    assert shared_homes.network()["mode"] == "wireguard"


def test_keys_rotate_across_nat(homes: Homes) -> None:
    assert "generation 1" in homes.cluster.cli("network", "rotate-keys", timeout_seconds=180)
    homes.wait_connected()


def test_a_site_keeps_its_pods_during_an_outage_and_returns_with_a_new_address(homes: Homes) -> None:
    api, router = homes.cluster.api, homes.lab["ra"]
    sites.ip(router, "addr flush dev eth0")
    until("a1 is not ready", lambda: is_ready(api.get(f"{NODES}/a1")), holds=lambda ready: not ready)
    time.sleep(2 * limits.EVICTION_SECONDS)  # the outage outlasts the delay for a dead host
    sites.ip(router, "addr add 10.77.0.99/24 dev eth0")
    homes.lab["rb"].run(["conntrack", "--flush"])  # the other home gets new outside ports
    until(
        "both nodes are in the site of the new address",
        lambda: {each["node"] for each in homes.network()["sites"] if each["site"] == "10.77.0.99"},
        holds={"a1", "a2"}.__eq__,
        seconds=60,
    )
    homes.wait_connected()
    for node, before in homes.pods.items():
        assert homes.space.live_pods(node, 1)[0]["metadata"]["uid"] == before["metadata"]["uid"]


def test_another_public_node_replaces_a_blocked_or_dead_relay(homes: Homes) -> None:
    homes.lab.fault("rented", "udp dport 51820-51821 counter drop")
    (problem,) = until(
        "the status reports the closed ports",
        lambda: [
            each for each in homes.cluster.status()["problems"] if "on node rented does not answer" in each["cause"]
        ],
        holds=bool,
        seconds=90,
    )
    assert "open UDP ports 51820 and 51821" in problem["remedy"]
    homes.wait_connected("a1", "b1")
    assert homes.network()["relay"] == "spare"
    homes.lab.heal()
    homes.lab["spare"].power_off()
    homes.cluster.workers.remove(homes.lab["spare"])
    homes.wait_connected()
    assert homes.network()["relay"] == "rented"
