"""A claim without a class grows on its node, without the masters and within its quota."""

from __future__ import annotations

import pytest

from orchestr8.api.machinery.quantity import memory_bytes
from orchestr8.api.storage.growth import SIZE_LIMIT
from tests.cluster.api import until
from tests.cluster.cluster import Cluster
from tests.cluster.space import Space
from tests.cluster.volumes.objects import claim, ended, host, node_of, runs, user, volume_of

CLAIM = "PersistentVolumeClaim"


@pytest.mark.slow
def test_fast_writer_needs_no_master_and_stops_at_the_quota(cluster: Cluster, space: Space) -> None:
    def size_mib() -> int:
        return memory_bytes(space.get(CLAIM, "data")["status"]["capacity"]["storage"]) >> 20

    def write(name: str, size_mib: int) -> str:
        script = f'dd if=/dev/zero of="$1"/{name} bs=1M count={size_mib} 2>&1; true'
        return node.run(["sh", "-c", script, "sh", files]).stdout

    quota = {"apiVersion": "v1", "kind": "ResourceQuota", "metadata": {"name": "storage"}}
    space.create(quota | {"spec": {"hard": {"requests.storage": "1Gi"}}})
    space.create(claim("data", storageClassName=None), user("writer", "data"))
    runs(space, "writer")
    volume = volume_of(space, "data")
    node, files = host(cluster, node_of(volume)), volume["spec"]["local"]["path"]
    assert (volume["spec"]["storageClassName"], volume["metadata"]["annotations"][SIZE_LIMIT]) == ("disk", "1Gi")
    assert size_mib() == 16

    for master in cluster.masters:
        cluster.kill(master.name, "master")
    assert "800+0 records out" in write("first", 800)
    assert "No space left" in write("second", 800)
    cluster.repair()

    until("the claim records its use", size_mib, holds=lambda size: size == 1024)
    explained = until(
        "the quota is named",
        lambda: cluster.cli("why", "pvc/data", "-n", space.name, check=False),
        holds=lambda text: "exceeded quota" in text,
    )
    assert "orchestr8 edit resourcequota" in explained
    ended(space, "writer")
