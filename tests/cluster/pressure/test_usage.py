"""Tests of resource usage metrics through `kubectl top` and our CLI."""

from __future__ import annotations

import re

import pytest

from tests.cluster.api import NODES, is_live, until
from tests.cluster.cluster import Cluster
from tests.cluster.manifests import container, pod
from tests.cluster.space import Space

METRICS = "/apis/metrics.k8s.io/v1beta1"
BUSY = "while true; do :; done"


@pytest.mark.three_masters
def test_kubectl_top_shows_nodes_pods_and_containers_through_every_master(cluster: Cluster, here: Space) -> None:
    limits = {"limits": {"cpu": "100m", "memory": "64Mi"}}
    busy = container(BUSY, name="busy", resources=limits)
    here.create(pod("spins", busy, container(name="idle"), nodeName="w1"), pod("rests", nodeName="w2"))
    for name in ("spins", "rests"):
        here.pod_when(name, "runs", is_live)
    wanted = {"spins": {"busy", "idle"}, "rests": {"main"}}
    for master in cluster.masters:
        api = cluster.api.at(master.ip)
        metrics = until(
            f"{master.name} reports the usage of both pods",
            lambda api=api: api.items(f"{METRICS}/namespaces/{here.name}/pods"),  # type: ignore[misc]
            holds=lambda items: (
                {each["metadata"]["name"]: {c["name"] for c in each["containers"]} for each in items}.items()
                >= wanted.items()
            ),
            seconds=60,
        )
        assert all(c["usage"]["memory"] != "0Ki" for each in metrics for c in each["containers"])
        assert {each["metadata"]["name"] for each in api.items(f"{METRICS}/nodes")} == {"w1", "w2"}
    until(
        "the busy container uses about 100m of CPU",
        lambda: cluster.kubectl("top", "pods", "-n", here.name, "--containers", "-l", "app=spins", "--no-headers"),
        holds=lambda text: 50 <= _millis(text, "busy") <= 150 and _millis(text, "idle") < 50,
        seconds=90,
        step=1,
    )
    nodes = cluster.kubectl("top", "nodes").splitlines()
    assert nodes[0].split() == ["NAME", "CPU(cores)", "CPU(%)", "MEMORY(bytes)", "MEMORY(%)"]
    assert {line.split()[0] for line in nodes[1:]} == {"w1", "w2"} and "<unknown>" not in "".join(nodes)
    assert "rests" in cluster.kubectl("top", "pods", "-A")
    assert "rests" in cluster.cli("top", "pods", "-n", here.name) and "w1" in cluster.cli("top", "nodes")
    output = cluster.cli("describe", "node", "w1")
    assert re.search(r"Used now: +cpu \d+m of \d+m", output) and "Requested:" in output
    assert re.search(r"^w1 +Ready.* \d+m \(\d+%\)", cluster.cli("status"), re.MULTILINE)
    for name in ("spins", "rests"):
        here.delete("Pod", name)


def _millis(text: str, container: str) -> int:
    """Return a container's CPU usage in millicores: 99 for the row ``spins  busy  99m  3Mi``."""
    for line in text.splitlines():
        words = line.split()
        if words[1:2] == [container]:
            return int(words[2].removesuffix("m"))
    return -1


def test_allocatable_is_capacity_minus_the_reserve(cluster: Cluster) -> None:
    status = cluster.api.get(f"{NODES}/w1")["status"]
    assert {"cpu", "memory", "ephemeral-storage", "pods"} < set(status["capacity"])
    assert any(name.startswith("hugepages-") for name in status["capacity"])
    for name in ("memory", "ephemeral-storage"):
        assert 0 < _kib(status["allocatable"][name]) < _kib(status["capacity"][name])
    assert status["allocatable"]["cpu"] != status["capacity"]["cpu"]


def _kib(text: str) -> int:
    units = {"Ki": 1, "Mi": 1024, "Gi": 1024**2, "Ti": 1024**3}
    return int(text[:-2]) * units[text[-2:]]
