"""Tests that a tag that moved in a real registry is reported as a problem, and that the remedy fixes it."""

from __future__ import annotations

import shlex

from tests.cluster.api import until
from tests.cluster.cluster import ORCHESTR8, Cluster
from tests.cluster.images.conftest import SECURE, Registry, Settings
from tests.cluster.images.helpers import INSECURE, pod_with_image, pull_secret
from tests.cluster.images.server import digest_of
from tests.cluster.lab import registry as real
from tests.cluster.lab.lab import REGISTRY, REGISTRY_HOST
from tests.cluster.space import Space
from tests.support.problems.advice import fixes

_MANIFEST = "application/vnd.oci.image.manifest.v1+json"


@fixes("NewerImage")
def test_newer_image_is_reported_but_not_applied(
    shared_cluster: Cluster, here: Space, registry: Registry, settings: Settings
) -> None:
    def move_tag(to: str) -> None:
        at = f"http://{REGISTRY}/v2/web/manifests"
        get = f"curl -sf -H 'Accept: {_MANIFEST}' {at}/{to}"
        put = f"curl -sf -X PUT -H 'Content-Type: {_MANIFEST}' --data-binary @- {at}/moving"
        shared_cluster.lab[REGISTRY_HOST].run(["sh", "-c", f"{get} | {put}"])

    def image_problems() -> dict[str, dict]:
        problems = shared_cluster.api.request("GET", "/orchestr8/v1/status")["problems"]
        return {each["hurts"]: each for each in problems if each["reason"] in ("NewerImage", "ImageNotChecked")}

    registries = [INSECURE, {"prefix": REGISTRY, "insecure": True}, {"prefix": SECURE, "caBundle": registry.authority}]
    settings.set(registries=registries)
    move_tag("1")
    here.create(pull_secret("newer", SECURE))
    pods = {
        "tag-moved": pod_with_image("tag-moved", f"{REGISTRY}/web:moving"),
        "tag-same": pod_with_image("tag-same", real.WEB),
        "tag-private": pod_with_image(
            "tag-private", f"{SECURE}/private/busybox:1", imagePullSecrets=[{"name": "newer"}]
        ),
    }
    for each in pods.values():
        here.create(each)
    for name in pods:
        here.pod_when(name, "runs", lambda pod: pod["status"].get("phase") == "Running")
    move_tag("2")
    settings.set(registries=registries, images={"checkForNewer": True})

    def newest() -> dict[str, dict]:
        node = shared_cluster.api.request("GET", "/api/v1/nodes/w1")
        return {each["name"]: each for each in node["status"].get("newestImages", ())}

    names = {each["spec"]["containers"][0]["image"] for each in pods.values()}
    answers = until("the node has resolved the tags", newest, holds=lambda known: names <= known.keys())
    assert answers[f"{SECURE}/private/busybox:1"]["digests"] == [digest_of("private", "busybox")]
    problems = {name: image_problems().get(f"pod {here.name}/{name}") for name in pods}
    assert (problems["tag-same"], problems["tag-private"], problems["tag-moved"]["reason"]) == (
        None,
        None,
        "NewerImage",
    )
    assert here.get("Pod", "tag-moved")["status"]["containerStatuses"][0]["restartCount"] == 0

    _, *remedy = shlex.split(problems["tag-moved"]["remedy"], comments=True)
    shared_cluster.masters[0].run([ORCHESTR8, *remedy])
    until("the problem is gone", image_problems, holds=lambda now: f"pod {here.name}/tag-moved" not in now)
    here.pod_when("tag-moved", "has restarted", lambda pod: pod["status"]["containerStatuses"][0]["restartCount"] == 1)
    settings.set(registries=registries)
    until("the node no longer reports digests", newest, holds=lambda known: not known)
