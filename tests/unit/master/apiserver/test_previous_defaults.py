"""Tests that objects stored with the previous release's defaults can be updated without replacing their pods."""

from __future__ import annotations

import copy
import dataclasses
from typing import Any

import pytest

from orchestr8.api import kinds
from orchestr8.api.encoding import codec
from orchestr8.master.apiserver.handler import ApiHandler
from tests.support.api.valid_objects import GOOD
from tests.support.apiserver.local_api import Api
from tests.support.apiserver.samples import PODS, pod

MERGE = "application/merge-patch+json"
VARIABLE = {"name": "A", "valueFrom": {"resourceFieldRef": {"resource": "limits.cpu"}}}
CONTAINER = {"name": "c", "image": "i:1", "ports": [{"containerPort": 80}], "env": [VARIABLE]}
# CONTAINER as the previous release stored it in a template with hostNetwork.
STORED_CONTAINER = {
    **CONTAINER,
    "ports": [{"containerPort": 80, "hostPort": 80, "protocol": "TCP"}],
    "imagePullPolicy": "IfNotPresent",
    "resources": {},
    "terminationMessagePath": "/dev/termination-log",
    "terminationMessagePolicy": "File",
}


def pod_spec(obj: dict[str, Any]) -> dict[str, Any]:
    for step in ("spec", "jobTemplate", "spec", "template", "spec"):
        obj = obj.get(step, obj)
    return obj


async def store_as_the_release_did(api: Api, kind_name: str) -> tuple[str, dict[str, Any]]:
    """Return the object's path and its manifest."""
    kind, manifest = kinds.by_name(kind_name), copy.deepcopy(GOOD[kind_name])
    manifest["metadata"] = {"name": "web"}
    pod_spec(manifest).update(containers=[CONTAINER], hostNetwork=True)
    path = f"/{'apis' if kind.group else 'api'}/{kind.api_version}/namespaces/default/{kind.plural}"
    stored = await api.request("POST", f"{path}?dryRun=All", manifest)
    mounts = pod_spec(stored)["containers"][0].get("volumeMounts")
    pod_spec(stored).update(containers=[{**STORED_CONTAINER, "volumeMounts": mounts}], enableServiceLinks=True)
    for claim in stored.get("spec", {}).get("volumeClaimTemplates", ()):
        claim["status"] = {}
    api.store.put(codec.from_builtins(kind_name, stored))
    return f"{path}/web", manifest


@pytest.mark.parametrize(
    "kind",
    ["Deployment", "ReplicaSet", "StatefulSet", "DaemonSet", "Job", "CronJob", "ReplicationController", "PodTemplate"],
)
async def test_no_op_put_or_label_change_keeps_the_stored_template(api: Api, kind: str) -> None:
    path, manifest = await store_as_the_release_did(api, kind)
    before = await api.request("GET", path)
    replaced = await api.request("PUT", path, manifest)
    labelled = await api.request("PATCH", path, {"metadata": {"labels": {"a": "b"}}}, content_type=MERGE)
    for after in (replaced, labelled):
        assert (after.get("spec"), after.get("template")) == (before.get("spec"), before.get("template"))


async def test_changed_template_gets_the_current_defaults(api: Api) -> None:
    path, manifest = await store_as_the_release_did(api, "StatefulSet")
    pod_spec(manifest)["containers"] = [{**CONTAINER, "image": "i:2"}]
    spec = pod_spec(await api.request("PUT", path, manifest))
    assert spec["containers"][0]["image"] == "i:2" and "enableServiceLinks" not in spec


async def test_a_pod_can_still_be_labelled(api: Api) -> None:
    path, _ = await store_as_the_release_did(api, "Pod")
    await api.request("PATCH", path, {"metadata": {"labels": {"a": "b"}}}, content_type=MERGE)


async def test_new_pod_gets_the_configured_unreachable_toleration(api: Api) -> None:
    api.handler = ApiHandler(dataclasses.replace(api.deps, eviction_seconds=40))
    tolerations = (await api.request("POST", PODS, pod()))["spec"]["tolerations"]
    assert [(each["key"], each["tolerationSeconds"]) for each in tolerations] == [
        ("node.kubernetes.io/not-ready", 300),
        ("node.kubernetes.io/unreachable", 40),
    ]
