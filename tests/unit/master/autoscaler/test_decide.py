"""Tests of autoscaler decisions: the replica count, the scaling rate and the status."""

from __future__ import annotations

from typing import Any

import msgspec
import pytest

from orchestr8.api.meta import ManagedFieldsEntry, with_metadata
from orchestr8.api.pods.pod import Container, Pod
from orchestr8.api.workloads.autoscaling import (
    HorizontalPodAutoscaler,
    HorizontalPodAutoscalerBehavior,
    HPAScalingPolicy,
    HPAScalingRules,
)
from orchestr8.api.workloads.replicas import Deployment
from tests.support.autoscaler.decide import Cluster, resource


@pytest.mark.parametrize(
    ("loads", "metrics", "replicas"),
    [
        ((0.5, 0.5), [resource()], 2),
        ((0.54, 0.54), [resource()], 2),  # within the 10% tolerance
        ((0.6, 0.6), [resource()], 3),
        ((1.0, 1.0), [resource()], 4),
        ((0.8, 0.2), [resource()], 2),
        ((1.0, None), [resource()], 2),  # the pod without metrics may be idle
        ((1.0, 1.0), [resource(averageValue="400m")], 5),
        ((1.0, 1.0), [resource(container="web")], 4),
        ((0.5, 0.5), [resource("memory", averageUtilization=25)], 4),
        ((0.5, 0.5), [resource("ephemeral-storage", averageValue="25Mi")], 2),  # this resource is not measured
        ((0.5, 0.5), [resource(), resource("memory", averageUtilization=10)], 6),  # highest wins; at most 4 more pods
        ((0.1, 0.1), [resource("memory", averageValue="25Mi"), resource()], 4),
    ],
)
def test_replica_count_follows_the_load(loads: tuple[float | None, ...], metrics: Any, replicas: int) -> None:
    assert Cluster(*loads, metrics=metrics).replicas_after() == replicas


@pytest.mark.parametrize(
    ("seconds_ago", "ready", "phase", "replicas"),
    [
        (3600, "True", "Running", 4),
        (100, "True", "Running", 4),
        (5, "True", "Running", 2),  # the sample predates the pod's readiness
        (100, "False", "Running", 2),
        (3600, "True", "Pending", 2),
    ],
)
def test_starting_pod_counts_as_idle_when_scaling_up(seconds_ago: int, ready: str, phase: str, replicas: int) -> None:
    cluster = Cluster(1.0, 1.0)
    cluster.starts(1, seconds_ago, ready, phase)
    assert cluster.replicas_after() == replicas


def test_scale_down_waits_for_the_stabilization_window() -> None:
    cluster = Cluster(0.5, 0.5, 0.5, 0.5)
    assert cluster.replicas_after() == 4
    cluster.load(0.1, 0.1, 0.1, 0.1)
    assert cluster.replicas_after(15) == 4
    assert cluster.reported["AbleToScale"] == ("True", "ScaleDownStabilized")
    assert cluster.replicas_after(270) == 4
    assert cluster.replicas_after(30) == 1
    assert cluster.reported["AbleToScale"] == ("True", "SucceededRescale")


def test_pod_without_metrics_counts_as_busy_when_scaling_down() -> None:
    cluster = Cluster(0.1, 0.1, None, behavior=behavior(down=HPAScalingRules(stabilization_window_seconds=0)))
    assert cluster.replicas_after(1) == 3
    cluster.load(0.1, 0.1, 0.1)
    assert cluster.replicas_after(1) == 1


def behavior(up: HPAScalingRules | None = None, down: HPAScalingRules | None = None) -> HorizontalPodAutoscalerBehavior:
    return HorizontalPodAutoscalerBehavior(scale_up=up, scale_down=down)


ONE_A_MINUTE = HPAScalingPolicy(type="Pods", value=1, period_seconds=60)
TWICE_A_MINUTE = HPAScalingPolicy(type="Percent", value=100, period_seconds=60)


@pytest.mark.parametrize(
    ("rules", "after_a_look", "after_half_a_minute", "after_a_minute"),
    [
        ({}, 6, 10, 10),
        ({"policies": (ONE_A_MINUTE,)}, 3, 3, 4),
        ({"policies": (ONE_A_MINUTE, TWICE_A_MINUTE)}, 4, 4, 8),
        ({"policies": (ONE_A_MINUTE, TWICE_A_MINUTE), "select_policy": "Min"}, 3, 3, 4),
        ({"select_policy": "Disabled"}, 2, 2, 2),
        ({"stabilization_window_seconds": 60}, 2, 2, 6),
        ({"tolerance": "9"}, 2, 2, 2),
    ],
)
def test_policies_limit_the_scale_up_rate(
    rules: dict[str, Any], after_a_look: int, after_half_a_minute: int, after_a_minute: int
) -> None:
    cluster = Cluster(4.0, 4.0, behavior=behavior(up=HPAScalingRules(**rules)))
    replicas = [cluster.replicas_after(), cluster.replicas_after(30), cluster.replicas_after(31)]
    assert replicas == [after_a_look, after_half_a_minute, after_a_minute]


@pytest.mark.parametrize(("rules", "expected"), [({"policies": (ONE_A_MINUTE,)}, [3, 3, 2]), ({}, [1, 1, 1])])
def test_policies_limit_the_scale_down_rate(rules: dict[str, Any], expected: list[int]) -> None:
    gentle = HPAScalingRules(stabilization_window_seconds=0, **rules)
    cluster = Cluster(0.01, 0.01, 0.01, 0.01, behavior=behavior(down=gentle))
    assert [cluster.replicas_after(1), cluster.replicas_after(30), cluster.replicas_after(31)] == expected


@pytest.mark.parametrize(
    ("replicas", "spec", "wanted", "conditions"),
    [
        (0, {}, 0, {"ScalingActive": ("False", "ScalingDisabled")}),
        (2, {"max_replicas": 3}, 3, {"ScalingLimited": ("True", "TooManyReplicas")}),
        (12, {}, 10, {"AbleToScale": ("True", "SucceededRescale")}),
        (1, {"min_replicas": 3}, 3, {"AbleToScale": ("True", "SucceededRescale")}),
    ],
)
def test_bounds(replicas: int, spec: dict[str, Any], wanted: int, conditions: dict[str, Any]) -> None:
    cluster = Cluster(1.0, 1.0, replicas=replicas, **spec)
    assert cluster.replicas_after() == wanted
    assert conditions.items() <= cluster.reported.items()


OF_PODS = {
    "type": "Pods",
    "pods": {"metric": {"name": "hits"}, "target": {"type": "AverageValue", "averageValue": "1"}},
}


@pytest.mark.parametrize(
    ("loads", "metrics", "replicas", "reason"),
    [
        ((1.0, 1.0), [OF_PODS], 2, "FailedGetPodsMetric"),
        ((1.0, 1.0), [OF_PODS, resource()], 4, "ValidMetricFound"),
        ((0.01, 0.01), [OF_PODS, resource()], 2, "FailedGetPodsMetric"),  # a missing metric prevents scaling down
        ((None, None), [resource()], 2, "FailedGetResourceMetric"),
        ((1.0, 1.0), [resource(container="x")], 2, "FailedGetContainerResourceMetric"),
    ],
)
def test_unavailable_metrics_are_reported_in_the_status(loads: Any, metrics: Any, replicas: int, reason: str) -> None:
    cluster = Cluster(*loads, metrics=metrics, behavior=behavior(down=HPAScalingRules(stabilization_window_seconds=0)))
    assert cluster.replicas_after(1) == replicas
    assert cluster.reported["ScalingActive"][1] == reason


def test_missing_request_or_workload_is_reported_once() -> None:
    cluster = Cluster(1.0)
    first = cluster.get(Pod, "web-0")
    cluster.change(first, spec={"containers": (Container(name="web", image="web:1"),)})
    (note,) = cluster.look().events
    assert "missing request for cpu in container web of Pod web-0" in note.message
    assert cluster.look().events == ()
    cluster.remove(cluster.get(Deployment, "web"))
    (note,) = cluster.look().events
    assert (note.reason, cluster.reported) == ("FailedGetScale", {"AbleToScale": ("False", "FailedGetScale")})


def test_status_reports_metrics_and_replicas_and_then_stays_unchanged() -> None:
    cluster = Cluster(0.5, 0.5)
    cluster.change(cluster.get(Deployment, "web"), status={"replicas": 2})
    cluster.look()
    status = cluster.get(HorizontalPodAutoscaler, "web").status
    (metric,) = status.current_metrics
    assert metric.resource.current.average_utilization == 50
    assert metric.resource.current.average_value == "500m"
    assert (status.current_replicas, status.desired_replicas, status.last_scale_time) == (2, 2, None)
    assert cluster.look().writes == ()


def test_manual_scaling_counts_towards_the_policies() -> None:
    cluster = Cluster(4.0, 4.0, behavior=behavior(up=HPAScalingRules(policies=(ONE_A_MINUTE,))))
    cluster.loads = [0.5, 0.5]
    assert cluster.replicas_after() == 2
    cluster.change(cluster.get(Deployment, "web"), spec={"replicas": 4})
    cluster.loads = [4.0, 4.0]
    assert cluster.replicas_after(15) == 4


def test_scaling_is_recorded_in_managed_fields() -> None:
    """The autoscaler must own the field, so that an apply that omits ``replicas`` does not reset it."""
    cluster = Cluster(1.0, 1.0)
    applied = ManagedFieldsEntry(
        manager="me", operation="Apply", fields_v1=msgspec.Raw(b'{"f:spec":{"f:replicas":{}}}')
    )
    cluster.put(with_metadata(cluster.get(Deployment, "web"), managed_fields=(applied,)))
    assert cluster.replicas_after() == 4
    (entry,) = cluster.get(Deployment, "web").metadata.managed_fields
    assert (entry.manager, entry.operation, entry.subresource) == ("kube-controller-manager", "Update", "scale")
