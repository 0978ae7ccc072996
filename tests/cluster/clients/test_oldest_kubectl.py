"""Tests of Debian's kubectl (1.20 on Debian 12), which lacks OpenAPI v3, WebSockets and server-side validation."""

from __future__ import annotations

import json
from dataclasses import replace

import pytest

from tests.cluster.clients.objects import OTHER_IMAGE, config_map, deployment, page_spec
from tests.cluster.clients.programs import BIN, Program
from tests.cluster.streams.forwarded import forwarding, page

OLDEST = BIN.parent.parent / ".tmp" / "kubernetes-client" / "usr" / "bin" / "kubectl"


@pytest.fixture
def oldest(kubectl: Program) -> Program:
    assert OLDEST.exists(), "`make test-packages` unpacks it"
    return replace(kubectl, name=str(OLDEST))


def test_create_apply_diff_get_and_delete(oldest: Program) -> None:
    oldest("create", "-f", "-", stdin=json.dumps(config_map("c", a="1")))
    oldest("create", "configmap", "d", "--from-literal=a=1")
    assert "configured" in oldest("apply", "-f", "-", stdin=json.dumps(config_map("c", b="2"))).stdout
    assert "+  a: " in oldest("diff", "-f", "-", stdin=json.dumps(config_map("d", a="3")), code=1).stdout
    assert oldest.out("get", "configmap", "d", "--no-headers").split()[:2] == ["d", "1"]
    oldest("delete", "configmap", "c", "d")
    assert "NotFound" in oldest("get", "configmap", "c", code=1).stderr


@pytest.mark.program("kubectl of Debian", "ran its main job", "apply, rollout, logs, exec, port-forward, drain")
def test_a_deployment_and_its_pods(oldest: Program) -> None:
    expected = deployment(replicas=1)
    expected["spec"]["template"]["spec"] = page_spec()
    oldest("apply", "-f", "-", stdin=json.dumps(expected))
    oldest("rollout", "status", "deployment/web", "--timeout=40s")
    with forwarding(oldest, "deployment/web", ":8080") as (port, _):
        assert page(port) == b"hello\n"
    with oldest.running("logs", "-f", "deployment/web") as follow:
        assert follow.stdout is not None and follow.stdout.readline() == "started\n"
    assert (
        oldest("exec", "-i", "deployment/web", "--", "sh", "-c", "cat; exit 3", code=3, stdin="typed").stdout == "typed"
    )
    node = oldest.out("get", "pods", "-o", "jsonpath={.items[0].spec.nodeName}")
    try:
        assert "evicted" in oldest("drain", node, "--pod-selector=app=web", "--timeout=40s").stdout
    finally:
        oldest("uncordon", node)
    oldest("autoscale", "deployment/web", "--min=1", "--max=2", "--cpu-percent=60")
    assert oldest.out("get", "hpa", "web", "--no-headers").split()[:2] == ["web", "Deployment/web"]
    assert "60%" in oldest.out("describe", "hpa", "web")
    oldest("delete", "hpa", "web")
    oldest("scale", "deployment/web", "--replicas=0")
    oldest("set", "image", "deployment/web", f"main={OTHER_IMAGE}")
    oldest("rollout", "status", "deployment/web", "--timeout=40s")
    oldest("rollout", "undo", "deployment/web")
    oldest("rollout", "status", "deployment/web", "--timeout=40s")
    history = oldest.out("rollout", "history", "deployment/web").splitlines()
    assert [line.split()[0] for line in history[2:]] == ["2", "3"]
    assert "0 desired" in oldest.out("describe", "deployment", "web")
    oldest("delete", "deployment", "web")
