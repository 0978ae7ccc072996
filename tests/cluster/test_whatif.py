"""Tests that the predictions of `orchestr8 whatif` match what the cluster then does."""

import json
from collections import Counter

import pytest

from tests.cluster.api import is_live, until
from tests.cluster.manifests import container, deployment, service
from tests.cluster.space import space as new_space

QUICK = [container("trap exit TERM; sleep 1000000 & wait")]


def placement(space):
    """Count the pods per app and node. Return None while any pod is starting or terminating."""
    pods = space.objects("Pod")
    if any("nodeName" in pod["spec"] and not is_live(pod) for pod in pods):
        return None
    return Counter((pod["metadata"]["labels"]["app"], pod["spec"].get("nodeName", "")) for pod in pods)


def predict(cluster, space, *question):
    outcome = json.loads(cluster.cli("whatif", *question, "-n", space.name, "-o", "json", check=False))
    counts = until("no pod is starting or terminating", lambda: placement(space), holds=bool, seconds=60)
    for pod in (each for each in outcome["pods"] if each["namespace"] == space.name):
        app = pod["owner"].rpartition("/")[2]
        counts[app, pod["fromNode"]] -= bool(pod["fromNode"])
        counts[app, pod["node"]] += 1
    return outcome, +counts


@pytest.fixture
def space(cluster):
    with new_space(cluster.api, "whatif") as namespace:
        yield namespace


def test_scale_up_and_drain_match_the_prediction(cluster, space):
    pinned = deployment("pinned", replicas=1, containers=QUICK, nodeSelector={"kubernetes.io/hostname": "w1"})
    space.create(pinned, deployment("web", replicas=1, containers=QUICK), service("pinned"), service("web"))
    space.live_pods("pinned", 1)
    space.live_pods("web", 1)

    _, expected = predict(cluster, space, "add", "2", "web")
    cluster.cli("scale", "deploy/web", "--replicas=3", "-n", space.name)
    space.live_pods("web", 3)
    assert placement(space) == expected

    until("the Service has its endpoint", lambda: space.backends("pinned"), holds=bool, seconds=60)
    outcome, expected = predict(cluster, space, "drain", "w1")
    assert expected == {("web", "w2"): 3, ("pinned", ""): 1}
    (waiting,) = (pod for pod in outcome["pods"] if pod["fate"] == "waits" and pod["namespace"] == space.name)
    assert [each["name"] for each in outcome["services"] if each["namespace"] == space.name] == ["pinned"]
    try:
        cluster.cli("drain", "w1", "--pod-selector", "app in (web, pinned)")
        until(
            "the placement matches the prediction",
            lambda: placement(space),
            holds=lambda counts: counts == expected,
            seconds=60,
        )
        space.backends_when("pinned", set())
        until(
            "the pending pod reports the predicted reason",
            lambda: json.dumps([pod["status"] for pod in space.pods("pinned")], ensure_ascii=False),
            holds=lambda status: waiting["reason"] in status,
        )
    finally:
        cluster.cli("uncordon", "w1")
