"""Tests that watches, controllers, nodes and pods survive the loss of masters.

tests/cluster/faults/ checks that acknowledged writes survive it, and covers frozen and partitioned masters.
"""

from __future__ import annotations

from collections.abc import Iterator
from typing import Any

import pytest

from tests.cluster import containers
from tests.cluster.api import NODES, Unreachable, is_ready, until
from tests.cluster.cluster import API_PORT, Cluster
from tests.cluster.lab import Host
from tests.cluster.manifests import config_map, deployment, service
from tests.cluster.space import Space, space
from tests.cluster.traffic import answering, traffic
from tests.cluster.watcher import Watcher, watching

pytestmark = pytest.mark.three_masters


@pytest.fixture(scope="module")
def here(shared_cluster: Cluster) -> Iterator[Space]:
    """Yield a namespace with a Service of three pods that runs throughout this module."""
    with space(shared_cluster.api, "masters") as namespace:
        namespace.create(deployment("web", replicas=3), service("web"))
        namespace.live_pods("web", 3)
        address = namespace.address("web")
        until(
            "both workers reach the Service",
            lambda: {name for worker in shared_cluster.workers for name in answering(worker, address, 4)},
            holds=lambda names: "" not in names,
        )
        yield namespace


def others(cluster: Cluster, leader: str) -> list[Host]:
    return [master for master in cluster.masters if master.name != leader]


def web_containers(cluster: Cluster, here: Space) -> set[containers.Container]:
    pods = {pod["metadata"]["uid"] for pod in here.live_pods("web", 3)}
    found = {each for worker in cluster.workers for each in containers.running(worker) if each.pod_uid in pods}
    assert {each.pod_uid for each in found} == pods
    return found


def test_watches_pods_and_controllers_survive_the_death_of_the_leader(cluster: Cluster, here: Space) -> None:
    here.create(deployment("scaled", replicas=1), service("scaled"))
    here.live_pods("scaled", 1)
    before = web_containers(cluster, here)
    leader = cluster.leader()
    survivor = others(cluster, leader)[0]
    with (
        watching(cluster.api, survivor, here.path("ConfigMap")) as watcher,
        traffic(cluster.workers[0], here.address("web")) as requests,
    ):
        cluster.kill(leader, "master")
        here.create_with_retry(config_map("after-the-leader"))
        until("another master leads", cluster.leader, holds=lambda name: name != leader, seconds=60)
        until(
            "the watch delivers the write", watcher.names, holds=lambda names: "after-the-leader" in names, seconds=60
        )
        assert not watcher.ended, "the watch ended, so its client would have to list again"
    assert requests.sent and not requests.failed

    living = f"--server=https://{survivor.ip}:{API_PORT}"  # the kubeconfig may point to the dead master
    cluster.kubectl(living, "scale", "-n", here.name, "deployment/scaled", "--replicas=3", timeout_seconds=90)
    here.backends_when("scaled", {pod["status"]["podIP"] for pod in here.live_pods("scaled", 3)})
    here.delete("Deployment", "scaled")
    until("the pods are gone", lambda: here.pods("scaled"), holds=lambda pods: not pods, seconds=60)
    cluster.repair()
    assert web_containers(cluster, here) == before


def test_stopped_master_closes_watches_cleanly_and_they_resume_elsewhere(cluster: Cluster, here: Space) -> None:
    leader = cluster.leader()
    with watching(cluster.api, cluster.lab[leader], here.path("ConfigMap")) as watcher:
        here.create(config_map("before-the-stop"))
        until("the watch delivers the write", watcher.names, holds=lambda names: "before-the-stop" in names)
        cluster.stop(leader, "master")
        until("the watch has ended", lambda: watcher.ended, holds=bool)
    assert watcher.ended == "the server ended it", "the watch was aborted, which clients treat as an error"
    here.create_with_retry(config_map("after-the-stop"))
    resumed = Watcher(cluster.api, others(cluster, leader)[0], here.path("ConfigMap"), str(watcher.revisions()[-1]))
    try:
        until("the resumed watch delivers an event", resumed.names, holds=bool)
    finally:
        resumed.close()
    assert resumed.names() == ["after-the-stop"]


def test_nodes_and_pods_survive_an_outage_of_all_masters(cluster: Cluster, here: Space) -> None:
    before = web_containers(cluster, here)
    ready_since = {node["metadata"]["name"]: _ready_since(node) for node in cluster.api.items(NODES)}
    with traffic(cluster.workers[1], here.address("web")) as requests:
        for master in cluster.masters:
            cluster.kill(master.name, "master")
        until("no master responds", lambda: _answers(cluster), holds=lambda anybody: not anybody)
        cluster.repair()
        here.create_with_retry(config_map("after-the-outage"))
    assert requests.sent and not requests.failed
    assert ready_since == {node["metadata"]["name"]: _ready_since(node) for node in cluster.api.items(NODES)}
    assert web_containers(cluster, here) == before


def _answers(cluster: Cluster) -> bool:
    try:
        cluster.status()
    except Unreachable:
        return False
    return True


def _ready_since(node: dict[str, Any]) -> str:
    """Return when the node became ready, or a message if it is not ready."""
    (ready,) = [each for each in node["status"]["conditions"] if each["type"] == "Ready"]
    return str(ready["lastTransitionTime"]) if is_ready(node) else f"not ready: {ready}"
