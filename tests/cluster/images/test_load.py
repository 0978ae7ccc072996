"""Tests of `orchestr8 image load`, which sends each blob of an image once to every node, without a registry."""

from __future__ import annotations

import json

import pytest

from tests.cluster.api import is_live, until
from tests.cluster.cluster import Cluster
from tests.cluster.images import archives, server
from tests.cluster.images.helpers import pod_with_image
from tests.cluster.lab.images import Image
from tests.cluster.space import Space

pytestmark = pytest.mark.three_masters

_OBJECTS = "/apis/orchestr8.io/v1/loadedimages"
_BLOBS = ["find", "/var/lib/orchestr8", "-ignore_readdir_race", "-path", "*image-blobs/*", "-type", "f"]
_LISTED = ["podman", "images", "--format", "{{.Repository}}:{{.Tag}}"]


def received(cluster: Cluster, name: str) -> dict[str, int]:
    """Return the number of bytes sent to each node that has loaded the named image."""
    for item in cluster.api.items(_OBJECTS):
        if name in item["spec"]["names"]:
            nodes = item.get("status", {}).get("nodes", ())
            return {node["node"]: node["bytesReceived"] for node in nodes if node["state"] == "Loaded"}
    return {}


def _layer_of(image: Image) -> str:
    return str(json.loads(image.manifest)["layers"][0]["digest"])


def test_loaded_image_runs_on_every_node_and_blobs_are_sent_once(cluster: Cluster, here: Space) -> None:
    file, image = cluster.lab.directory / "oci.tar", server.layered("loaded")
    first, second = "by.hand/layers:1", "by.hand/docker:1"
    blob_bytes = archives.oci(file, image, first)
    output = cluster.cli("image", "load", str(file))
    assert received(cluster, first) == {"w1": blob_bytes, "w2": blob_bytes}, output
    for node in ("w1", "w2"):
        here.create(pod_with_image(f"loaded-{node}", first, "Never", node=node))
        running = here.pod_when(f"loaded-{node}", "runs", is_live)
        assert running["status"]["containerStatuses"][0]["imageID"] == f"by.hand/layers@{image.digest}"
    cluster.cli("image", "load", str(file))
    assert received(cluster, first) == {"w1": blob_bytes, "w2": blob_bytes}, "the blobs were sent again"
    archives.docker(file, server.busybox("loaded"), second)
    cluster.cli("image", "load", str(file))
    here.create(pod_with_image("docker-form", second, "Never", node="w2"))
    here.pod_when("docker-form", "runs", is_live)
    assert "2/2" in cluster.cli("image", "list")
    for master in cluster.masters:
        assert master.run(_BLOBS).stdout == "", f"{master.name} stores image blobs"


def test_offline_node_gets_the_image_later_and_remove_clears_all_nodes(cluster: Cluster, here: Space) -> None:
    file, name = cluster.lab.directory / "late.tar", "by.hand/late:1"
    cluster.kill("w2", "worker")
    blob_bytes = archives.oci(file, server.layered("late"), name)
    cluster.cli("image", "load", str(file), "--no-wait")
    until("w1 has loaded the image", lambda: received(cluster, name), holds=lambda bytes_by_node: "w1" in bytes_by_node)
    cluster.start_worker("w2")
    base = server.busybox("late")
    new_bytes = blob_bytes - len(base.blobs[_layer_of(base)])  # the base layer is already on the nodes
    both = {"w1": new_bytes, "w2": new_bytes}
    until(
        "w2 has loaded the image too",
        lambda: received(cluster, name),
        holds=lambda bytes_by_node: bytes_by_node == both,
    )
    cluster.cli("image", "remove", name)
    for worker in cluster.workers:
        until(
            f"{worker.name} has removed the image",
            lambda at=worker: at.run(_LISTED, check=False),
            holds=lambda result: result.returncode == 0 and name not in result.stdout,
            step=0.2,
        )
    pods = {"loaded-w1", "loaded-w2", "docker-form"}
    for pod in pods:
        here.delete("Pod", pod)
    until(
        "the pods are gone",
        lambda: {each["metadata"]["name"] for each in here.objects("Pod")},
        holds=lambda left: not pods & left,
    )
    cluster.cli("image", "remove", "by.hand/layers:1", "by.hand/docker:1")
    for worker in cluster.workers:
        until(
            f"{worker.name} has no blobs left",
            lambda at=worker: at.run(_BLOBS, check=False),  # find fails if a directory is removed while it runs
            holds=lambda result: result.returncode == 0 and not result.stdout,
        )
