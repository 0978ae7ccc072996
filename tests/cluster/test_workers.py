"""Tests of pods on workers that crash, lose Podman, are partitioned, lose power or cannot reach any master."""

from __future__ import annotations

import os
import signal
from collections.abc import Iterator
from typing import Any

import pytest

from tests.cluster import containers
from tests.cluster.api import NODES, is_live, is_ready, until
from tests.cluster.cluster import Cluster
from tests.cluster.lab import Host
from tests.cluster.lab.registry import BUSYBOX
from tests.cluster.manifests import deployment, pod, service
from tests.cluster.space import Space, space, wait_schedulable
from tests.cluster.traffic import answering, traffic

# Keep the pod bound to an unreachable node for longer than any test runs.
STAYS = [
    {"key": f"node.kubernetes.io/{taint}", "operator": "Exists", "effect": "NoExecute", "tolerationSeconds": 600}
    for taint in ("not-ready", "unreachable")
]


@pytest.fixture
def here(cluster: Cluster, request: pytest.FixtureRequest) -> Iterator[Space]:
    name = request.node.name.removeprefix("test_").replace("_", "-")[:40].strip("-")
    wait_schedulable(cluster.api)
    with space(cluster.api, name) as namespace:
        yield namespace


def node_of(cluster: Cluster, pod: dict[str, Any]) -> Host:
    return cluster.lab[pod["spec"]["nodeName"]]


def on(host: Host, pods: list[dict[str, Any]]) -> set[str]:
    """Return the addresses of the pods that are on this node."""
    return {each["status"]["podIP"] for each in pods if each["spec"]["nodeName"] == host.name}


def node_when(cluster: Cluster, host: Host, *, ready: bool) -> None:
    path = f"{NODES}/{host.name}"
    until(f"node {host.name} is ready: {ready}", lambda: cluster.api.get(path), holds=lambda n: is_ready(n) == ready)


def wait_answering(host: Host, address: str, pods: list[dict[str, Any]]) -> None:
    """Wait until the host's rules for a Service lead to exactly these pods."""
    names = {each["metadata"]["name"] for each in pods}
    until(
        f"all pods respond on {host.name}",
        lambda: answering(host, address),
        holds=lambda responding: responding == names,
        seconds=60,
    )


def restarts(pod: dict[str, Any]) -> list[int]:
    return [status["restartCount"] for status in pod["status"]["containerStatuses"]]


def test_restarted_worker_adopts_its_pods_untouched(cluster: Cluster, here: Space) -> None:
    w1, w2 = cluster.workers
    here.create(deployment("web", replicas=4), service("web"))
    pods = here.live_pods("web", 4)
    w1.run(["podman", "run", "-d", "--name=foreign", "--network=none", BUSYBOX, "sleep", "600"])
    mine, foreign = on(w1, pods), w1.run(["podman", "ps", "-q", "--filter=name=foreign"]).stdout
    before = containers.running(w1)
    assert {each.pod_uid for each in before} >= {each["metadata"]["uid"] for each in pods if on(w1, [each])}
    victim = next(each for each in pods if on(w1, [each]))
    wait_answering(w2, here.address("web"), pods)
    with traffic(w2, here.address("web")) as requests:
        cluster.kill("w1", "worker")
        assert containers.running(w1) == before
        cluster.start_worker("w1")
        node_when(cluster, w1, ready=True)
        # Changes after the restart are reconciled as before.
        here.patch("Pod", victim["metadata"]["name"], {"metadata": {"annotations": {"seen": "yes"}}})
    assert requests.sent and not requests.failed
    assert containers.running(w1) == before
    now = here.live_pods("web", 4)
    assert on(w1, now) == mine and [restarts(each) for each in now] == [[0]] * 4
    assert w1.run(["podman", "ps", "-q", "--filter=name=foreign"]).stdout == foreign != ""
    containers.kill(w1, containers.only(w1, victim))
    here.pod_when(victim["metadata"]["name"], "is restarted", lambda p: is_live(p) and restarts(p) == [1])
    w1.run(["podman", "rm", "-f", "-t", "0", "foreign"])


def test_exit_during_worker_downtime_is_detected_on_restart(cluster: Cluster, here: Space) -> None:
    here.create(pod("dies", nodeName="w1"), pod("lives", nodeName="w1"))
    dies, lives = (here.pod_when(name, "runs", is_live) for name in ("dies", "lives"))
    w1 = cluster.lab["w1"]
    before = containers.only(w1, lives)
    cluster.kill("w1", "worker")
    containers.kill(w1, containers.only(w1, dies))
    here.create(pod("new", nodeName="w1"))
    cluster.start_worker("w1")
    again = here.pod_when("dies", "runs again", lambda p: is_live(p) and restarts(p) == [1])
    ended = again["status"]["containerStatuses"][0]["lastState"]["terminated"]
    assert (ended["exitCode"], ended["reason"]) == (137, "Error")
    here.pod_when("new", "runs", is_live)
    assert containers.only(w1, lives) == before


def test_pods_removed_from_podman_follow_their_restart_policy(cluster: Cluster, here: Space) -> None:
    w1 = cluster.lab["w1"]
    here.create(pod("once", nodeName="w1", restartPolicy="Never"), pod("always", nodeName="w1"))
    once, always = (here.pod_when(name, "runs", is_live) for name in ("once", "always"))

    def remove(kind: str, victim: dict[str, Any]) -> None:
        listing = f"podman {kind} ls -q --filter label=io.orchestr8.pod.uid={victim['metadata']['uid']}"
        w1.run(["sh", "-c", f"podman {kind} rm -f -t 0 $({listing})"])

    remove("pod", always)
    here.pod_when("always", "runs again", lambda p: is_live(p) and restarts(p) == [1])
    cluster.stop("w1", "worker")
    remove("container", once)
    cluster.start_worker("w1")
    failed = here.pod_when("once", "has failed", lambda p: p["status"]["phase"] == "Failed")
    ended = failed["status"]["containerStatuses"][0]["state"]["terminated"]
    assert (ended["exitCode"], ended["reason"]) == (137, "ContainerStatusUnknown")
    assert "Failed" not in here.events("always")


def test_containers_survive_a_podman_service_crash(cluster: Cluster, here: Space) -> None:
    w1 = cluster.lab["w1"]
    here.create(pod("before", nodeName="w1"))
    lives = here.pod_when("before", "runs", is_live)
    before = containers.only(w1, lives)
    old = containers.podman_service_pid(w1)
    os.kill(old, signal.SIGKILL)
    here.create(pod("after", nodeName="w1"))
    here.pod_when("after", "runs", is_live)
    assert containers.podman_service_pid(w1) != old
    assert containers.only(w1, lives) == before
    assert restarts(here.get("Pod", "before")) == [0]
    assert is_ready(cluster.api.get(f"{NODES}/w1"))


def test_pods_are_rescheduled_after_a_worker_loses_power(cluster: Cluster, here: Space) -> None:
    here.create(deployment("web", replicas=3), service("web"))
    pods = here.live_pods("web", 3)
    survivor, lost = cluster.workers
    assert on(survivor, pods) and on(lost, pods), "the pods are spread over both"
    gone = {each["metadata"]["uid"] for each in pods if on(lost, [each])}
    lost.power_off()
    node_when(cluster, lost, ready=False)
    until("its pods get no traffic", lambda: here.backends("web"), holds=lambda ips: ips and not ips & on(lost, pods))
    now = here.live_pods("web", 3)
    assert len(on(survivor, now)) == 3 and on(survivor, pods) < on(survivor, now), "the surviving pods are not moved"
    here.backends_when("web", on(survivor, now))
    wait_answering(survivor, here.address("web"), now)
    with traffic(survivor, here.address("web")) as requests:
        lost.boot()
        cluster.start_worker(lost.name)
        node_when(cluster, lost, ready=True)
        until(
            "the containers of the evicted pods are removed",
            lambda: lost.run(["podman", "ps", "-a", "--format={{.Labels}}"]).stdout,
            holds=lambda labels: not any(uid in labels for uid in gone),
        )
        wait_schedulable(cluster.api)
        cluster.kubectl("scale", "-n", here.name, "deployment/web", "--replicas=5")
        assert on(lost, here.live_pods("web", 5)), "the rebooted worker gets new pods"
    assert requests.sent and not requests.failed


def test_reconnected_worker_stops_stale_pods_before_starting_new_ones(cluster: Cluster, here: Space) -> None:
    away, other = cluster.workers
    here.create(deployment("web", replicas=2), pod("stays", nodeName=away.name, tolerations=STAYS))
    pods, stays = here.live_pods("web", 2), here.pod_when("stays", "runs", is_live)
    old, kept = containers.running(away), containers.only(away, stays)
    lost = {each["metadata"]["uid"] for each in pods if on(away, [each])}
    assert lost
    cluster.lab.isolate(away.name)
    node_when(cluster, away, ready=False)
    until(
        "the pods of the isolated worker are evicted",
        lambda: {each["metadata"]["uid"] for each in here.pods("web")},
        holds=lambda uids: not uids & lost,
        seconds=60,
    )
    now = here.live_pods("web", 2)
    assert len(on(other, now)) == 2
    assert containers.running(away) == old, "the isolated worker keeps its containers running"
    assert cluster.lab.fault_packets(away.name) > 0
    here.create(pod("new", nodeName=away.name, tolerations=STAYS))
    cluster.lab.heal()
    new = here.pod_when("new", "runs", is_live)
    events = [
        (event["Status"], event["Attributes"].get("io.orchestr8.pod.uid"))
        for event in containers.podman_events(away)
        if event["Attributes"].get("io.orchestr8.container.name")
    ]
    exits = [events.index(("died", uid)) for uid in lost]
    assert max(exits) < events.index(("start", new["metadata"]["uid"]))
    assert containers.only(away, stays) == kept
    assert restarts(here.get("Pod", "stays")) == [0]


def test_briefly_partitioned_worker_keeps_its_pods(cluster: Cluster, here: Space) -> None:
    away, _ = cluster.workers
    here.create(deployment("web", replicas=2, tolerations=STAYS), service("web"))
    pods = here.live_pods("web", 2)
    everywhere = {each["status"]["podIP"] for each in pods}
    here.backends_when("web", everywhere)
    before = containers.running(away)
    cluster.lab.isolate(away.name)
    node_when(cluster, away, ready=False)
    here.backends_when("web", everywhere - on(away, pods))
    cluster.lab.heal()
    node_when(cluster, away, ready=True)
    here.backends_when("web", everywhere)
    assert {each["metadata"]["uid"] for each in here.live_pods("web", 2)} == {each["metadata"]["uid"] for each in pods}
    assert containers.running(away) == before


def test_workers_serve_and_start_their_pods_without_any_master(cluster: Cluster, here: Space) -> None:
    here.create(deployment("web", replicas=4), service("web"))
    pods = here.live_pods("web", 4)
    here.backends_when("web", {each["status"]["podIP"] for each in pods})
    address = here.address("web")
    for worker in cluster.workers:
        wait_answering(worker, address, pods)
    stays, reboots = cluster.workers
    untouched = containers.running(stays)
    for master in cluster.masters:
        cluster.kill(master.name, "master")
    everybody = {each["metadata"]["name"] for each in pods}
    with traffic(stays, address) as requests:
        for worker in cluster.workers:
            assert answering(worker, address, 40) == everybody
    assert requests.sent and not requests.failed
    victim = next(each for each in pods if on(stays, [each]))
    old = containers.only(stays, victim)
    containers.kill(stays, old)
    until(
        "the killed container is restarted",
        lambda: containers.running(stays, victim),
        holds=lambda running: running and old not in running,
    )
    reboots.power_off()
    reboots.boot()
    cluster.start_worker(reboots.name)
    wanted = {each["metadata"]["uid"] for each in pods if on(reboots, [each])}
    until(
        "the rebooted worker restarts its pods",
        lambda: {each.pod_uid for each in containers.running(reboots)},
        holds=lambda uids: wanted <= uids,
        seconds=60,
    )
    for worker in cluster.workers:
        wait_answering(worker, address, pods)
    cluster.repair()
    now = here.live_pods("web", 4)
    assert {each["metadata"]["uid"] for each in now} == {each["metadata"]["uid"] for each in pods}
    assert containers.running(stays) - untouched == containers.running(stays, victim)
