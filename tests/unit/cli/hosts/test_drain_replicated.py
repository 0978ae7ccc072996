"""Drains through the eviction API, with the real kubectl, while a pod's replicated volume needs the node."""

from __future__ import annotations

import pytest

from tests.support.apiserver.local_api import Api
from tests.support.apiserver.samples import PODS
from tests.support.cli.drain import NODES, owned, running_drains
from tests.support.cli.kubectl_comparison import both
from tests.support.volumes.replicated_states import annotations

VOLUMES = "/api/v1/persistentvolumes"
CLAIMS = "/api/v1/namespaces/default/persistentvolumeclaims"
MERGE = "application/merge-patch+json"
EVICTION = {"apiVersion": "policy/v1", "kind": "Eviction"}


async def create_database(api, state, *, phase="Running"):
    """Create pod db on node w1, which has the primary copy of its volume."""
    size, modes = {"storage": "1Gi"}, ["ReadWriteOnce"]
    await api.request("POST", NODES, {"metadata": {"name": "w1"}})
    spec = {"capacity": size, "accessModes": modes, "hostPath": {"path": "/srv"}}
    spec["claimRef"] = {"namespace": "default", "name": "data"}
    await api.request("POST", VOLUMES, {"metadata": {"name": "v"}, "spec": spec})
    await api.request("PATCH", f"{VOLUMES}/v/status", {"status": {"phase": "Bound"}}, content_type=MERGE)
    await set_state(api, state)
    wanted = {"accessModes": modes, "resources": {"requests": size}, "volumeName": "v"}
    await api.request("POST", CLAIMS, {"metadata": {"name": "data"}, "spec": wanted})
    volumes = [{"name": "data", "persistentVolumeClaim": {"claimName": "data"}}]
    await api.request("POST", PODS, owned("db", "StatefulSet", volumes=volumes))
    await api.request("PATCH", f"{PODS}/db/status", {"status": {"phase": phase}}, content_type=MERGE)


async def set_state(api, state):
    await api.request("PATCH", f"{VOLUMES}/v", {"metadata": {"annotations": annotations(state)}}, content_type=MERGE)


async def test_kubectl_drain_waits_until_the_volume_is_protected(tmp_path):
    async with both(tmp_path) as two:
        await create_database(two.ours, "Degraded")
        blocked = await two.kubectl_on_ours("drain", "w1", "--timeout=2s", code=1)
        assert "Cannot evict pod until volume default/data is Protected" in blocked.stderr
        assert "deletionTimestamp" not in (await two.ours.request("GET", f"{PODS}/db"))["metadata"]

        await set_state(two.ours, "Protected")
        assert "pod/db evicted" in (await two.kubectl_on_ours("drain", "w1")).stdout


async def test_ignore_replication_evicts_the_pod(tmp_path):
    async with both(tmp_path) as two, running_drains(two.ours):
        await create_database(two.ours, "Degraded")
        result = await two.cli("drain", "w1", "--ignore-replication", "--timeout=20s")
        assert result.stdout.endswith("pod/db evicted\nnode/w1 drained\n"), result.output


@pytest.mark.parametrize(
    ("state", "phase", "is_cordoned", "status"),
    [
        ("Degraded", "Running", True, 429),
        ("Rebuilding", "Running", True, 429),
        ("Protected", "Running", True, 201),
        ("Removing", "Running", True, 201),
        ("Degraded", "Running", False, 201),
        ("Degraded", "Pending", True, 201),
        ("Degraded", "Succeeded", True, 201),
    ],
)
async def test_only_running_pods_on_cordoned_nodes_wait(state, phase, is_cordoned, status):
    api = Api()
    await create_database(api, state, phase=phase)
    await api.request("PATCH", f"{NODES}/w1", {"spec": {"unschedulable": is_cordoned}}, content_type=MERGE)
    assert (await api.call("POST", f"{PODS}/db/eviction", EVICTION)).status == status
