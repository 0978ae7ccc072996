"""Tests of worker faults: short and long partitions, a frozen worker, and a dead or hung Podman."""

from __future__ import annotations

import json
import os
import signal
import time
from collections.abc import Iterator, Mapping
from contextlib import contextmanager
from typing import Any

import pytest

from tests.cluster import containers
from tests.cluster.api import NODES, is_live, is_ready, until
from tests.cluster.cluster import Cluster
from tests.cluster.manifests import deployment, pod, service, stateful_set
from tests.cluster.space import Space, space, wait_schedulable
from tests.cluster.traffic import traffic
from tests.support.cluster.worker_faults import broken_podman

_SHORT_CUT_SECONDS = 3.0


@pytest.fixture
def here(cluster: Cluster, request: pytest.FixtureRequest) -> Iterator[Space]:
    name = request.node.name.removeprefix("test_").replace("_", "-")[:40].strip("-")
    wait_schedulable(cluster.api)
    with space(cluster.api, name) as namespace:
        yield namespace


def node(cluster: Cluster, name: str) -> dict[str, Any]:
    return cluster.api.get(f"{NODES}/{name}")


def condition(thing: dict[str, Any], kind: str) -> dict[str, Any]:
    matching: dict[str, Any] = next(each for each in thing["status"]["conditions"] if each["type"] == kind)
    return matching


def restarts(thing: dict[str, Any]) -> int:
    count: int = thing["status"]["containerStatuses"][0]["restartCount"]
    return count


def test_partition_shorter_than_the_lease_changes_nothing(cluster: Cluster, here: Space) -> None:
    w1 = cluster.lab["w1"]
    here.create(pod("stays", nodeName="w1"))
    here.pod_when("stays", "runs", is_live)
    running, before = containers.running(w1), node(cluster, "w1")
    with node_settings(cluster, leaseDuration="5m"):  # a slow machine may need more than 5 s to heal and reconnect
        cluster.lab.isolate("w1")
        until("the partition drops packets", lambda: cluster.lab.fault_packets("w1"), holds=bool, step=0.2)
        time.sleep(_SHORT_CUT_SECONDS)  # part of the scenario
        cluster.lab.heal()
        here.patch("Pod", "stays", {"metadata": {"annotations": {"seen": "yes"}}})
        here.create(pod("new", nodeName="w1"))
        here.pod_when("new", "runs", is_live)  # the node has reconnected
    now = node(cluster, "w1")
    kinds = [each["type"] for each in before["status"]["conditions"]]
    assert [condition(now, kind)["lastTransitionTime"] for kind in kinds] == [
        condition(before, kind)["lastTransitionTime"] for kind in kinds
    ]
    assert running <= containers.running(w1)


def test_stateful_pod_is_replaced_only_after_its_node_is_fenced(cluster: Cluster, here: Space) -> None:
    away, other = cluster.workers
    here.create(deployment("web", replicas=2), stateful_set("db", replicas=2))
    here.live_pods("web", 2)
    pods = {each["metadata"]["name"]: each for each in here.live_pods("db", 2)}
    mine = [name for name, each in pods.items() if each["spec"]["nodeName"] == away.name]
    assert mine, "one of the set's pods is on each node"
    name = mine[0]
    kept = containers.only(away, pods[name])
    cluster.lab.isolate(away.name)
    # The Deployment's pod is replaced, so the node counts as lost, but the StatefulSet's pod is still not re-created.
    until(
        "both pods of the Deployment run on the other node",
        lambda: [each for each in here.pods("web") if each["spec"].get("nodeName") == other.name and is_live(each)],
        holds=lambda live: len(live) == 2,
        seconds=60,
    )
    terminating = here.pod_when(name, "is terminating", lambda p: "deletionTimestamp" in p["metadata"])
    assert terminating["metadata"]["uid"] == pods[name]["metadata"]["uid"]
    assert containers.only(away, pods[name]) == kept, "the pod keeps running on the isolated node"
    cluster.cli("node", "fence", other.name, check=False)
    assert "spec" not in node(cluster, other.name) or not node(cluster, other.name)["spec"].get("taints"), (
        "a Ready node cannot be fenced"
    )
    cluster.cli("node", "fence", away.name)
    again = here.pod_when(name, "runs elsewhere", lambda p: is_live(p) and p["spec"]["nodeName"] == other.name)
    assert again["metadata"]["uid"] != pods[name]["metadata"]["uid"]
    assert cluster.lab.fault_packets(away.name) > 0
    cluster.lab.heal()
    cluster.cli("node", "unfence", away.name)
    until(
        f"{away.name} has stopped the old pod",
        lambda: containers.running(away, pods[name]),
        holds=lambda left: not left,
    )
    cluster.wait_nodes()
    here.live_pods("db", 2)


@contextmanager
def frozen(cluster: Cluster, *names: str) -> Iterator[None]:
    """Stop these processes for the duration of the block. Their hosts' kernels keep responding."""
    try:
        for name in names:
            cluster.processes[name].send_signal(signal.SIGSTOP)
        yield
    finally:
        for name in names:
            cluster.processes[name].send_signal(signal.SIGCONT)


@contextmanager
def node_settings(cluster: Cluster, **settings: str) -> Iterator[None]:
    def put(values: Mapping[str, str | None]) -> None:
        cluster.kubectl(
            "patch",
            "clustersettings",
            "cluster",
            "--type=merge",
            "-p",
            json.dumps({"spec": {"nodes": values}}),
        )

    put(settings)
    try:
        yield
    finally:
        put(dict.fromkeys(settings))


def test_nodes_stay_ready_while_their_workers_and_masters_are_starved(cluster: Cluster, here: Space) -> None:
    def ready_conditions() -> list[tuple[str, str]]:
        found = [condition(node(cluster, each.name), "Ready") for each in cluster.workers]
        return [(each["status"], each["lastTransitionTime"]) for each in found]

    before = ready_conditions()
    with node_settings(cluster, busyLeaseDuration="5m"):  # so that a slow machine cannot fail the test
        with frozen(cluster, *(f"{each.name}-worker" for each in cluster.workers)):
            for _ in range(5):  # too briefly for the masters to restart the leases, and together longer than a lease
                with frozen(cluster, *(f"{each.name}-master" for each in cluster.masters)):
                    time.sleep(0.8)
                time.sleep(1.0)
        here.create(*(pod(each.name, nodeName=each.name) for each in cluster.workers))
        for each in cluster.workers:
            here.pod_when(each.name, "runs", is_live)
        assert ready_conditions() == before


def test_frozen_worker_keeps_its_pods(cluster: Cluster, here: Space) -> None:
    """The kernel still responds. A dead host would lose its pods before the short toleration here expires."""
    starved, _ = cluster.workers
    unreachable = {"key": "node.kubernetes.io/unreachable", "operator": "Exists", "effect": "NoExecute"}
    early = [{**unreachable, "tolerationSeconds": 6}]
    here.create(deployment("web", replicas=2), pod("gives-up", nodeName=starved.name, tolerations=early))
    pods = {each["metadata"]["uid"] for each in here.live_pods("web", 2)}
    here.pod_when("gives-up", "runs", is_live)
    running = containers.running(starved)
    with node_settings(cluster, busyLeaseDuration="8s"), frozen(cluster, f"{starved.name}-worker"):
        until("the node is not ready", lambda: node(cluster, starved.name), holds=lambda n: not is_ready(n))
        until(
            "the pod with the short toleration is evicted",
            lambda: here.objects("Pod"),
            holds=lambda remaining: len(remaining) == len(pods),
        )
        assert {each["metadata"]["uid"] for each in here.pods("web")} == pods
    until("the node is ready again", lambda: node(cluster, starved.name), holds=is_ready)
    assert {each["metadata"]["uid"] for each in here.live_pods("web", 2)} == pods
    assert {each for each in running if each.pod_uid in pods} <= containers.running(starved)


def taints(thing: dict[str, Any]) -> list[str]:
    return [each["effect"] for each in thing.get("spec", {}).get("taints", ())]


def is_slow(reasons: list[str]) -> bool:
    return "RuntimeSlow" in reasons


def test_a_stalled_podman_keeps_new_pods_off_and_leaves_running_pods_alone(cluster: Cluster, here: Space) -> None:
    hung, other = cluster.workers
    not_ready = {"key": "node.kubernetes.io/not-ready", "operator": "Exists", "effect": "NoExecute"}
    stays = pod("stays", nodeName=hung.name, tolerations=[{**not_ready, "tolerationSeconds": 0}])
    # The timeout is much shorter than the stall, which lasts at least 15 s.
    probe = {"exec": {"command": ["true"]}, "periodSeconds": 1, "timeoutSeconds": 6, "failureThreshold": 1}
    stays["spec"]["containers"][0]["livenessProbe"] = probe
    here.create(deployment("web", replicas=2), service("web"), stays)
    pods = here.live_pods("web", 2)
    here.pod_when("stays", "runs", is_live)
    running = containers.running(hung)
    service_pid = containers.podman_service_pid(hung)
    os.kill(service_pid, signal.SIGSTOP)
    try:
        with traffic(other, here.address("web")) as requests:
            slow = until("the node is tainted", lambda: node(cluster, hung.name), holds=taints, seconds=60)
            assert taints(slow) == ["NoSchedule"] and is_ready(slow)
            assert condition(slow, "RuntimeReady")["reason"] == "PodmanSlow"
            until(
                "the status reports RuntimeSlow",
                lambda: [each["reason"] for each in cluster.status()["problems"]],
                holds=is_slow,
            )
            cluster.cli("logs", "stays", "-n", here.name)  # needs no call to Podman
            here.create(pod("new"))
            placed = here.pod_when("new", "runs", is_live)
            assert placed["spec"]["nodeName"] == other.name
            assert all(is_live(each) for each in here.objects("Pod"))
    finally:
        os.kill(service_pid, signal.SIGCONT)
    assert requests.sent
    assert {each["metadata"]["uid"] for each in here.pods("web")} == {each["metadata"]["uid"] for each in pods}
    until("the taint is removed", lambda: node(cluster, hung.name), holds=lambda n: not taints(n))
    here.create(pod("last", nodeName=hung.name))
    here.pod_when("last", "runs", is_live)
    assert running <= containers.running(hung)
    assert restarts(here.get("Pod", "stays")) == 0


def test_broken_podman_is_reported_and_restarted_once_fixed(cluster: Cluster, here: Space) -> None:
    w1 = cluster.lab["w1"]
    here.create(pod("stays", nodeName="w1"))
    here.pod_when("stays", "runs", is_live)
    running = containers.running(w1)
    service_pids = [containers.podman_service_pid(host) for host in cluster.workers]
    with broken_podman(w1), broken_podman(cluster.lab["w2"]):
        for pid in service_pids:
            os.kill(pid, signal.SIGKILL)
        unfit = until("the node is not ready", lambda: node(cluster, "w1"), holds=lambda n: not is_ready(n), seconds=60)
        assert condition(unfit, "RuntimeReady")["reason"] == "PodmanSilent"
        until(
            "both nodes are down, so neither has a taint that evicts",
            lambda: [node(cluster, host.name) for host in cluster.workers],
            holds=lambda nodes: all(not is_ready(each) and taints(each) == ["NoSchedule"] for each in nodes),
        )
    cluster.wait_nodes()
    assert containers.running(w1) == running
    assert restarts(here.get("Pod", "stays")) == 0


def test_worker_starting_without_podman_reports_it_and_adopts_pods_later(cluster: Cluster, here: Space) -> None:
    w1 = cluster.lab["w1"]
    patient = [{"operator": "Exists"}]  # the worker's startup time is not under test
    here.create(pod("stays", nodeName="w1", tolerations=patient))
    here.pod_when("stays", "runs", is_live)
    running = containers.running(w1)
    with broken_podman(w1):
        os.kill(containers.podman_service_pid(w1), signal.SIGKILL)
        cluster.kill("w1", "worker")
        cluster.start_worker("w1")
        unfit = until(
            "the node reports that Podman is not responding",
            lambda: node(cluster, "w1"),
            holds=lambda n: condition(n, "RuntimeReady")["status"] == "False",
            seconds=60,
        )
        assert condition(unfit, "Ready")["status"] == "False", (
            "the worker reported this; a silent node would be Unknown"
        )
    until("the node is ready again", lambda: node(cluster, "w1"), holds=is_ready, seconds=60)
    assert containers.running(w1) == running
    assert restarts(here.get("Pod", "stays")) == 0
    here.create(pod("last", nodeName="w1"))
    here.pod_when("last", "runs", is_live)
