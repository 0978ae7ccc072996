"""Tests that a host stops its pods in order at shutdown, and restarts them after a reboot or power cut."""

from __future__ import annotations

from functools import partial

from tests.cluster import containers
from tests.cluster.api import NODES, is_live, is_ready, until
from tests.cluster.cluster import ORCHESTR8, Cluster
from tests.cluster.manifests import STAYS, container, pod
from tests.cluster.pressure.conftest import SetNodes
from tests.cluster.space import Object, Space
from tests.support.cluster.pressure.pod_removal import gone

VOLUMES = [{"name": "scratch", "emptyDir": {}}]
MOUNTS = [{"name": "scratch", "mountPath": "/scratch"}]
KEEPS = "trap 'exit 0' TERM; echo $(cat /scratch/lives | wc -l) >>/scratch/lives; while true; do sleep 0.1; done"


def restarts(pod: Object) -> list[int]:
    return [each["restartCount"] for each in pod["status"]["containerStatuses"]]


def runs_again(here: Space, name: str, lives: int) -> Object:
    """Wait until the pod is ready and its container has restarted ``lives`` times, and return the pod."""

    def life() -> tuple[bool, list[int], str]:
        pod = here.get("Pod", name)
        messages = [event["message"] for event in here.objects("Event") if event["involvedObject"]["name"] == name]
        return is_live(pod), restarts(pod), f"{pod['status']} {messages}"

    until(f"{name} runs again", life, holds=lambda seen: seen[:2] == (True, [lives]), seconds=60)
    return here.get("Pod", name)


def test_pods_stop_in_order_and_come_back_with_uid_volume_and_address(
    cluster: Cluster, here: Space, set_nodes: SetNodes
) -> None:
    w1 = cluster.lab["w1"]
    set_nodes(shutdownGracePeriod="10s", shutdownGracePeriodCriticalPods="5s")
    proxy = {**container(KEEPS, name="proxy"), "restartPolicy": "Always"}
    common = {"nodeName": "w1", "tolerations": STAYS, "volumes": VOLUMES}
    here.create(
        pod("web", container(KEEPS, volumeMounts=MOUNTS), initContainers=[{**proxy, "volumeMounts": MOUNTS}], **common),
        pod("dns", container(KEEPS, volumeMounts=MOUNTS), priorityClassName="system-node-critical", **common),
    )
    before = {name: here.pod_when(name, "runs", is_live) for name in ("web", "dns")}
    output = w1.run([ORCHESTR8, "worker", "stop", "--shutdown"]).stdout
    assert "and so did its pods" in output
    assert containers.running(w1) == set()
    cluster.processes.pop("w1-worker").wait(timeout=30)
    node = until("w1 is not ready", lambda: cluster.api.get(f"{NODES}/w1"), holds=lambda n: not is_ready(n))
    ready = next(each for each in node["status"]["conditions"] if each["type"] == "Ready")
    assert ready["status"] in ("False", "Unknown") and ready["reason"] in ("NodeShutdown", "NodeStatusUnknown")
    exits = {
        (event["Attributes"]["io.orchestr8.pod.uid"], event["Attributes"]["io.orchestr8.container.name"]): number
        for number, event in enumerate(containers.podman_events(w1))
        if event["Status"] == "died" and event["Attributes"].get("io.orchestr8.container.name")
    }
    web, dns = (before[name]["metadata"]["uid"] for name in ("web", "dns"))
    assert exits[web, "main"] < exits[web, "proxy"] < exits[dns, "main"]
    w1.power_off()
    w1.boot()
    cluster.start_worker("w1")
    for name, old in before.items():
        now = runs_again(here, name, 1)
        assert now["metadata"]["uid"] == old["metadata"]["uid"] and now["status"]["podIP"] == old["status"]["podIP"]
        until(
            "the volume has the lines from before and after the reboot",
            partial(cluster.kubectl, "exec", "-n", here.name, name, "-c", "main", "--", "cat", "/scratch/lives"),
            holds=lambda text: len(text.splitlines()) >= 2,
        )
    until("w1 is ready", lambda: cluster.api.get(f"{NODES}/w1"), holds=is_ready)
    # A power cut has the same result as a shutdown.
    w1.power_off()
    w1.boot()
    cluster.start_worker("w1")
    for name, old in before.items():
        now = runs_again(here, name, 2)
        assert now["metadata"]["uid"] == old["metadata"]["uid"] and now["status"]["podIP"] == old["status"]["podIP"]
    for name in before:
        here.delete("Pod", name)
    gone(here, *before)


def test_stopping_the_worker_leaves_pods_running(cluster: Cluster, here: Space) -> None:
    w1 = cluster.lab["w1"]
    here.create(pod("stays", nodeName="w1", tolerations=STAYS))
    lives = here.pod_when("stays", "runs", is_live)
    before = containers.only(w1, lives)
    assert "its pods keep running" in w1.run([ORCHESTR8, "worker", "stop"]).stdout
    cluster.processes.pop("w1-worker").wait(timeout=30)
    assert containers.only(w1, lives) == before
    cluster.start_worker("w1")
    until("w1 is ready", lambda: cluster.api.get(f"{NODES}/w1"), holds=is_ready)
    assert containers.only(w1, lives) == before and restarts(here.get("Pod", "stays")) == [0]
    here.delete("Pod", "stays")
