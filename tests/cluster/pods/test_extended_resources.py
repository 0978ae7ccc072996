"""Tests of extended resources in a node's capacity: requests, accounting and preemption."""

from __future__ import annotations

import pytest

from tests.cluster.api import NODES, is_live, until
from tests.cluster.cluster import Cluster
from tests.cluster.manifests import container, pod
from tests.cluster.space import Object, Space

DONGLE = "example.com/dongle"


def advertise(cluster: Cluster, node: str, amount: str | None) -> None:
    patch = {"status": {"capacity": {DONGLE: amount}}}
    cluster.api.request("PATCH", f"{NODES}/{node}/status", patch, media_type="application/merge-patch+json")
    until(
        f"{amount} dongles are allocatable",
        lambda: cluster.api.get(f"{NODES}/{node}")["status"]["allocatable"].get(DONGLE),
        holds=lambda allocatable: allocatable == amount,
    )


def using(name: str, count: int, priority_class: str = "") -> Object:
    return pod(name, container(resources={"limits": {DONGLE: count}}), priorityClassName=priority_class)


@pytest.mark.conformance("Scheduler, Preemption for critical pod")
def test_extended_resource_is_scheduled_and_triggers_preemption(cluster: Cluster, here: Space) -> None:
    node = cluster.workers[0].name
    advertise(cluster, node, "3")
    here.create(using("holder", 2))
    assert here.pod_when("holder", "runs", is_live)["spec"]["nodeName"] == node
    here.create(using("latecomer", 2))
    here.pod_when("latecomer", "is unschedulable", lambda each: f"Insufficient {DONGLE}" in str(each["status"]))
    here.delete("Pod", "latecomer")

    here.create(using("critical", 2, "system-cluster-critical"))
    assert here.pod_when("critical", "runs", is_live)["spec"]["nodeName"] == node
    assert "Preempted" in here.events("holder") and not here.pods("holder")
    here.delete("Pod", "critical")
    advertise(cluster, node, None)
