"""Tests of how much quota each object uses, and of which pods a quota's scopes match."""

from __future__ import annotations

from datetime import timedelta
from typing import Any

import pytest

from orchestr8.api.cluster.resource_quota import ResourceQuota, ResourceQuotaSpec
from orchestr8.api.machinery import quantity
from orchestr8.api.meta import ObjectMeta, with_metadata
from orchestr8.master.policy.namespace_limits.quota_usage import total_usage, usage_of
from tests.support.controllers.cluster import World
from tests.support.namespace_limits.quota_usage import made, pod, quota


def formatted_usage(obj: Any, *names: str, **spec: Any) -> dict[str, str]:
    amounts = usage_of(World().view, quota(*names, **spec), obj)
    return {name: quantity.format_nanos(name, amount) for name, amount in amounts.items()}


PORTS = [{"port": 80}, {"port": 81, "nodePort": 30001}]
CLAIM = {"resources": {"requests": {"storage": "10Gi"}}, "storageClassName": "gold"}
GOLD = "gold.storageclass.storage.k8s.io"


@pytest.mark.parametrize(
    ("obj", "expected"),
    [
        (pod({"cpu": "500m", "memory": "1Gi"}), {"cpu": "500m", "requests.cpu": "500m", "requests.memory": "1Gi"}),
        (pod(limits={"cpu": "1500m"}), {"requests.cpu": "1500m", "limits.cpu": "1500m", "pods": "1"}),
        (pod(limits={"nvidia.com/gpu": "2"}), {"requests.nvidia.com/gpu": "2", "count/pods": "1"}),
        (pod({"ephemeral-storage": "1Gi"}), {"ephemeral-storage": "1Gi", "requests.ephemeral-storage": "1Gi"}),
        (made("Pod", spec={"containers": []}, status={"phase": "Succeeded"}), {"count/pods": "1"}),
        (made("PersistentVolumeClaim", spec=CLAIM), {"persistentvolumeclaims": "1", "requests.storage": "10Gi"}),
        (
            made("PersistentVolumeClaim", spec=CLAIM),
            {f"{GOLD}/requests.storage": "10Gi", f"{GOLD}/persistentvolumeclaims": "1"},
        ),
        (made("Service", spec={"ports": PORTS}), {"services": "1", "count/services": "1"}),
        (made("Service", spec={"type": "NodePort", "ports": PORTS}), {"services.nodeports": "2"}),
        (
            made("Service", spec={"type": "LoadBalancer", "ports": PORTS}),
            {"services.loadbalancers": "1", "services.nodeports": "2"},
        ),
        (
            made("Service", spec={"type": "LoadBalancer", "ports": PORTS, "allocateLoadBalancerNodePorts": False}),
            {"services.nodeports": "1"},
        ),
        (made("Secret"), {"secrets": "1", "count/secrets": "1"}),
        (made("Deployment"), {"count/deployments.apps": "1"}),
    ],
)
def test_usage_is_computed_for_each_kind_of_object(obj: Any, expected: dict[str, str]) -> None:
    assert formatted_usage(obj, *expected, "count/jobs.batch", "configmaps") == expected


def selector(operator: str, *values: str) -> dict[str, Any]:
    wanted = {"scopeName": "PriorityClass", "operator": operator, "values": values}
    return {"scopeSelector": {"matchExpressions": [wanted]}}


@pytest.mark.conformance(
    "ResourceQuota, quota scope, BestEffort and NotBestEffort scope",
    "ResourceQuota, quota scope, Terminating and NotTerminating scope",
)
@pytest.mark.parametrize(
    ("spec", "matching", "other"),
    [
        ({"scopes": ["BestEffort"]}, pod(), pod({"cpu": "1"})),
        ({"scopes": ["NotBestEffort"]}, pod({"cpu": "1"}), pod()),
        ({"scopes": ["Terminating"]}, pod(activeDeadlineSeconds=5), pod()),
        ({"scopes": ["NotTerminating"]}, pod(), pod(activeDeadlineSeconds=5)),
        ({"scopes": ["PriorityClass"]}, pod(priorityClassName="high"), pod()),
        (selector("In", "high"), pod(priorityClassName="high"), pod(priorityClassName="low")),
        (selector("NotIn", "high"), pod(), pod(priorityClassName="high")),
        (selector("Exists"), pod(priorityClassName="low"), pod()),
        (selector("DoesNotExist"), pod(), pod(priorityClassName="low")),
        ({"scopes": ["BestEffort"], **selector("Exists")}, pod(priorityClassName="low"), pod()),
    ],
)
def test_scoped_quota_counts_only_matching_pods(spec: dict[str, Any], matching: Any, other: Any) -> None:
    assert formatted_usage(matching, "pods", **spec) == {"pods": "1"}
    assert formatted_usage(other, "pods", **spec) == {}


def test_pod_past_its_grace_period_is_not_counted() -> None:
    world = World()
    now = world.now.wall
    world.put(with_metadata(pod(), deletion_timestamp=now, deletion_grace_period_seconds=30))
    counted = ResourceQuota(metadata=ObjectMeta(namespace="default"), spec=ResourceQuotaSpec(hard={"pods": "1"}))
    assert total_usage(world.view, counted, now + timedelta(seconds=29)) == {"pods": 10**9}
    assert total_usage(world.view, counted, now + timedelta(seconds=30)) == {"pods": 0}
