"""Tests of HorizontalPodAutoscaler conversion between autoscaling/v1 and autoscaling/v2."""

from __future__ import annotations

import json
from typing import Any

import pytest

from orchestr8.api.workloads.autoscaling_v1 import BEHAVIOR, CONDITIONS, CURRENT_METRICS, METRICS, from_v2, to_v2
from tests.support.apiserver.local_api import Api

V1, V2 = (f"/apis/autoscaling/{version}/namespaces/default/horizontalpodautoscalers" for version in ("v1", "v2"))
WEB = {"apiVersion": "apps/v1", "kind": "Deployment", "name": "web"}
OLD: dict[str, Any] = {
    "apiVersion": "autoscaling/v1",
    "kind": "HorizontalPodAutoscaler",
    "metadata": {"name": "web"},
    "spec": {"scaleTargetRef": WEB, "minReplicas": 2, "maxReplicas": 5, "targetCPUUtilizationPercentage": 60},
}


def cpu(percent: int) -> dict[str, Any]:
    target = {"type": "Utilization", "averageUtilization": percent}
    return {"type": "Resource", "resource": {"name": "cpu", "target": target}}


MEMORY = {"type": "Resource", "resource": {"name": "memory", "target": {"type": "AverageValue", "averageValue": "1Gi"}}}
CALM = {"scaleDown": {"stabilizationWindowSeconds": 60, "selectPolicy": "Disabled"}}
SELECTOR = {"matchLabels": {"a": "b"}}
QUEUE = {"name": "queue", "selector": SELECTOR}
EVERY_SOURCE = [
    cpu(50),
    MEMORY,
    {"type": "ContainerResource", "containerResource": {"container": "c", **cpu(70)["resource"]}},
    {"type": "Pods", "pods": {"metric": QUEUE, "target": {"type": "AverageValue", "averageValue": "3"}}},
    {"type": "Object", "object": {"describedObject": WEB, "metric": QUEUE, "target": {"type": "Value", "value": "3"}}},
    {"type": "External", "external": {"metric": QUEUE, "target": {"type": "AverageValue", "averageValue": "3"}}},
]


async def test_object_written_as_v1_is_readable_in_both_versions(api: Api) -> None:
    made = await api.request("POST", V1, OLD)
    assert (made["apiVersion"], made["spec"]) == ("autoscaling/v1", OLD["spec"])
    assert made["status"] == {"currentReplicas": 0, "desiredReplicas": 0}, "some clients refuse an answer without"
    as_v2 = await api.request("GET", f"{V2}/web")
    assert (as_v2["apiVersion"], as_v2["spec"]["metrics"]) == ("autoscaling/v2", [cpu(60)])
    assert as_v2["metadata"]["uid"] == made["metadata"]["uid"]
    listed = await api.request("GET", V1)
    assert listed["apiVersion"] == listed["items"][0]["apiVersion"] == "autoscaling/v1"
    gone = await api.request("DELETE", V1)
    assert [each["spec"] for each in gone["items"]] == [OLD["spec"]]


async def test_cpu_target_defaults_to_80_percent(api: Api) -> None:
    made = await api.request("POST", V1, {**OLD, "spec": {"scaleTargetRef": WEB, "maxReplicas": 5}})
    assert (made["spec"]["minReplicas"], made["spec"]["targetCPUUtilizationPercentage"]) == (1, 80)


@pytest.mark.parametrize("how", ["merge-patch+json", "strategic-merge-patch+json", "PUT"])
async def test_v1_update_preserves_v2_only_fields(api: Api, how: str) -> None:
    spec = {"scaleTargetRef": WEB, "maxReplicas": 5, "metrics": [cpu(50), MEMORY], "behavior": CALM}
    await api.request("POST", V2, {"metadata": {"name": "web"}, "spec": spec})
    seen = await api.request("GET", f"{V1}/web")
    assert seen["spec"]["targetCPUUtilizationPercentage"] == 50
    if how == "PUT":
        seen["spec"]["targetCPUUtilizationPercentage"] = 70
        changed = await api.request("PUT", f"{V1}/web", seen)
    else:
        change = {"spec": {"targetCPUUtilizationPercentage": 70}}
        changed = await api.request("PATCH", f"{V1}/web", change, content_type=f"application/{how}")
    assert changed["apiVersion"] == "autoscaling/v1" and METRICS in changed["metadata"]["annotations"]
    as_v2 = await api.request("GET", f"{V2}/web")
    assert as_v2["spec"]["metrics"] == [cpu(70), MEMORY] and "annotations" not in as_v2["metadata"]
    assert as_v2["spec"]["behavior"]["scaleDown"]["stabilizationWindowSeconds"] == 60
    assert as_v2["metadata"]["generation"] == 2


async def test_v1_supports_server_side_apply(api: Api) -> None:
    asked = f"{V1}/web?fieldManager=me"
    for percent in (60, 70):
        config = {**OLD, "spec": {**OLD["spec"], "targetCPUUtilizationPercentage": percent}}
        applied = await api.request("PATCH", asked, config, content_type="application/apply-patch+yaml")
        assert applied["spec"]["targetCPUUtilizationPercentage"] == percent
    assert (await api.request("GET", f"{V2}/web"))["spec"]["metrics"] == [cpu(70)]


async def test_v1_errors_name_the_invalid_field(api: Api) -> None:
    wrong = {**OLD, "metadata": {"name": "web", "annotations": {METRICS: "[{"}}}
    refused = await api.call("POST", V1, wrong)
    assert refused.status == 400 and METRICS in refused.value["message"]
    refused = await api.call("POST", V1, {**OLD, "spec": {**OLD["spec"], "maxReplicas": 1}})
    assert refused.status == 422 and refused.value["details"]["causes"][0]["field"] == "spec.maxReplicas"
    strict = await api.call("POST", f"{V1}?fieldValidation=Strict", {**OLD, "spec": {**OLD["spec"], "metrics": []}})
    assert strict.status == 400 and 'unknown field "spec.metrics"' in strict.value["message"]


def test_every_metric_type_round_trips_through_v1_annotations() -> None:
    condition = {"type": "AbleToScale", "status": "True"}
    measured = [{"type": "Resource", "resource": {"name": "cpu", "current": {"averageUtilization": 48}}}]
    v2 = {
        "metadata": {"name": "web", "annotations": {"mine": "stays"}},
        "spec": {"maxReplicas": 5, "metrics": EVERY_SOURCE, "behavior": CALM},
        "status": {"desiredReplicas": 1, "currentMetrics": measured, "conditions": [condition]},
    }
    v1 = from_v2(v2)
    assert v1["spec"] == {"maxReplicas": 5, "targetCPUUtilizationPercentage": 50}
    assert v1["status"] == {"desiredReplicas": 1, "currentCPUUtilizationPercentage": 48}
    output = v1["metadata"]["annotations"]
    assert output.keys() == {"mine", METRICS, BEHAVIOR, CURRENT_METRICS, CONDITIONS}
    assert json.loads(output[METRICS])[0] == {
        "type": "Resource",
        "resource": {"name": "memory", "targetAverageValue": "1Gi"},
    }
    assert to_v2(v1) == v2


def test_annotations_written_by_kubernetes_are_parsed() -> None:
    behavior = {"ScaleDown": {"StabilizationWindowSeconds": 60, "SelectPolicy": "Disabled"}}
    about = {"target": WEB, "metricName": "queue", "targetValue": "0", "averageValue": "3"}
    output = {BEHAVIOR: json.dumps(behavior), METRICS: json.dumps([{"type": "Object", "object": about}])}
    spec = to_v2({"metadata": {"annotations": output}, "spec": {"maxReplicas": 5}})["spec"]
    assert spec["behavior"] == CALM
    assert spec["metrics"][0]["object"]["target"] == {"type": "AverageValue", "averageValue": "3"}
