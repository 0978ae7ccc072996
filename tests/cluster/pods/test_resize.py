"""Tests of in-place resizing of CPU and memory, as seen in the kernel and the pod status."""

from __future__ import annotations

import json
from typing import Any

import pytest

from tests.cluster.api import is_ready, until
from tests.cluster.cluster import Cluster
from tests.cluster.lab import Host, cgroups
from tests.cluster.manifests import FOR_EVER, container, pod
from tests.cluster.space import Object, Space

MIB = 1 << 20


def size(cpu: str, memory: str) -> dict[str, Any]:
    return {"requests": {"cpu": cpu, "memory": memory}, "limits": {"cpu": cpu, "memory": memory}}


def status_of(pod: Object) -> dict[str, Any]:
    status: dict[str, Any] = pod["status"]["containerStatuses"][0]
    return status


def resize(cluster: Cluster, here: Space, name: str, cpu: str, memory: str) -> None:
    change = {"spec": {"containers": [{"name": "main", "resources": size(cpu, memory)}]}}
    cluster.kubectl("patch", "pod", name, "-n", here.name, "--subresource", "resize", "-p", json.dumps(change))


def has(cpu: str, memory: str) -> Any:
    """Return a predicate that checks that a pod is ready and its container reports these resources."""
    return lambda pod: is_ready(pod) and status_of(pod).get("resources") == size(cpu, memory)


def in_kernel(cluster: Cluster, pod: Object) -> tuple[int, int]:
    """Return the memory limit in bytes and the CPU quota in millicores of the pod's container."""
    host = next(each for each in cluster.workers if each.name == pod["spec"]["nodeName"])
    identity = status_of(pod)["containerID"].removeprefix("podman://")
    pid = host.run(["podman", "inspect", identity, "--format", "{{.State.Pid}}"]).stdout.strip()
    script = (
        f"for line in $(cat /proc/{pid}/cgroup); do path=${{line##*:}}; case $line in"
        " *:memory:*) cat /sys/fs/cgroup/memory$path/memory.limit_in_bytes;;"
        " *:cpu:*|*:cpu,cpuacct:*) cat /sys/fs/cgroup/cpu$path/cpu.cfs_quota_us;;"
        " 0::*) cat /sys/fs/cgroup$path/memory.max /sys/fs/cgroup$path/cpu.max 2>/dev/null | cut -d' ' -f1;; esac; done"
    )
    numbers = sorted(int(word) for word in host.run(["sh", "-c", script]).stdout.split() if word.isdigit())
    quota, memory = numbers[0], numbers[-1]
    return memory, quota // 100


@pytest.mark.conformance("In-place Pod Resize, read and replace endpoints")
def test_running_pod_is_resized_up_and_down_without_a_restart(cluster: Cluster, here: Space) -> None:
    here.create(pod("grows", container(FOR_EVER, resources=size("50m", "32Mi"))))
    small = here.pod_when("grows", "has its requested resources", has("50m", "32Mi"))
    assert in_kernel(cluster, small) == (32 * MIB, 50)
    resize(cluster, here, "grows", "100m", "64Mi")
    large = here.pod_when("grows", "is resized up", has("100m", "64Mi"))
    assert in_kernel(cluster, large) == (64 * MIB, 100)
    resize(cluster, here, "grows", "20m", "48Mi")
    less = here.pod_when("grows", "is resized down", has("20m", "48Mi"))
    assert in_kernel(cluster, less) == (48 * MIB, 20)
    assert status_of(less)["restartCount"] == 0
    assert status_of(less)["allocatedResources"] == {"cpu": "20m", "memory": "48Mi"}
    here.delete("Pod", "grows")


def test_resize_policy_restarts_and_infeasible_resize_is_reported(cluster: Cluster, here: Space) -> None:
    policy = [{"resourceName": "memory", "restartPolicy": "RestartContainer"}]
    here.create(pod("restarts", container(FOR_EVER, resources=size("20m", "32Mi"), resizePolicy=policy)))
    here.pod_when("restarts", "is ready", has("20m", "32Mi"))
    resize(cluster, here, "restarts", "20m", "64Mi")
    again = here.pod_when("restarts", "is resized up", has("20m", "64Mi"))
    assert status_of(again)["restartCount"] == 1 and in_kernel(cluster, again)[0] == 64 * MIB
    resize(cluster, here, "restarts", "500", "64Mi")

    def is_infeasible(pod: Object) -> bool:
        waits = [each for each in pod["status"]["conditions"] if each["type"] == "PodResizePending"]
        return bool(waits) and waits[0]["reason"] == "Infeasible"

    held = here.pod_when("restarts", "reports an infeasible resize", is_infeasible)
    assert status_of(held)["resources"] == size("20m", "64Mi")
    here.delete("Pod", "restarts")


def own_group(cluster: Cluster, pod: Object) -> tuple[Host, str]:
    host = next(each for each in cluster.workers if each.name == pod["spec"]["nodeName"])
    return host, "o8pods/pod" + pod["metadata"]["uid"].replace("-", "_")


def pod_group(cluster: Cluster, pod: Object) -> list[int]:
    """Return the memory limit, CPU quota and weight of the pod's cgroup, or [] if it does not exist."""
    host, group = own_group(cluster, pod)
    files = [f"{group}/{name}" for name in ("memory.max", "cpu.max", "cpu.weight")]
    files += [f"memory/{group}/memory.limit_in_bytes", f"cpu/{group}/cpu.cfs_quota_us", f"cpu/{group}/cpu.shares"]
    read = host.run(["cat", *files], cwd="/sys/fs/cgroup", check=False).stdout
    return [int(line.split()[0]) for line in read.splitlines()]


@pytest.mark.conformance("In-place Pod Resize, burstable pod with pod-level resources")
def test_containers_share_the_limits_of_their_pod(cluster: Cluster, here: Space) -> None:
    def whole(millis: int, mebibytes: int) -> dict[str, Any]:
        return size(f"{millis}m", f"{mebibytes}Mi") | {"requests": {"cpu": f"{millis // 2}m", "memory": "16Mi"}}

    def expect(millis: int, mebibytes: int) -> Object:
        wanted = whole(millis, mebibytes)
        found = here.pod_when(
            "shares",
            "has the requested resources",
            lambda pod: is_ready(pod) and pod["status"].get("resources") == wanted,
        )
        shares = millis // 2 * 1024 // 1000
        weight = 1 + (shares - 2) * 9999 // 262142 if cgroups.is_unified() else shares
        assert pod_group(cluster, found) == [mebibytes * MIB, millis * 100, weight]
        assert in_kernel(cluster, found) == (mebibytes * MIB, millis)
        return found

    here.create(pod("shares", container(), container(name="other"), resources=whole(900, 96)))
    expect(900, 96)
    for millis, mebibytes in ((1200, 128), (800, 64)):
        change = json.dumps({"spec": {"resources": whole(millis, mebibytes)}})
        cluster.kubectl("patch", "pod", "shares", "-n", here.name, "--subresource", "resize", "-p", change)
        resized = expect(millis, mebibytes)
    assert [each["restartCount"] for each in resized["status"]["containerStatuses"]] == [0, 0]
    host, group = own_group(cluster, resized)
    inside = host.run(["find", "/sys/fs/cgroup/", "-path", f"*/{group}/*", "-prune"], check=False).stdout
    assert all(
        each["containerID"].removeprefix("podman://") in inside for each in resized["status"]["containerStatuses"]
    )
    here.delete("Pod", "shares")
    until("the cgroup is removed", lambda: pod_group(cluster, resized), holds=lambda found: not found)
