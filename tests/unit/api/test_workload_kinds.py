"""Tests of defaults, validation and table columns for DaemonSets, autoscalers and other workload kinds."""

from __future__ import annotations

import datetime as dt
from typing import Any

import msgspec
import pytest

from orchestr8.api import kinds
from orchestr8.api.encoding import codec
from orchestr8.api.machinery.columns import Cell
from orchestr8.api.machinery.defaults import apply_defaults
from orchestr8.api.validation.objects import validate_create, validate_update
from tests.support.api.valid_objects import changed, good

NOW = dt.datetime(2024, 5, 1, 12, 0, 0, tzinfo=dt.UTC)
SPEC = "spec.updateStrategy"
RC = "ReplicationController"
HPA = "HorizontalPodAutoscaler"
CPU = "spec.metrics[0].resource"
UP = "spec.behavior.scaleUp"
OF_PODS = {"metric": {"name": "hits"}, "target": {"type": "AverageValue", "averageValue": "1"}}
ROLLING = f"{SPEC}.rollingUpdate"


@pytest.mark.parametrize(
    ("kind", "fields", "expected"),
    [
        ("DaemonSet", {}, {"revisionHistoryLimit": 10}),
        (
            "DaemonSet",
            {},
            {"updateStrategy": {"type": "RollingUpdate", "rollingUpdate": {"maxUnavailable": 1, "maxSurge": 0}}},
        ),
        ("DaemonSet", {"updateStrategy": {"type": "OnDelete"}}, {"updateStrategy": {"type": "OnDelete"}}),
        (
            "ReplicationController",
            {"template": {"metadata": {"labels": {"app": "web"}}}},
            {"replicas": 1, "selector": {"app": "web"}},
        ),
        (
            "HorizontalPodAutoscaler",
            {"maxReplicas": 3},
            {
                "minReplicas": 1,
                "metrics": [
                    {
                        "type": "Resource",
                        "resource": {"name": "cpu", "target": {"type": "Utilization", "averageUtilization": 80}},
                    }
                ],
            },
        ),
        (
            "HorizontalPodAutoscaler",
            {"behavior": {"scaleDown": {"selectPolicy": "Disabled"}}},
            {
                "behavior": {
                    "scaleDown": {
                        "policies": [{"periodSeconds": 15, "type": "Percent", "value": 100}],
                        "selectPolicy": "Disabled",
                    },
                    "scaleUp": {
                        "policies": [
                            {"periodSeconds": 15, "type": "Pods", "value": 4},
                            {"periodSeconds": 15, "type": "Percent", "value": 100},
                        ],
                        "selectPolicy": "Max",
                        "stabilizationWindowSeconds": 0,
                    },
                }
            },
        ),
    ],
)
def test_defaults(kind: str, fields: dict[str, Any], expected: dict[str, Any]) -> None:
    spec = msgspec.json.decode(codec.encode(apply_defaults(codec.from_builtins(kind, {"spec": fields}))))["spec"]
    assert {name: spec[name] for name in expected} == expected


@pytest.mark.parametrize(
    ("kind", "path", "value", "field", "message"),
    [
        ("DaemonSet", "spec.selector.matchLabels", {"app": "x"}, "spec.template.metadata.labels", "does not match"),
        ("DaemonSet", f"{SPEC}.type", "Recreate", f"{SPEC}.type", "Unsupported value"),
        ("DaemonSet", ROLLING, {"maxUnavailable": 0}, f"{ROLLING}.maxUnavailable", "cannot be 0 when maxSurge is 0"),
        ("DaemonSet", ROLLING, {"maxSurge": 1}, f"{ROLLING}.maxSurge", "may not be set when maxUnavailable"),
        ("DaemonSet", ROLLING, {"maxUnavailable": "101%"}, f"{ROLLING}.maxUnavailable", "not be greater than 100%"),
        ("PodDisruptionBudget", "spec.maxUnavailable", 1, "spec", "cannot be both set"),
        ("PodDisruptionBudget", "spec.minAvailable", "half", "spec.minAvailable", "a valid percent string"),
        ("PodDisruptionBudget", "spec.minAvailable", -1, "spec.minAvailable", "greater than or equal to 0"),
        (
            "PodDisruptionBudget",
            "spec.unhealthyPodEvictionPolicy",
            "Maybe",
            "spec.unhealthyPodEvictionPolicy",
            'supported values: "AlwaysAllow", "IfHealthyBudget"',
        ),
        (HPA, "spec.minReplicas", 0, "spec.minReplicas", "greater than or equal to 1"),
        (HPA, "spec.minReplicas", 6, "spec.maxReplicas", "greater than or equal to `minReplicas`"),
        (HPA, "spec.scaleTargetRef", {"kind": "Deployment"}, "spec.scaleTargetRef.name", "Required"),
        (HPA, "spec.metrics[0].type", "Guess", "spec.metrics[0].type", "Unsupported value"),
        (HPA, "spec.metrics[0].pods", OF_PODS, "spec.metrics[0].pods", "must not be set for type Resource"),
        (HPA, "spec.metrics[0]", {"type": "Pods"}, "spec.metrics[0].pods", "must be set for type Pods"),
        (HPA, f"{CPU}.name", "", f"{CPU}.name", "Required value"),
        (
            HPA,
            f"{CPU}.target",
            {"type": "Value", "value": "1"},
            f"{CPU}.target.averageUtilization",
            "must set averageUtilization or",
        ),
        (HPA, f"{CPU}.target", {"type": "Utilization"}, f"{CPU}.target.averageUtilization", "must set"),
        (HPA, f"{CPU}.target.averageUtilization", 0, f"{CPU}.target.averageUtilization", "greater than 0"),
        (HPA, f"{UP}.policies[0].periodSeconds", 1801, f"{UP}.policies[0].periodSeconds", "equal to 1800"),
        (HPA, f"{UP}.stabilizationWindowSeconds", 3601, f"{UP}.stabilizationWindowSeconds", "equal to 3600"),
        (HPA, f"{UP}.tolerance", "-1", f"{UP}.tolerance", "quantity of 0 or more"),
        (RC, "spec.selector", {"app": "x"}, "spec.template.metadata.labels", "does not match"),
        (RC, "spec.replicas", -1, "spec.replicas", "greater than or equal to 0"),
        ("PodTemplate", "template.spec.containers", [], "template.spec.containers", "Required value"),
        ("RuntimeClass", "handler", "", "handler", "Required value"),
        ("RuntimeClass", "handler", "a/b", "handler", "RFC 1123 label"),
        ("RuntimeClass", "overhead.podFixed", {"cpu": "-1"}, "overhead.podFixed[cpu]", "quantity of 0 or more"),
        ("DaemonSet", "spec.template.spec.restartPolicy", "Never", "spec.template.spec.restartPolicy", "Unsupported"),
    ],
)
def test_validation_error_names_the_field(kind: str, path: str, value: Any, field: str, message: str) -> None:
    (cause,) = validate_create(changed(kind, path, value))
    assert cause.field == field
    assert message in cause.message


@pytest.mark.parametrize(
    ("kind", "path", "value"),
    [("DaemonSet", "spec.selector.matchLabels", {"app": "web", "tier": "x"}), ("RuntimeClass", "handler", "runc")],
)
def test_immutable_fields_cannot_change(kind: str, path: str, value: Any) -> None:
    assert path.startswith(tuple(cause.field for cause in validate_update(good(kind), changed(kind, path, value))))


@pytest.mark.parametrize(
    ("kind", "fields", "expected"),
    [
        (
            "DaemonSet",
            {
                "spec": {"template": {"spec": {"nodeSelector": {"disk": "ssd"}}}},
                "status": {"desiredNumberScheduled": 3, "currentNumberScheduled": 3, "numberReady": 2},
            },
            {"Desired": 3, "Current": 3, "Ready": 2, "Up-to-date": 0, "Available": 0, "Node Selector": "disk=ssd"},
        ),
        (
            HPA,
            {
                "spec": {
                    "scaleTargetRef": {"kind": "Deployment", "name": "web"},
                    "maxReplicas": 3,
                    "metrics": [
                        {"type": "Resource", "resource": {"name": "cpu", "target": {"averageUtilization": 50}}},
                        {"type": "Resource", "resource": {"name": "memory", "target": {"averageValue": "1Gi"}}},
                        {"type": "Pods", "pods": {"metric": {"name": "hits"}, "target": {"averageValue": "9"}}},
                    ],
                },
                "status": {
                    "currentReplicas": 2,
                    "currentMetrics": [
                        {"type": "Resource", "resource": {"current": {}}},
                        {"type": "Resource", "resource": {"name": "cpu", "current": {"averageUtilization": 7}}},
                    ],
                },
            },
            {
                "Reference": "Deployment/web",
                "Targets": "cpu: 7%/50%, memory: <unknown>/1Gi + 1 more...",
                "MinPods": "<unset>",
                "MaxPods": 3,
                "Replicas": 2,
            },
        ),
        (
            RC,
            {"spec": {"replicas": 3, "selector": {"app": "web"}}, "status": {"replicas": 2}},
            {"Desired": 3, "Current": 2, "Ready": 0, "Selector": "app=web"},
        ),
        ("PodTemplate", {"template": {"metadata": {"labels": {"app": "web"}}}}, {"Pod Labels": "app=web"}),
        ("RuntimeClass", {"handler": "crun"}, {"Handler": "crun"}),
        (
            "PodDisruptionBudget",
            {"spec": {"maxUnavailable": 0}, "status": {"disruptionsAllowed": 1}},
            {"Min Available": "N/A", "Max Unavailable": "0", "Allowed Disruptions": 1},
        ),
    ],
)
def test_table_columns(kind: str, fields: dict[str, Any], expected: dict[str, Cell]) -> None:
    cells = kinds.by_name(kind).row(codec.from_builtins(kind, {"metadata": {"name": "x"}, **fields}), NOW)
    shown = dict(zip((column.name for column in kinds.by_name(kind).columns), cells, strict=True))
    assert {name: shown[name] for name in expected} == expected
