"""Tests of Pod Security admission for pods that users and controllers create."""

from __future__ import annotations

import json
from collections.abc import Iterator

import pytest

from tests.cluster.api import Refused, until
from tests.cluster.cluster import Cluster
from tests.cluster.manifests import container, deployment, pod
from tests.cluster.space import Space, space

LABEL = "pod-security.kubernetes.io/enforce"
SAFE = {
    "allowPrivilegeEscalation": False,
    "capabilities": {"drop": ["ALL"]},
    "runAsNonRoot": True,
    "runAsUser": 1000,
    "seccompProfile": {"type": "RuntimeDefault"},
}


@pytest.fixture(scope="module")
def guarded(shared_cluster: Cluster) -> Iterator[Space]:
    with space(shared_cluster.api, "guarded") as namespace:
        shared_cluster.kubectl("label", "namespace", "guarded", f"{LABEL}=restricted")
        yield namespace


def test_restricted_namespace_admits_only_compliant_pods(cluster: Cluster, guarded: Space) -> None:
    for spec in ({"hostPID": True}, {"volumes": [{"name": "v", "hostPath": {"path": "/"}}]}, {}):
        with pytest.raises(Refused, match='violates PodSecurity "restricted:latest"'):
            guarded.create(pod("unsafe", **spec))
    guarded.create(pod("safe", container("id -u; sleep 60", securityContext=SAFE)))
    guarded.pod_when("safe", "runs", lambda pod: pod["status"].get("phase") == "Running")
    log = until("the pod has logged", lambda: cluster.kubectl("logs", "-n", guarded.name, "safe"), holds=bool)
    assert log == "1000\n"


def test_deployment_reports_violations_until_the_label_is_relaxed(cluster: Cluster, guarded: Space) -> None:
    guarded.create(deployment("web", replicas=1))
    until(
        "an event reports the violation",
        lambda: [each["message"] for each in guarded.objects("Event") if each["reason"] == "FailedCreate"],
        holds=lambda messages: any("violates PodSecurity" in text for text in messages),
    )
    assert guarded.pods("web") == []
    change = {"metadata": {"labels": {LABEL: "baseline"}}}
    cluster.kubectl("patch", "namespace", "guarded", "-p", json.dumps(change))
    guarded.live_pods("web", 1)
