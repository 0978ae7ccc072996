"""A pod that deletes a file and then fills its volume can still be rolled back."""

from __future__ import annotations

from tests.cluster.api import until
from tests.cluster.cluster import Cluster
from tests.cluster.lab.registry import WEB2
from tests.cluster.manifests import container, deployment, web_container
from tests.cluster.space import Space
from tests.cluster.volumes.objects import claim, inside, mount, of_claim


def test_deleted_file_returns_after_dd(cluster: Cluster, space: Space) -> None:
    def run(script: str) -> str:
        (pod,) = space.live_pods("app", 1)
        return inside(cluster, space, pod["metadata"]["name"], script)

    main = container(volumeMounts=[mount("data", "/data")])
    app = deployment("app", replicas=1, containers=[main, web_container()], volumes=[of_claim("data")])
    app["spec"]["strategy"] = {"type": "Recreate"}
    space.create(claim("data", storageClassName="disk"), app)
    checksum = run("head -c 12000000 /dev/urandom >/data/photos; md5sum /data/photos")
    cluster.cli("set", "image", "deploy/app", f"web={WEB2}", "-n", space.name)
    cluster.cli("rollout", "status", "deploy/app", "-n", space.name)

    assert "No space left" in run("rm /data/photos; dd if=/dev/zero of=/data/junk bs=1M 2>&1; true")
    until(
        "the node has noticed",
        lambda: cluster.kubectl("get", "events", "-A"),
        holds=lambda text: "SnapshotsHeld" in text,
    )
    cluster.cli("rollback", "deploy/app", "-n", space.name, "--with-data", "--yes", timeout_seconds=180)
    assert run("md5sum /data/*") == checksum
