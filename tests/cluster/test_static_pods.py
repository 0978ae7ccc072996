"""Tests of a static pod on a real worker: only its file controls it, and clients see its mirror pod."""

from __future__ import annotations

import json

from tests.cluster.api import is_live, until
from tests.cluster.cluster import Cluster
from tests.cluster.manifests import FOR_EVER, container, pod
from tests.cluster.space import space

FILE = "/etc/orchestr8/manifests/still.yaml"
MIRROR = "kubernetes.io/config.mirror"


def test_a_static_pod_follows_its_file_and_nothing_else(cluster: Cluster) -> None:
    host = cluster.lab["w1"]

    def write(word: str) -> None:
        manifest = pod("still", container(f"echo {word}; {FOR_EVER}"))
        manifest["metadata"]["namespace"] = here.name
        host.write(FILE, json.dumps(manifest))

    def mirror_when(what: str, other_than: str = "") -> tuple[str, str, str]:
        """Wait for a live mirror with a new uid. Return its uid, the static pod's uid and the container's id."""
        (mirror,) = until(
            what,
            lambda: here.pods("still"),
            holds=lambda pods: len(pods) == 1 and is_live(pods[0]) and pods[0]["metadata"]["uid"] != other_than,
        )
        meta = mirror["metadata"]
        assert (meta["name"], meta["ownerReferences"][0]["name"]) == ("still-w1", "w1")
        return meta["uid"], meta["annotations"][MIRROR], mirror["status"]["containerStatuses"][0]["containerID"]

    with space(cluster.api, "static") as here:
        try:
            write("first")
            first = mirror_when("the static pod is mirrored")
            assert cluster.kubectl("exec", "-n", here.name, "still-w1", "--", "hostname").strip() == "still-w1"
            metrics = f"/apis/metrics.k8s.io/v1beta1/namespaces/{here.name}/pods"
            until("its resource usage is reported", lambda: cluster.api.items(metrics), holds=bool)
            cluster.stop("w1", "worker")
            cluster.start_worker("w1")
            here.delete("Pod", "still-w1")
            again = mirror_when("the mirror pod is re-created", other_than=first[0])
            assert again[1:] == first[1:], "neither the worker's restart nor the mirror's deletion touches the pod"
            write("second")
            assert mirror_when("the changed file replaces the pod", other_than=again[0])[1] != first[1]
            log = until(
                "the new pod has logged", lambda: cluster.kubectl("logs", "-n", here.name, "still-w1"), holds=bool
            )
            assert log.strip() == "second"
            until("its events are recorded", lambda: here.events("still-w1"), holds=lambda found: "Started" in found)
        finally:
            host.run(["rm", "-f", FILE])
        until("the mirror pod is deleted with its file", lambda: here.pods("still"), holds=lambda pods: not pods)
        until(
            "the pod has left the node",
            lambda: cluster.api.items("/api/v1/nodes/w1/proxy/pods"),
            holds=lambda pods: all(each["metadata"]["namespace"] != here.name for each in pods),
        )
