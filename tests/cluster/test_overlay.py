"""Tests of the overlay network as an operator sees it: status, required encryption and key rotation.

If the lab's kernel has no WireGuard, some tests start the workers with wireguard-go.
"""

from __future__ import annotations

import shlex
from collections.abc import Iterator
from typing import Any

import pytest

from tests.cluster import containers
from tests.cluster.api import NODES, is_live, until
from tests.cluster.cluster import ORCHESTR8, SETTINGS, Cluster, kernel_has_wireguard
from tests.cluster.lab import Lab, registry
from tests.cluster.manifests import pod, web_container
from tests.cluster.sites import wireguard_program
from tests.cluster.space import Space, space

PROGRAM = ["env", "ORCHESTR8_WORKER_WIREGUARD_PROGRAM=wireguard-go", ORCHESTR8]


@pytest.fixture
def here(cluster: Cluster) -> Iterator[Space]:
    with space(cluster.api, "overlay") as namespace:
        yield namespace


@pytest.fixture
def settings(cluster: Cluster) -> Iterator[None]:
    """Delete the settings after the test, and wait until their effects are undone."""
    yield
    put(cluster, {"encrypt": "none"})
    condition_when(cluster, "NetworkUnavailable", "False")
    condition_when(cluster, "TrafficEncrypted", "False")
    for host in cluster.workers:
        if cluster.programs.pop(host.name, None):
            restart(cluster, host.name)
    cluster.wait_nodes()
    until(
        "all nodes report only their kernel's WireGuard support",
        lambda: [node["status"]["overlay"]["wireguard"] for node in cluster.api.items(NODES)],
        holds=lambda has_wireguard: set(has_wireguard) == {kernel_has_wireguard(cluster.workers[0])},
    )
    cluster.api.request("DELETE", f"{SETTINGS}/cluster")


def put(cluster: Cluster, network: dict[str, Any]) -> None:
    """Set ``spec.network``, and create the ClusterSettings object if necessary."""
    if cluster.api.items(SETTINGS):
        change = {"spec": {"network": {"encrypt": None, "overlay": None, **network}}}
        cluster.api.request("PATCH", f"{SETTINGS}/cluster", change, media_type="application/merge-patch+json")
    else:
        kind = {"apiVersion": "orchestr8.io/v1", "kind": "ClusterSettings", "metadata": {"name": "cluster"}}
        cluster.api.request("POST", SETTINGS, {**kind, "spec": {"network": network}})


def condition_when(cluster: Cluster, kind: str, status: str, *nodes: str, seconds: float = 40) -> list[dict[str, Any]]:
    """Wait until the condition has this status on the named nodes, or on all nodes, and return it for each."""

    def read_conditions() -> list[dict[str, Any]]:
        return [
            condition
            for node in cluster.api.items(NODES)
            if not nodes or node["metadata"]["name"] in nodes
            for condition in node["status"]["conditions"]
            if condition["type"] == kind
        ]

    count = len(nodes or cluster.workers)
    return until(
        f"{kind} is {status} on {nodes or 'all nodes'}", read_conditions, seconds=seconds,
        holds=lambda conditions: len(conditions) == count and all(each["status"] == status for each in conditions),
    )  # fmt: skip


def restart(cluster: Cluster, name: str) -> None:
    cluster.stop(name, "worker")
    cluster.start_worker(name)


def test_status_and_node_conditions_report_encryption_and_mtu(cluster: Cluster) -> None:
    encrypted = kernel_has_wireguard(cluster.workers[0])
    until(
        "the nodes have reported their support",
        lambda: condition_when(cluster, "TrafficEncrypted", "True" if encrypted else "False"),
        holds=lambda conditions: encrypted or all("the kernel has no WireGuard" in it["message"] for it in conditions),
    )
    condition_when(cluster, "PathMTUVerified", "True")
    condition_when(cluster, "NetworkUnavailable", "False")
    line = next(line for line in cluster.cli("status").splitlines() if line.startswith("Network: "))
    if encrypted:
        assert "WireGuard, encrypted" in line
    else:
        assert "traffic between nodes is NOT encrypted" in line
        assert "w1 (the kernel has no WireGuard" in line


def test_required_but_unavailable_encryption_blocks_pods_and_routes(
    cluster: Cluster, here: Space, settings: None
) -> None:
    if kernel_has_wireguard(cluster.workers[0]):
        for host in cluster.workers:
            cluster.programs[host.name] = ["env", "ORCHESTR8_WORKER_WIREGUARD_PROGRAM=/nowhere", ORCHESTR8]
            restart(cluster, host.name)
    here.create(pod("before", web_container(), nodeName="w1"))
    before = here.pod_when("before", "runs", is_live)
    put(cluster, {"encrypt": "required"})
    for condition in condition_when(cluster, "NetworkUnavailable", "True"):
        assert condition["reason"] == "EncryptionImpossible"
        assert '"encrypt":"none"' in condition["message"]
    until(
        "all nodes are tainted",
        lambda: [node["spec"].get("taints", []) for node in cluster.api.items(NODES)],
        holds=lambda node_taints: all(
            "node.kubernetes.io/network-unavailable" in str(taints) for taints in node_taints
        ),
    )
    assert "10.70." not in cluster.lab["w1"].run(["ip", "route", "show", "proto", "88"]).stdout
    here.create(pod("after", nodeName="w1"))
    waits = here.pod_when("after", "waits", lambda p: "waiting" in str(p["status"].get("containerStatuses")))
    assert "podIP" not in waits["status"]
    assert "this node will not start pods" in str(cluster.status()["warnings"])
    assert is_live(here.get("Pod", "before"))
    assert here.get("Pod", "before")["status"]["podIP"] == before["status"]["podIP"]
    put(cluster, {"encrypt": "none"})
    here.pod_when("after", "runs once encryption is optional", is_live)


def test_encryption_is_automatic_never_downgraded_and_keys_rotate(
    cluster: Cluster, here: Space, settings: None
) -> None:
    here.create(pod("a", web_container(), nodeName="w1"), pod("b", web_container(), nodeName="w2"))
    a, b = (here.pod_when(name, "runs", is_live) for name in ("a", "b"))

    def assert_pods_talk() -> None:
        url = f"http://{b['status']['podIP']}:8080/healthz"
        inside = ["nsenter", "--target", str(containers.only(cluster.lab["w1"], a).pid), "--net"]
        cluster.lab["w1"].run([*inside, "curl", "-sf", "-m", "40", url])

    for host in cluster.workers if not kernel_has_wireguard(cluster.workers[0]) else []:
        cluster.programs[host.name] = PROGRAM
        restart(cluster, host.name)
    condition_when(cluster, "TrafficEncrypted", "True")
    assert "WireGuard, encrypted" in cluster.cli("status")
    assert_pods_talk()
    before = public_keys(cluster)
    assert "all nodes now use keys of generation 1" in cluster.cli("network", "rotate-keys")
    assert len(before) == 2 and not before & public_keys(cluster)
    assert_pods_talk()
    cluster.programs["w1"] = ["env", "ORCHESTR8_WORKER_WIREGUARD_PROGRAM=/nowhere", ORCHESTR8]
    restart(cluster, "w1")
    (condition,) = condition_when(cluster, "NetworkUnavailable", "True", "w1")
    assert condition["reason"] == "EncryptionImpossible"
    assert cluster.status()["network"]["mode"] == "wireguard"
    assert cluster.lab["w1"].ip not in cluster.lab["w2"].run(["ip", "route", "show", "proto", "88"]).stdout


@pytest.mark.cannot("read the pod traffic of a new cluster, unless its owner turns encryption off")
def test_new_cluster_sends_no_plain_text_until_its_owner_allows_it() -> None:
    with Lab(("h1", "h2"), registry=True) as lab, Cluster(lab, ["h1"], ["h1"]) as cluster:
        cluster.programs["h1"] = ["env", "ORCHESTR8_WORKER_WIREGUARD_PROGRAM=/nowhere", ORCHESTR8]
        cluster.programs["h2"] = [
            "env",
            f"ORCHESTR8_WORKER_WIREGUARD_PROGRAM={wireguard_program(lab['h2'])}",
            ORCHESTR8,
        ]
        registry.start(lab)
        cluster.start_first_master()
        cluster.connect()
        cluster.start_workers()
        join = cluster.cli("token", "create").split()[1:]
        lab["h2"].write("/etc/orchestr8/worker.d/none.toml", '[worker]\nwireguard_program = "/nowhere"\n')
        advice = lab["h2"].run([ORCHESTR8, *join]).stderr
        assert "modprobe wireguard" in advice
        cluster.start_worker("h2")
        (condition,) = condition_when(cluster, "NetworkUnavailable", "True", "h2")
        assert "WireGuard is unavailable on node h1" in condition["message"]
        cluster.api.request("DELETE", f"{SETTINGS}/cluster")

        def routes() -> str:
            return "".join(lab[name].run(["ip", "route", "show", "proto", "88"]).stdout for name in ("h1", "h2"))

        with space(cluster.api, "plain") as here:
            here.create(pod("first", web_container()), pod("second", web_container(), nodeName="h2"))
            assert here.pod_when("first", "runs on the first node", is_live)["spec"]["nodeName"] == "h1"
            assert "via" not in routes() and not is_live(here.get("Pod", "second"))
            cluster.cli(*shlex.split(advice.partition("on a master: ")[2])[1:])
            here.pod_when("second", "runs once the owner allows plain text", is_live)
            until("both nodes have a plain route", routes, holds=lambda text: text.count(" via ") == 2)


def public_keys(cluster: Cluster) -> set[str]:
    return {key["publicKey"] for node in cluster.api.items(NODES) for key in node["status"]["overlay"]["keys"]}
