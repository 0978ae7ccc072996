"""Tests that no pod of a user gets more of a busy node's CPU than the ingress proxy."""

from __future__ import annotations

import pytest

from tests.cluster import containers
from tests.cluster.api import is_live
from tests.cluster.cluster import Cluster
from tests.cluster.ingress.conftest import PROXIES
from tests.cluster.manifests import container, pod
from tests.cluster.space import space


@pytest.mark.cannot("starve the ingress proxy of CPU")
def test_proxy_outweighs_a_pod_that_requests_a_whole_cpu(ingress_on: Cluster) -> None:
    worker = ingress_on.workers[0]
    (proxy,) = (each for each in ingress_on.api.items(PROXIES) if each["spec"]["nodeName"] == worker.name)
    with space(ingress_on.api, "cpu-weight") as here:
        here.create(pod("greedy", container(resources={"requests": {"cpu": "1"}}), nodeName=worker.name))
        greedy = here.pod_when("greedy", "runs", is_live)
        ours, theirs = (containers.cpu_weight(worker, containers.only(worker, each)) for each in (proxy, greedy))
    assert round(ours / theirs) == 8
    assert not proxy["spec"]["containers"][0].get("resources"), "a request would reserve CPU that pods may need"
