"""Tests of metrics.k8s.io, which ``kubectl top`` reads."""

from __future__ import annotations

import dataclasses
from collections.abc import Mapping

import pytest

from orchestr8.api.cluster.node import Node
from orchestr8.api.meta import ObjectMeta
from orchestr8.master.apiserver.handler import ApiHandler
from orchestr8.master.apiserver.messages import ClientCertificate
from orchestr8.rpc.methods.nodes import ContainerUsage, NodeUsage, PodUsage
from tests.support.apiserver.local_api import Api
from tests.support.apiserver.samples import PODS, pod

ROOT = "/apis/metrics.k8s.io/v1beta1"
MIB = 1024 * 1024


@pytest.fixture
async def measured(api: Api) -> Api:
    """Report usage for the pods a and b on w1. The node w2 reports nothing."""
    uids = {}
    for name in ("a", "b"):
        await api.call("POST", PODS, pod(name))
        uids[name] = (await api.call("GET", f"{PODS}/{name}")).value["metadata"]["uid"]
    for node in ("w1", "w2"):
        api.store.put(Node(metadata=ObjectMeta(name=node, labels={"zone": node})))
    pods = [PodUsage(uid, (ContainerUsage("main", 250_000_000, 64 * MIB),)) for uid in (*uids.values(), "gone")]
    usage_by_node = {"w1": NodeUsage(1_700_000_000.5, 10.0, 1_500_000_000, 900 * MIB, tuple(pods))}

    async def usage() -> Mapping[str, NodeUsage]:
        return usage_by_node

    api.handler = ApiHandler(dataclasses.replace(api.deps, usage_fn=usage))
    return api


async def test_nodes_that_were_measured_are_listed(measured: Api) -> None:
    listed = (await measured.call("GET", f"{ROOT}/nodes")).value
    assert (listed["kind"], listed["apiVersion"]) == ("NodeMetricsList", "metrics.k8s.io/v1beta1")
    (node_metrics,) = listed["items"]
    assert node_metrics["metadata"]["name"] == "w1" and node_metrics["metadata"]["labels"] == {"zone": "w1"}
    assert node_metrics["usage"] == {"cpu": "1500000000n", "memory": "921600Ki"}
    assert (node_metrics["timestamp"], node_metrics["window"]) == ("2023-11-14T22:13:20Z", "10.000s")


@pytest.mark.parametrize(
    ("path", "names"),
    [
        ("/pods", ["a", "b"]),
        ("/namespaces/default/pods", ["a", "b"]),
        ("/namespaces/other/pods", []),
        ("/pods?labelSelector=app%3Db", ["b"]),
        ("/namespaces/default/pods?fieldSelector=metadata.name%3Da", ["a"]),
        ("/nodes?labelSelector=zone%3Dw2", []),
        ("/nodes?labelSelector=zone%3Dw1", ["w1"]),
    ],
)
async def test_lists_are_filtered_by_namespace_and_selector(measured: Api, path: str, names: list[str]) -> None:
    listed = (await measured.call("GET", ROOT + path)).value
    assert [each["metadata"]["name"] for each in listed["items"]] == names


async def test_one_pod_shows_its_containers(measured: Api) -> None:
    pod_metrics = (await measured.call("GET", f"{ROOT}/namespaces/default/pods/a")).value
    assert pod_metrics["kind"] == "PodMetrics"
    assert pod_metrics["containers"] == [{"name": "main", "usage": {"cpu": "250000000n", "memory": "65536Ki"}}]


@pytest.mark.parametrize("path", ["/nodes/w2", "/nodes/none", "/namespaces/default/pods/none"])
async def test_object_without_metrics_is_not_found(measured: Api, path: str) -> None:
    assert (await measured.call("GET", ROOT + path)).status == 404


async def test_metrics_are_read_only_and_open_to_viewers(measured: Api) -> None:
    viewer = ClientCertificate("vera", ("orchestr8:viewers",))
    assert (await measured.call("GET", f"{ROOT}/nodes", who=viewer)).status == 200
    assert (await measured.call("GET", f"{ROOT}/pods", who=ClientCertificate("sam", ()))).status == 403
    assert (await measured.call("POST", f"{ROOT}/nodes", {})).status == 405


async def test_metrics_api_appears_in_discovery(measured: Api) -> None:
    group = (await measured.call("GET", "/apis/metrics.k8s.io")).value
    assert group["preferredVersion"]["groupVersion"] == "metrics.k8s.io/v1beta1"
    resources = (await measured.call("GET", ROOT)).value["resources"]
    assert {(each["name"], tuple(each["verbs"])) for each in resources} == {
        ("nodes", ("get", "list")),
        ("pods", ("get", "list")),
    }
