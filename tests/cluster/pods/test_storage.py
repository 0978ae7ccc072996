"""Tests of pods that exceed their ephemeral storage limits."""

from __future__ import annotations

from typing import Any

import pytest

from tests.cluster.cluster import Cluster
from tests.cluster.manifests import FOR_EVER, container, pod
from tests.cluster.pods.helpers import has_ended
from tests.cluster.space import Space

LIMIT = {"limits": {"ephemeral-storage": "4Mi"}}
WRITE = "dd if=/dev/zero of={} bs=1M count=8; " + FOR_EVER
PODS: dict[str, tuple[dict[str, Any], dict[str, Any], str]] = {
    "writes": (container(WRITE.format("/file"), resources=LIMIT), {}, "total limit of containers 4Mi"),
    "logs": (
        container(
            "i=0; while [ $i -lt 60000 ]; do i=$((i+1)); echo line-$i-" + "x" * 100 + "; done; " + FOR_EVER,
            resources=LIMIT,
        ),
        {},
        "total limit of containers 4Mi",
    ),
    "fills": (
        container(WRITE.format("/scratch/file"), volumeMounts=[{"name": "scratch", "mountPath": "/scratch"}]),
        {"volumes": [{"name": "scratch", "emptyDir": {"sizeLimit": "4Mi"}}]},
        'Usage of EmptyDir volume "scratch" exceeds the limit "4Mi"',
    ),
}


@pytest.fixture(scope="module")
def written(shared_cluster: Cluster, here: Space) -> None:
    for name, (own, spec, _) in PODS.items():
        here.create(pod(name, own, **spec))
    here.create(pod("modest", container("dd if=/dev/zero of=/file bs=1M count=2; " + FOR_EVER, resources=LIMIT)))


@pytest.mark.parametrize("name", PODS)
def test_a_pod_that_writes_more_than_its_limit_is_evicted(
    cluster: Cluster, here: Space, written: None, name: str
) -> None:
    done = here.pod_when(name, "has finished", has_ended)
    assert (done["status"]["phase"], done["status"]["reason"]) == ("Failed", "Evicted")
    assert PODS[name][2] in done["status"]["message"]


def test_pod_within_its_limit_keeps_running(cluster: Cluster, here: Space, written: None) -> None:
    modest = here.pod_when("modest", "has started", lambda pod: pod["status"]["phase"] != "Pending")
    assert modest["status"]["phase"] == "Running"
