"""Tests of node admission: pods that bypass the scheduler are accepted, or rejected with the kubelet's reason."""

from __future__ import annotations

import pytest
from trio.testing import MockClock

from orchestr8.api.cluster.node import Node
from orchestr8.api.meta import ObjectMeta
from orchestr8.api.pods.pod import (
    Affinity,
    ContainerPort,
    NodeAffinity,
    NodeSelector,
    NodeSelectorRequirement,
    NodeSelectorTerm,
    Pod,
    PodOS,
    PodSecurityContext,
    ResourceRequirements,
    Sysctl,
)
from orchestr8.worker.agent.pods.allocation import refusal
from tests.support.agent.world import container, pod, world

OFFERED = {"cpu": "4", "memory": "8Gi", "ephemeral-storage": "10Gi", "pods": "3", "lab/card": "1"}
NODE = Node(metadata=ObjectMeta(name="w1", labels={"kubernetes.io/hostname": "w1", "disk": "ssd"}))


def asking(name: str = "new", **requests: str) -> Pod:
    amounts = {each.replace("_", "-").replace("card", "lab/card"): text for each, text in requests.items()}
    return pod(name, containers=(container(resources=ResourceRequirements(requests=amounts)),))


def listening(name: str, port: int, **fields: str) -> Pod:
    ports = (ContainerPort(container_port=80, host_port=port, **fields),)
    return pod(name, containers=(container(ports=ports),))


def tuning(sysctl: str) -> Pod:
    return pod(security_context=PodSecurityContext(sysctls=(Sysctl(name=sysctl, value="1"),)))


def needing(operator: str, *values: str) -> Affinity:
    term = NodeSelectorTerm(match_expressions=(NodeSelectorRequirement(key="disk", operator=operator, values=values),))
    selector = NodeSelector(node_selector_terms=(term,))
    return Affinity(node_affinity=NodeAffinity(required_during_scheduling_ignored_during_execution=selector))


@pytest.mark.parametrize(
    ("new", "others", "reason"),
    [
        (pod(os=PodOS(name="windows")), [], "PodOSNotSupported"),
        (pod(os=PodOS(name="linux")), [], ""),
        (tuning("net.core.somaxconn"), [], "SysctlForbidden"),
        (tuning("net/ipv4/tcp_syncookies"), [], ""),
        (asking(cpu="2"), [asking(cpu="2")], ""),
        (asking(cpu="2"), [asking(cpu="2001m")], "OutOfcpu"),
        (asking(memory="5Gi"), [asking(memory="4Gi")], "OutOfmemory"),
        (asking(ephemeral_storage="11Gi"), [], "OutOfephemeral-storage"),
        (asking(), [asking()] * 2, ""),
        (asking(), [asking()] * 3, "OutOfpods"),
        (asking(card="1"), [asking(card="1")], "OutOflab/card"),
        (asking(unknown="1"), [], ""),  # the kubelet ignores resources that it does not know
        (listening("a", 80), [listening("b", 81)], ""),
        (listening("a", 80), [listening("b", 80)], "NodePorts"),
        (listening("a", 80), [listening("b", 80, protocol="UDP")], ""),
        (listening("a", 80, host_ip="10.0.0.1"), [listening("b", 80, host_ip="10.0.0.2")], ""),
        (listening("a", 80, host_ip="10.0.0.1"), [listening("b", 80)], "NodePorts"),
        (pod(node_selector={"disk": "ssd"}), [], ""),
        (pod(node_selector={"disk": "hdd"}), [], "NodeAffinity"),
        (pod(affinity=needing("In", "ssd")), [], ""),
        (pod(affinity=needing("NotIn", "ssd")), [], "NodeAffinity"),
    ],
)
def test_admission_matches_the_kubelet(new: Pod, others: list[Pod], reason: str) -> None:
    assert refusal(new, others, OFFERED, NODE)[0] == reason


def test_node_selector_is_skipped_if_masters_send_no_labels() -> None:
    unlabelled = Node(metadata=ObjectMeta(name="w1", labels={"topology.kubernetes.io/zone": "a"}))
    assert refusal(pod(node_selector={"disk": "hdd"}), [], OFFERED, unlabelled) == ("", "")


async def test_host_port_conflict_fails_only_the_new_pod(autojump_clock: MockClock) -> None:
    async with world() as w:
        w.cluster.put(listening("first", 8080))
        await w.cluster.until(lambda: w.cluster.ready("uid-first"))
        w.cluster.put(listening("second", 8080))
        await w.cluster.until(lambda: w.cluster.phase("uid-second") == "Failed")
        status = w.cluster.statuses["uid-second"]
        why = "Predicate NodePorts failed: node(s) didn't have free ports for the requested pod ports"
        assert (status.reason, status.message) == ("NodePorts", f"Pod was rejected: {why}")
        assert not await w.containers("uid-second") and w.cluster.ready("uid-first")


async def test_running_pods_stay_admitted_and_deleted_pods_free_capacity(autojump_clock: MockClock) -> None:
    async with world() as w:
        first = asking("first", cpu="2")
        w.cluster.put(first)
        await w.cluster.until(lambda: w.cluster.ready("uid-first"))
        w.cluster.put(asking("second", cpu="3"))
        await w.cluster.until(lambda: w.cluster.phase("uid-second") == "Failed")
        status = w.cluster.statuses["uid-second"]
        amounts = "cpu, requested: 3000, used: 2000, capacity: "
        assert status.reason == "OutOfcpu"
        assert (status.message or "").startswith(f"Pod was rejected: Node didn't have enough resource: {amounts}")
        assert not await w.containers("uid-second") and w.cluster.ready("uid-first")
        await w.kill_agent()
        await w.start_agent()  # running pods stay admitted, whatever their total requests
        w.cluster.delete(first, w.clock)
        await w.cluster.until(lambda: "uid-first" in w.cluster.finished)
        w.cluster.put(asking("third", cpu="3"))
        await w.cluster.until(lambda: w.cluster.ready("uid-third"))
