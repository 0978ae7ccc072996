"""Tests of autoscaling on custom and external metrics: adapter queries and the resulting replica counts."""

from __future__ import annotations

from typing import Any

import msgspec
import pytest

from orchestr8.api.workloads.autoscaling import HorizontalPodAutoscaler
from orchestr8.api.workloads.replicas import Deployment
from orchestr8.master.autoscaler.decide import adapter_queries
from tests.support.autoscaler.adapters import AVERAGE, CHOSEN, QUEUE, WHOLE, metric, registered, values
from tests.support.autoscaler.decide import Cluster

CUSTOM = "/apis/custom.metrics.k8s.io/v1beta2/namespaces/default"
EXTERNAL = "/apis/external.metrics.k8s.io/v1beta1/namespaces/default"


def of_object(api_version: str, kind: str, target: Any = WHOLE) -> dict[str, Any]:
    return metric("Object", target, describedObject={"apiVersion": api_version, "kind": kind, "name": "front"})


def answered(followed: Any, answer: bytes | str) -> Cluster:
    cluster = registered(Cluster(0.5, 0.5, metrics=[followed]))
    cluster.change(cluster.get(Deployment, "web"), status={"replicas": 2})
    cluster.answers = dict.fromkeys(adapter_queries(cluster.state.view()), answer)
    return cluster


@pytest.mark.parametrize(
    ("followed", "path"),
    [
        (metric("Pods"), f"{CUSTOM}/pods/*/hits?labelSelector=app%3Dweb"),
        (
            metric("Pods", AVERAGE, CHOSEN),
            f"{CUSTOM}/pods/*/queue?labelSelector=app%3Dweb&metricLabelSelector=scaledobject.keda.sh%2Fname%3Dweb",
        ),
        (of_object("v1", "Service"), f"{CUSTOM}/services/front/hits"),
        (of_object("networking.k8s.io/v1", "Ingress"), f"{CUSTOM}/ingresses.networking.k8s.io/front/hits"),
        (of_object("v1", "Namespace"), f"{CUSTOM}/metrics/hits"),
        (QUEUE, f"{EXTERNAL}/queue?labelSelector=scaledobject.keda.sh%2Fname%3Dweb"),
        (metric("External", AVERAGE, {"name": "a?b c"}), f"{EXTERNAL}/a%3Fb%20c"),
        (metric("External", AVERAGE, {"name": "../other/queue"}), None),
        (of_object("a.example/v1", "Unknown"), None),
    ],
)
def test_adapter_query_paths(followed: Any, path: str | None) -> None:
    view = registered(Cluster(0.5, metrics=[followed])).state.view()
    assert [query.path for query in adapter_queries(view)] == ([path] if path else [])


@pytest.mark.parametrize(
    ("followed", "answer", "replicas", "current"),
    [
        (metric("Pods"), values(web_0="25", web_1="15", other="999"), 4, {"averageValue": "20"}),
        (metric("Pods"), values(web_0="10500m", web_1="10"), 2, {"averageValue": "10250m"}),
        (metric("Pods"), values(web_0="20"), 2, {"averageValue": "20"}),  # the pod without metrics may be idle
        (of_object("v1", "Service"), values(front="15"), 3, {"value": "15"}),
        (of_object("v1", "Service", AVERAGE), values(front="31"), 4, {"averageValue": "15500m"}),
        (QUEUE, values(a="20", b="25"), 5, {"averageValue": "22500m"}),
        (QUEUE, values(a="21"), 2, {"averageValue": "10500m"}),  # within the 10% tolerance
        (metric("External", WHOLE), values(a="20"), 4, {"value": "20"}),
    ],
)
def test_replica_count_follows_the_adapter_response(followed: Any, answer: bytes, replicas: int, current: Any) -> None:
    cluster = answered(followed, answer)
    assert cluster.replicas_after() == replicas
    (status,) = msgspec.to_builtins(cluster.get(HorizontalPodAutoscaler, "web").status.current_metrics)
    assert status[followed["type"].lower()]["current"] == current


@pytest.mark.parametrize("answer", ["bad status 500", b"<html>", b'{"items":null}', values(a="many")])
def test_unusable_adapter_response_does_not_scale(answer: bytes | str) -> None:
    cluster = answered(QUEUE, answer)
    assert (cluster.replicas_after(), cluster.replicas_after(600)) == (2, 2)
    assert cluster.reported["ScalingActive"] == ("False", "FailedGetExternalMetric")
