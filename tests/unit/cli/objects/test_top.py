"""Tests of resource usage in `top` and `describe node`."""

from __future__ import annotations

from typing import Any

import pytest

METRICS = "/apis/metrics.k8s.io/v1beta1"
NODES = "/api/v1/nodes"


def use(cpu: str, memory: str) -> dict[str, str]:
    return {"cpu": cpu, "memory": memory}


def pod(name: str, **containers: dict[str, str]) -> dict[str, Any]:
    parts = [{"name": container, "usage": amounts} for container, amounts in containers.items()]
    return {"metadata": {"name": name, "namespace": "default"}, "containers": parts}


@pytest.fixture
def measured(api):
    api.canned[("GET", f"{METRICS}/nodes")] = (
        200,
        {"items": [{"metadata": {"name": "w1"}, "usage": use("500000000n", "1048576Ki")}]},
    )
    allocatable = {"cpu": "2", "memory": "4Gi"}
    node = {"kind": "Node", "apiVersion": "v1", "metadata": {"name": "w1"}, "status": {"allocatable": allocatable}}
    api.put(f"{NODES}/w1", node)
    items = [
        pod("big", main=use("100000000n", "204800Ki"), side=use("1m", "10Mi")),
        pod("busy", main=use("900m", "20Mi")),
    ]
    api.canned[("GET", f"{METRICS}/namespaces/default/pods")] = (200, {"items": items})
    api.canned[("GET", f"{METRICS}/pods")] = (200, {"items": items})


def lines(text: str) -> list[list[str]]:
    return [line.split() for line in text.splitlines()]


def test_node_usage_is_shown_relative_to_allocatable(cli, measured):
    assert lines(cli.ok("top nodes")) == [
        ["NAME", "CPU", "CPU%", "MEMORY", "MEMORY%"],
        ["w1", "500m", "25%", "1024Mi", "25%"],
    ]


def test_pod_usage_is_the_sum_of_its_containers(cli, measured):
    assert lines(cli.ok("top pods")) == [
        ["POD", "CPU", "MEMORY"],
        ["big", "101m", "210Mi"],
        ["busy", "900m", "20Mi"],
    ]
    assert lines(cli.ok("top pods --sort-by cpu --no-headers"))[0][0] == "busy"
    assert lines(cli.ok("top po -A --sort-by memory"))[:2] == [
        ["NAMESPACE", "POD", "CPU", "MEMORY"],
        ["default", "big", "101m", "210Mi"],
    ]


def test_containers_have_a_line_each(cli, measured):
    assert lines(cli.ok("top pods --containers --no-headers")) == [
        ["big", "main", "100m", "200Mi"],
        ["big", "side", "1m", "10Mi"],
        ["busy", "main", "900m", "20Mi"],
    ]


def test_describe_node_shows_current_usage(cli, measured):
    assert "Used now:   cpu 500m of 2000m (25%), memory 1024Mi of 4096Mi (25%)" in cli.ok("describe node w1")


def test_missing_metrics_are_explained(cli, measured, api):
    api.canned[("GET", f"{METRICS}/nodes")] = (200, {"items": []})
    result = cli("top nodes")
    assert result.exit_code == 3 and "takes a few seconds" in result.output
