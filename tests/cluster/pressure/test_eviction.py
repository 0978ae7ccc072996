"""Tests of real resource pressure on small hosts: conditions, taints, eviction order and recovery."""

from __future__ import annotations

import json
from collections.abc import Iterator
from typing import Any

import pytest

from tests.cluster.api import NODES, is_live, until
from tests.cluster.cluster import Cluster
from tests.cluster.lab import Host
from tests.cluster.lab.cgroups import is_unified
from tests.cluster.manifests import container, pod
from tests.cluster.pressure import groups
from tests.cluster.pressure.conftest import SetNodes
from tests.cluster.space import Object, Space
from tests.support.cluster.pressure.pod_removal import gone

MIB = 1024**2
GIB = 1024 * MIB
STATE = "/var/lib/orchestr8/worker"
HOLDS = "(head -c {bytes} /dev/zero; sleep 1000) | tail >/dev/null"  # holds this many bytes of memory
SCRATCH = {"volumes": [{"name": "scratch", "emptyDir": {}}]}
AT_SCRATCH = [{"name": "scratch", "mountPath": "/scratch"}]


def condition(cluster: Cluster, node: str, name: str) -> str:
    conditions = cluster.api.get(f"{NODES}/{node}")["status"]["conditions"]
    return next((each["status"] for each in conditions if each["type"] == name), "")


def taints(cluster: Cluster, node: str) -> set[str]:
    return {each["key"] for each in cluster.api.get(f"{NODES}/{node}")["spec"].get("taints", [])}


def failed(pod: Object) -> bool:
    return bool(pod["status"]["phase"] == "Failed")


def test_memory_pressure_evicts_pod_over_its_request_and_rejects_new_pods(
    cluster: Cluster, here: Space, set_nodes: SetNodes
) -> None:
    w1 = cluster.lab["w1"]
    modest = container(HOLDS.format(bytes=60_000_000), resources={"requests": {"memory": "100Mi"}})
    here.create(pod("modest", modest, nodeName="w1"))
    here.create(pod("critical", nodeName="w1", priorityClassName="system-node-critical"))
    for name in ("modest", "critical"):
        here.pod_when(name, "runs", is_live)
    with groups.memory_limit(cluster.lab, w1, 2 * GIB):
        spare = 2 * GIB - groups.used(cluster.lab, w1)
        hard = {"memory.available": str(spare - 250 * MIB)}
        set_nodes(evictionHard=hard, evictionPressureTransitionPeriod="1h")  # until the test has seen its effects
        here.create(pod("greedy", container(HOLDS.format(bytes=400_000_000)), nodeName="w1"))
        ended = here.pod_when("greedy", "is evicted", failed)
        assert ended["status"]["reason"] == "Evicted"
        assert "The node was low on resource: memory." in ended["status"]["message"]
        assert "Container main was using" in ended["status"]["message"]
        until(
            "w1 reports MemoryPressure",
            lambda: condition(cluster, "w1", "MemoryPressure"),
            holds=lambda status: status == "True",
        )
        key = "node.kubernetes.io/memory-pressure"
        until("the node is tainted", lambda: taints(cluster, "w1"), holds=lambda keys: key in keys)
        here.create(pod("effortless", nodeName="w1"))
        rejected = here.pod_when("effortless", "is rejected", failed)
        assert rejected["status"]["message"] == "Pod was rejected: The node had condition: [MemoryPressure]."
        set_nodes(evictionHard=hard, evictionPressureTransitionPeriod="1s")
        until(
            "the pressure is over",
            lambda: condition(cluster, "w1", "MemoryPressure"),
            holds=lambda status: status == "False",
        )
        until("the taint is removed", lambda: taints(cluster, "w1"), holds=lambda keys: key not in keys)
        left = w1.run(["podman", "ps", "-a", "--format={{.Labels}}"]).stdout
        assert ended["metadata"]["uid"] not in left, "the evicted pod's containers are removed"
    until("the event is recorded", lambda: here.events("greedy"), holds=lambda reasons: "Evicted" in reasons)
    for name in ("modest", "critical"):
        survivor = here.get("Pod", name)
        assert is_live(survivor) and survivor["status"]["containerStatuses"][0]["restartCount"] == 0
    for name in ("modest", "critical", "greedy", "effortless"):
        here.delete("Pod", name)


def test_pods_cgroup_limit_follows_the_system_reserve(cluster: Cluster, here: Space, set_nodes: SetNodes) -> None:
    here.create(pod("inside", nodeName="w1"))
    container_id = here.pod_when("inside", "runs", is_live)["status"]["containerStatuses"][0]["containerID"]
    w1 = cluster.lab["w1"]
    group, file = ("o8pods", "memory.max") if is_unified() else ("memory/o8pods", "memory.limit_in_bytes")
    assert f"libpod-{container_id.removeprefix('podman://')}" in w1.run(["ls", f"/sys/fs/cgroup/{group}"]).stdout

    def limit() -> int:
        return int(w1.run(["cat", f"/sys/fs/cgroup/{group}/{file}"]).stdout)

    capacity = int(w1.run(["grep", "MemTotal", "/proc/meminfo"]).stdout.split()[1]) * 1024
    for reserved in (300 * MIB, 200 * MIB):
        set_nodes(systemReserved={"memory": str(reserved)})
        until("the limit matches the reserve", limit, holds=(capacity - reserved).__eq__)
    here.delete("Pod", "inside")


def test_soft_pid_threshold_taints_without_evicting_during_grace_period(
    cluster: Cluster, here: Space, set_nodes: SetNodes
) -> None:
    here.create(pod("was-there", nodeName="w1"))
    here.pod_when("was-there", "runs", is_live)
    soft = {"evictionSoft": {"pid.available": "99.99%"}, "evictionSoftGracePeriod": {"pid.available": "1h"}}
    set_nodes(**soft, evictionPressureTransitionPeriod="1s")
    key = "node.kubernetes.io/pid-pressure"
    for node in ("w1", "w2"):
        until(
            "the node reports PIDPressure",
            lambda: condition(cluster, node, "PIDPressure"),  # noqa: B023
            holds=lambda status: status == "True",
        )
        until("the node is tainted", lambda: taints(cluster, node), holds=lambda keys: key in keys)  # noqa: B023
    here.create(pod("nowhere"))
    here.pod_when("nowhere", "is unschedulable", lambda pod: "pid-pressure" in str(pod["status"].get("conditions")))
    set_nodes(evictionPressureTransitionPeriod="1s")
    here.pod_when("nowhere", "runs once the pressure is over", is_live)
    assert is_live(here.get("Pod", "was-there"))
    for name in ("was-there", "nowhere"):
        here.delete("Pod", name)
    gone(here, "was-there", "nowhere")  # before small_disk copies a worker's state


@pytest.fixture
def small_disk(cluster: Cluster) -> Iterator[Host]:
    """Run w2 with its agent's state and its pods' volumes on a 100 MB file system."""
    w2 = cluster.lab["w2"]
    cluster.kill("w2", "worker")
    mount = "mkdir -p /run/small && mount -t tmpfs -o size=100m small /run/small"
    # Earlier tests may have left more data than fits, so the persistent volumes stay where they are. The trash is new.
    copy = f"find {STATE} -mindepth 1 -maxdepth 1 ! -name volumes -exec cp -at /run/small {{}} +"
    volumes = f"mkdir -p {STATE}/volumes /run/small/volumes && mount --bind {STATE}/volumes /run/small/volumes"
    trash = "cd /run/small && mkdir -p trash volumes/.trash && mount --bind trash volumes/.trash"
    w2.run(["sh", "-c", f"{mount} && {copy} && {volumes} && {trash} && mount --rbind /run/small {STATE}"])
    cluster.start_worker("w2")
    cluster.wait_nodes()
    yield w2
    cluster.kill("w2", "worker")
    w2.run(["sh", "-c", f"umount -l {STATE}; umount -l /run/small"])
    cluster.start_worker("w2")
    cluster.wait_nodes()


def test_disk_pressure_evicts_the_largest_writer_and_recovers_quickly(
    cluster: Cluster, here: Space, set_nodes: SetNodes, small_disk: Host
) -> None:
    set_nodes(evictionHard={"imagefs.available": "0"})

    def writes(name: str, megabytes: int) -> dict[str, Any]:
        script = f"dd if=/dev/zero of=/scratch/data bs=1M count={megabytes}; sleep 1000"
        return pod(name, container(script, volumeMounts=AT_SCRATCH), nodeName="w2", **SCRATCH)

    only_copy = f"{STATE}/volumes/.trash/trash-0000cafe"
    entry = {
        "id": "trash-0000cafe",
        "origin": {"volume": "v", "reason": "deleted"},
        "trashedAt": "2026-01-01T00:00:00Z",
    }
    plant = f"mkdir -p {only_copy}/files-1 && echo only copy > {only_copy}/files-1/file"
    small_disk.run(["sh", "-c", f"{plant} && echo '{json.dumps(entry)}' > {only_copy}/entry.json"])
    until(
        "the entry is listed", lambda: "trash-0000cafe" in cluster.cli("volume", "list", "--deleted", "-A"), holds=bool
    )
    here.create(writes("tidy", 5))
    here.pod_when("tidy", "runs", is_live)
    here.create(writes("untidy", 200))  # fills the disk
    ended = here.pod_when("untidy", "is evicted", failed)
    assert ended["status"]["reason"] == "Evicted"
    assert "The node was low on resource: ephemeral-storage." in ended["status"]["message"]
    until(
        "w2 reports DiskPressure",
        lambda: condition(cluster, "w2", "DiskPressure"),
        holds=lambda status: status == "True",
    )
    until(
        "its files are gone",
        lambda: small_disk.run(["ls", f"{STATE}/pods"]).stdout,
        holds=lambda listed: ended["metadata"]["uid"] not in listed,
    )
    here.create(pod("next", nodeSelector={"kubernetes.io/hostname": "w2"}))
    here.pod_when("next", "waits", lambda pod: "disk-pressure" in str(pod["status"].get("conditions")))
    assert "w2 had more free disk space" in cluster.cli("why", "next", "-n", here.name)
    here.pod_when("next", "runs within a minute", is_live, seconds=60)
    assert is_live(here.get("Pod", "tidy"))
    assert small_disk.run(["cat", f"{only_copy}/files-1/file"]).stdout == "only copy\n"
    for name in ("tidy", "untidy", "next"):
        here.delete("Pod", name)
    gone(here, "tidy", "untidy", "next")
