"""Tests that no request fails while pods terminate, even if they exit on SIGTERM and have no preStop hook."""

from __future__ import annotations

from collections.abc import Iterator
from typing import Any

import pytest

from tests.cluster.api import until
from tests.cluster.cluster import Cluster
from tests.cluster.lab.registry import WEB2
from tests.cluster.manifests import deployment, service, web_container
from tests.cluster.services.conftest import ABRUPT, outside_address
from tests.cluster.services.load import Asked, load
from tests.cluster.space import Space
from tests.cluster.traffic import answering


@pytest.fixture
def abrupt(cluster: Cluster, here: Space) -> Iterator[Space]:
    """Create the Deployment and Service ``abrupt``, reached by cluster address, node port and load balancer."""
    containers = [web_container(**ABRUPT)]
    here.create(
        deployment("abrupt", replicas=3, containers=containers, terminationGracePeriodSeconds=30),  # the default
        service("abrupt", type="LoadBalancer"),
    )
    names = {pod["metadata"]["name"] for pod in here.live_pods("abrupt", 3)}
    for address in _addresses(cluster, here):  # the nodes update their rules after the API reports the pods as ready
        until(
            f"{address} responds",
            lambda address=address: answering(cluster.workers[0], address, 1),  # type: ignore[misc]
            holds=lambda responders: responders <= names,
        )
    yield here
    here.delete("Deployment", "abrupt")
    here.delete("Service", "abrupt")
    here.live_pods("abrupt", 0)  # the next test selects its pods by the same label


def _addresses(cluster: Cluster, space: Space) -> list[str]:
    spec: dict[str, Any] = space.get("Service", "abrupt")["spec"]
    node_ports = [f"{worker.ip}:{spec['ports'][0]['nodePort']}" for worker in cluster.workers]
    return [spec["clusterIP"], outside_address(space, "abrupt"), *node_ports]


def _none_failed(results: Asked) -> None:
    assert not results.failed, f"{len(results.failed)} of {results.sent}: {results.failed[:5]}"


def test_no_request_fails_while_a_deployment_is_updated_and_scaled_down(cluster: Cluster, abrupt: Space) -> None:
    with load(cluster.workers[0], *_addresses(cluster, abrupt)) as results:
        cluster.kubectl("set", "image", "-n", abrupt.name, "deployment/abrupt", f"web={WEB2}")
        cluster.kubectl("rollout", "status", "-n", abrupt.name, "deployment/abrupt", "--timeout=60s")
        abrupt.patch("Deployment", "abrupt", {"spec": {"replicas": 1}})
        abrupt.live_pods("abrupt", 1)
        until("one endpoint is left", lambda: abrupt.backends("abrupt"), holds=lambda found: len(found) == 1)
    _none_failed(results)


def test_no_request_fails_while_a_node_is_drained(cluster: Cluster, abrupt: Space) -> None:
    try:
        with load(cluster.workers[0], *_addresses(cluster, abrupt)) as results:
            drain = ("drain", "w2", "--ignore-daemonsets", "--delete-emptydir-data", "--force", "--timeout=60s")
            cluster.kubectl(*drain)
            pods = abrupt.live_pods("abrupt", 3)
            assert {pod["spec"]["nodeName"] for pod in pods} == {"w1"}
    finally:
        cluster.kubectl("uncordon", "w2")
    _none_failed(results)
