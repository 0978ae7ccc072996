"""Tests of kubectl with a DaemonSet, and with a drain that a disruption budget blocks."""

from __future__ import annotations

import json

import pytest

from tests.cluster.clients.objects import IMAGE, OTHER_IMAGE, Object, deployment
from tests.cluster.clients.programs import Program

_NODES = "jsonpath={.items[*].spec.nodeName}"


def _apply(kubectl: Program, *objects: Object) -> None:
    kubectl("apply", "-f", "-", stdin="\n---\n".join(json.dumps(obj) for obj in objects))


def _daemon_set() -> Object:
    created = deployment("log")
    del created["spec"]["replicas"]
    return {**created, "kind": "DaemonSet"}


@pytest.mark.conformance("DaemonSet-RollingUpdate")
def test_daemon_set_rolls_out_to_every_node_and_rolls_back(kubectl: Program) -> None:
    _apply(kubectl, _daemon_set())
    kubectl("rollout", "status", "ds/log", "--timeout=30s")
    everywhere = sorted(kubectl.out("get", "nodes", "-o", "jsonpath={.items[*].metadata.name}").split())
    assert sorted(kubectl.out("get", "pods", "-o", _NODES).split()) == everywhere
    kubectl("set", "image", "ds/log", f"main={OTHER_IMAGE}")
    kubectl("rollout", "status", "ds/log", "--timeout=50s")
    assert [line.split()[0] for line in kubectl.out("rollout", "history", "ds/log").splitlines()[2:]] == ["1", "2"]
    kubectl("rollout", "undo", "ds/log")
    kubectl("rollout", "status", "ds/log", "--timeout=50s")
    images = kubectl.out("get", "pods", "-o", "jsonpath={.items[*].spec.containers[0].image}").split()
    assert images == [IMAGE] * len(everywhere)


def test_drain_honours_the_budget_and_skips_daemon_sets(kubectl: Program) -> None:
    selector = {"matchLabels": {"app": "web"}}
    budget = {"apiVersion": "policy/v1", "kind": "PodDisruptionBudget", "metadata": {"name": "web"}}
    _apply(
        kubectl, _daemon_set(), deployment(replicas=1), {**budget, "spec": {"minAvailable": 1, "selector": selector}}
    )
    kubectl("rollout", "status", "ds/log", "--timeout=30s")
    kubectl("rollout", "status", "deployment/web", "--timeout=30s")
    node = kubectl.out("get", "pods", "-l", "app=web", "-o", _NODES)
    drain = ("drain", node, "--pod-selector=app in (web,log)", "--ignore-daemonsets")
    try:
        refused = kubectl(*drain, "--timeout=5s", code=1).stderr  # kubectl waits 5 s after a refusal anyway
        assert "Cannot evict pod as it would violate the pod's disruption budget" in refused
        assert kubectl.out("get", "pods", "-l", "app=web", "-o", _NODES) == node
        kubectl("patch", "pdb", "web", "--type=merge", "-p", '{"spec": {"minAvailable": 0}}')
        assert "evicted" in kubectl(*drain, "--timeout=50s").stdout
        assert node in kubectl.out("get", "pods", "-l", "app=log", "-o", _NODES).split()
    finally:
        kubectl("uncordon", node)
