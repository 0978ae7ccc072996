"""Tests of builds by a namespace's editor, and of the privacy of their images."""

from __future__ import annotations

import sys
from typing import Any

import pytest

from orchestr8.api.images.builds import CONFINED_FEATURE
from orchestr8.api.images.loaded_image import PRIVATE_TO
from tests import ROOT
from tests.cluster.api import NODES, Refused, is_live, until
from tests.cluster.cluster import ORCHESTR8, Cluster
from tests.cluster.images.editor import editor_of
from tests.cluster.images.helpers import builder_of, fails_with, finish, pod_with_image
from tests.cluster.lab.lab import REGISTRY, REGISTRY_HOST
from tests.cluster.lab.registry import WEB
from tests.support import build_probe

_IMAGES = "/apis/orchestr8.io/v1/loadedimages"


@pytest.mark.cannot("get a capability on a node through a build")
@pytest.mark.cannot("use another namespace's built images or their layers")
def test_editor_deploys_an_image_that_only_the_namespace_can_use(cluster: Cluster) -> None:
    with editor_of(cluster, "build-owner") as owner, editor_of(cluster, "build-other") as other:
        (owner.source / "Dockerfile").write_text(build_probe.dockerfile(WEB) + "RUN echo owner >/word\n")
        for worker in cluster.workers:  # as the worker's unit does; Podman must not open it for the user namespace
            worker.run(["chmod", "700", "/var/lib/orchestr8/worker"])
        output = owner.cli("deploy", str(owner.source))
        node = cluster.lab[builder_of(output)]
        build_probe.assert_confined(output, node.run(build_probe.HOST_NETWORK.split()).stdout)
        assert node.run(["cat", "/proc/1/uid_map"]).stdout.split() == ["0", "0", "4294967295"]
        assert node.run(["stat", "-c%a", "/var/lib/orchestr8/worker"]).stdout == "700\n"
        assert owner.cli("exec", "deployment/web", "--", "cat", "/word") == "owner\n"
        (image,) = owner.images()
        (name,), digest = image["spec"]["names"], image["spec"]["blobs"][0]["digest"]
        assert name in owner.cli("image", "list") and name not in other.cli("image", "list")

        copy = cluster.lab.directory / "private-blobs"
        node.run(["cp", "-r", "/var/lib/orchestr8/worker/image-blobs", str(copy)])
        push = [sys.executable, "-m", "tests.cluster.images.missing_layer", REGISTRY, "borrowed", str(copy), digest]
        cluster.lab[REGISTRY_HOST].run(push, cwd=str(ROOT))
        references = {"name": name, "digest": f"{name.partition(':')[0]}@{digest}", "layer": f"{REGISTRY}/borrowed:1"}
        other.space.create(*(pod_with_image(*each, node=node.name) for each in references.items()))
        for pod in references:
            fails_with(other.space, pod, "private to another namespace")
            other.space.delete("Pod", pod)
        owner.space.create(*(pod_with_image(*each, node=node.name) for each in references.items()))
        for pod in references:
            owner.space.pod_when(pod, "runs", is_live)

        derived = f"FROM {name}\nRUN echo word=$(cat /word)\n"
        assert "private to another namespace" in other.build(derived, code=1)
        assert "not found" in other.cli("image", "remove", name, code=3)
        with pytest.raises(Refused, match="cannot create"):
            other.api.get(f"/orchestr8/v1/builds/{owner.space.name}/loadedimages")
        cluster.cli("image", "share", name)
        until("the image is shared", lambda: name in other.cli("image", "list"), holds=bool)
        assert "word=owner" in other.build(derived)
        assert "only an administrator" in other.cli("image", "remove", name, code=5)
        (own,) = other.images()
        other.cli("image", "remove", own["spec"]["names"][0])
        assert not other.images()


def test_only_a_revert_gives_a_deleted_namespace_its_images_back(cluster: Cluster) -> None:
    def delete_namespace() -> str:
        cluster.cli("delete", "namespace", name, timeout_seconds=300)
        return cluster.cli("history", f"namespace/{name}").splitlines()[-1].split()[0]

    with editor_of(cluster, name := "build-reverted") as editor:
        (editor.source / "Dockerfile").write_text(f"FROM {WEB}\nRUN echo kept >/word\n")
        editor.cli("deploy", str(editor.source))
        (image,) = editor.images()
        first = delete_namespace()

        cluster.cli("create", "namespace", name)
        cluster.cli("create", "deployment", "stranger", "-n", name, "--image", image["spec"]["names"][0])
        until(
            "the pull is refused",
            lambda: cluster.cli("status", "-o", "json", check=False),
            holds=lambda it: "was deleted" in it,
            seconds=120,
        )
        delete_namespace()
        assert "will NOT start" in cluster.cli("revert", f"namespace/{name}", "--yes")
        assert (
            name not in cluster.api.get(f"{_IMAGES}/{image['metadata']['name']}")["metadata"]["annotations"][PRIVATE_TO]
        )
        delete_namespace()

        assert "will NOT start" not in cluster.cli("revert", f"namespace/{name}", f"--before={first}", "--yes")
        cluster.cli("rollout", "status", "deployment/web", "-n", name, timeout_seconds=300)
        assert editor.cli("exec", "deployment/web", "--", "cat", "/word") == "kept\n"


def test_editors_build_obeys_the_quota_and_its_disk_limit(cluster: Cluster) -> None:
    with editor_of(cluster, "build-limits") as editor:
        limits = {"limits": [{"type": "Container", "max": {"ephemeral-storage": "20Mi"}}]}
        editor.space.create({"apiVersion": "v1", "kind": "LimitRange", "metadata": {"name": "disk"}, "spec": limits})
        output = editor.build(f"FROM {WEB}\nRUN dd if=/dev/urandom of=/big bs=1M count=30; sleep 200\n", code=1)
        assert "exceeded its disk limit of 20 MiB" in output
        node = cluster.lab[builder_of(output)]
        assert "build-limits" not in node.run(["ls", "/var/lib/containers/storage/orchestr8-build-cache"]).stdout
        quota = {"metadata": {"name": "none"}, "spec": {"hard": {"pods": "0"}}}
        editor.space.create({"apiVersion": "v1", "kind": "ResourceQuota", **quota})
        editor.space.when("ResourceQuota", "none", "is counted", lambda each: each.get("status", {}).get("used"))
        assert "exceeded quota" in editor.build(f"FROM {WEB}\n", code=5)


def test_node_that_cannot_confine_a_build_builds_only_for_administrators(cluster: Cluster) -> None:
    def restart_workers(command: str, confines: bool) -> None:
        for worker in cluster.workers:
            worker.run(command.split())
            cluster.stop(worker.name, "worker")
            cluster.start_worker(worker.name)
        until(
            "the nodes declare whether they confine builds",
            lambda: {CONFINED_FEATURE in each["status"]["declaredFeatures"] for each in cluster.api.items(NODES)},
            holds={confines}.__eq__,
            seconds=90,
        )
        cluster.wait_nodes()

    with editor_of(cluster, "build-unconfined") as editor:
        try:
            restart_workers("umount /media", confines=False)
            refusal = editor.build(f"FROM {WEB}\nRUN echo ids $(cat /proc/self/uid_map)\n", code=1)
            assert "can run a build in a user namespace" in " ".join(refusal.split())
            build = [ORCHESTR8, "image", "build", str(editor.source), "--name=web", "-n", editor.space.name]
            options: dict[str, Any] = {"stdout": -1, "stderr": -2, "text": True}
            command = ["env", f"KUBECONFIG={cluster.kubeconfig}", *build]
            assert "ids 0 0 4294967295" in finish(cluster.lab.popen_outside(command, **options), 0)
            assert len(editor.images()) == 1
        finally:
            restart_workers("mount -t proc proc /media", confines=True)
