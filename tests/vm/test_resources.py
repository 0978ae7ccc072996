"""Tests of limits, weights, OOM kills, swap and eviction, with cgroup v2 under systemd."""

from __future__ import annotations

import json
from collections.abc import Iterator
from pathlib import PurePosixPath

import pytest

from tests.cluster.manifests import pod
from tests.vm.cluster import Cluster, Object, container, has_finished
from tests.vm.qemu import until

MIB = 1024 * 1024
ALL_PODS = "/sys/fs/cgroup/o8pods.slice"


def hold_memory(mebibytes: int) -> str:
    """Return a script that fills a buffer and keeps it: dd blocks on the pipe."""
    return f"dd if=/dev/zero bs={mebibytes}M count=1 | sleep 9999"


def read(cluster: Cluster, directory: str, *files: str) -> list[str]:
    return cluster.vm.run(f"cd '{directory}' && cat {' '.join(files)}").splitlines()


def capacity_bytes(cluster: Cluster) -> int:
    return int(cluster.vm.run("grep MemTotal /proc/meminfo").split()[1]) * 1024


def termination_reasons(item: Object) -> list[str]:
    states = (each["state"] for each in item["status"].get("containerStatuses", ()))
    return [state["terminated"]["reason"] for state in states if "terminated" in state]


@pytest.fixture
def swap(cluster: Cluster) -> Iterator[None]:
    cluster.vm.run("fallocate -l 512M /swap && chmod 600 /swap && mkswap /swap && swapon /swap")
    yield
    cluster.vm.run("swapoff /swap && rm /swap")


def test_limits_and_weights_hold_after_a_resize_and_a_reload_of_systemd(cluster: Cluster) -> None:
    def resources(request: str, limit: str, memory: str) -> Object:
        return {"requests": {"cpu": request, "memory": "16Mi"}, "limits": {"cpu": limit, "memory": memory}}

    cluster.apply(pod("sized", container(resources=resources("250m", "500m", "64Mi"))))
    scope = cluster.cgroup_of(cluster.pod_when("sized"))
    assert str(PurePosixPath(scope).parent) == ALL_PODS
    files = ("cpu.weight", "container/cpu.max", "container/memory.max", "container/memory.swap.max")
    assert read(cluster, scope, *files) == ["10", "50000 100000", str(64 * MIB), "0"]

    larger = resources("500m", "800m", "128Mi")
    patch = {"spec": {"containers": [{"name": "main", "resources": larger}]}}
    cluster.kubectl("patch", "pod", "sized", "--subresource=resize", "-p", json.dumps(patch))
    cluster.pod_when("sized", lambda item: item["status"]["containerStatuses"][0].get("resources") == larger)
    cluster.vm.run("systemctl daemon-reload")
    assert read(cluster, scope, *files) == ["20", "80000 100000", str(128 * MIB), "0"]
    assert cluster.vm.run(f"cat {scope}/memory.max") in ("max", str(128 * MIB))
    assert cluster.vm.run(f"cat {scope}/cpu.max") in ("max 100000", "80000 100000")

    monitors = cluster.vm.run("for pid in $(pgrep -x conmon); do cat /proc/$pid/cgroup; done").splitlines()
    assert monitors and all(each.startswith("0::/machine.slice/libpod-conmon-") for each in monitors)


def test_the_number_of_processes_is_limited_only_by_the_setting(cluster: Cluster) -> None:
    cluster.apply(pod("unlimited", container()))
    unlimited = cluster.cgroup_of(cluster.pod_when("unlimited"))
    cluster.configure(nodes={"podPidsLimit": 200})
    try:
        cluster.apply(pod("limited", container()))
        limited = cluster.cgroup_of(cluster.pod_when("limited"))
    finally:
        cluster.configure(nodes={"podPidsLimit": None})
    cluster.vm.run("systemctl daemon-reload")
    assert read(cluster, unlimited, "../pids.max", "pids.max", "container/pids.max") == ["max"] * 3
    assert read(cluster, limited, "container/pids.max") == ["200"]


@pytest.mark.usefixtures("swap")
def test_a_container_over_its_limit_is_killed_with_all_its_processes_despite_swap(cluster: Cluster) -> None:
    main = container(hold_memory(100), resources={"limits": {"memory": "48Mi"}})
    cluster.apply(pod("greedy", main, restartPolicy="Never"))
    state = cluster.pod_when("greedy", has_finished)["status"]["containerStatuses"][0]["state"]["terminated"]
    assert (state["reason"], state["exitCode"]) == ("OOMKilled", 137)


@pytest.mark.usefixtures("swap")
def test_containers_that_exceed_their_pods_limit_together_do_not_swap(cluster: Cluster) -> None:
    containers = [container(hold_memory(45), name=name) for name in ("first", "second")]
    cluster.apply(pod("shared", *containers, resources={"limits": {"memory": "64Mi"}}, restartPolicy="Never"))
    killed = cluster.pod_when("shared", termination_reasons)
    assert termination_reasons(killed)[0] == "OOMKilled"
    group = f"{ALL_PODS}/o8pods-pod{killed['metadata']['uid'].replace('-', '_')}.slice"
    assert read(cluster, group, "memory.max", "memory.swap.max") == [str(64 * MIB), "0"]


def test_pods_are_limited_to_allocatable_memory_and_the_largest_is_evicted(cluster: Cluster) -> None:
    capacity = capacity_bytes(cluster)

    def limit_is(reserved: int) -> bool:
        return read(cluster, ALL_PODS, "memory.max", "memory.swap.max") == [str(capacity - reserved), "0"]

    assert limit_is(128 * MIB)
    cluster.apply(pod("modest", container(resources={"requests": {"memory": "32Mi"}})))
    cluster.pod_when("modest")
    # The kernel's limit is now 600 MiB, and eviction begins at 300 MiB.
    nodes = {
        "systemReserved": {"memory": str(capacity - 600 * MIB)},
        "evictionHard": {"memory.available": "300Mi"},
        "evictionPressureTransitionPeriod": "1s",
    }
    cluster.configure(nodes=nodes)
    try:
        until("the limit follows the reserve", lambda: limit_is(capacity - 600 * MIB))
        cluster.apply(pod("hog", container(hold_memory(400))))
        evicted = cluster.pod_when("hog", has_finished)["status"]
        assert evicted["reason"] == "Evicted" and "memory" in evicted["message"]
        assert cluster.pod_when("modest")["status"]["containerStatuses"][0]["restartCount"] == 0
        until("the memory pressure has ended", lambda: not cluster.list("nodes")[0]["spec"].get("taints"))
    finally:
        cluster.configure(nodes=dict.fromkeys(nodes))
    until("the limit follows the reserve", lambda: limit_is(128 * MIB))
