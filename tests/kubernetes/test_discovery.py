"""Tests that we serve every resource that kube-apiserver serves, with the same names and verbs."""

from __future__ import annotations

from typing import Any

from tests.cluster.api import until
from tests.kubernetes.comparison import Answer, ServerPair
from tests.support.apiserver.samples import PODS, pod

API_SERVICES = "/apis/apiregistration.k8s.io/v1/apiservices"
# Excludes the groups that other tests define on the shared server.
BUILT_IN = "labelSelector=kube-aggregator.kubernetes.io/automanaged%3Donstart"
HASH = "storageVersionHash"
# kube-apiserver 1.34 stores these in a beta version, and we store them as v1.
STORED_AS_BETA = (
    *("customresourcedefinitions", "volumeattributesclasses"),
    *("deviceclasses", "resourceclaims", "resourceclaimtemplates", "resourceslices"),
)


def resources(answer: Answer) -> dict[str, dict[str, Any]]:
    return {each["name"]: each for each in answer.value.get("resources", ())}


def built_in(both: ServerPair) -> list[dict[str, Any]]:
    return [each["spec"] for each in both.kubernetes.ask("GET", f"{API_SERVICES}?{BUILT_IN}").value["items"]]


async def test_every_stable_resource_is_served(both: ServerPair) -> None:
    specs = until(
        "kube-apiserver has registered its groups", lambda: built_in(both), holds=lambda specs: len(specs) > 20
    )
    paths = [f"/apis/{each['group']}/{each['version']}" if each.get("group") else "/api/v1" for each in specs]
    missing = []
    for path in paths:
        theirs, ours = map(resources, await both.ask("GET", path))
        for name, wanted in theirs.items():
            served = ours.get(name, {})
            missing += [f"{path}/{name}: {key}" for key in ("kind", "namespaced") if served.get(key) != wanted[key]]
            if served.get(HASH) != wanted.get(HASH) and not (name in STORED_AS_BETA and served.get(HASH)):
                missing.append(f"{path}/{name}: {HASH}")
            for key in ("verbs", "shortNames", "categories"):
                missing += [f"{path}/{name}: {each}" for each in wanted.get(key, ()) if each not in served.get(key, ())]
    assert not missing, "\n".join(missing)


async def test_a_scheduler_may_post_to_bindings(both: ServerPair) -> None:
    await both.ask("POST", PODS, pod("placed", schedulerName="own"))
    binding = {"metadata": {"name": "placed"}, "target": {"kind": "Node", "name": "w1"}}
    for status in (201, 409):
        answers = await both.ask("POST", "/api/v1/namespaces/default/bindings", binding)
        assert [each.status for each in answers] == [status, status]
    assert [each.value["spec"]["nodeName"] for each in await both.ask("GET", f"{PODS}/placed")] == ["w1", "w1"]
    await both.ask("DELETE", f"{PODS}/placed?gracePeriodSeconds=0")


async def test_store_health_is_reported_as_a_component_status(both: ServerPair) -> None:
    theirs, ours = await both.ask("GET", "/api/v1/componentstatuses/etcd-0")
    assert ours.warnings == theirs.warnings
    assert ours.value["conditions"] == [{"type": "Healthy", "status": "True", "message": "ok"}]
    assert len((await both.api.request("GET", "/api/v1/componentstatuses"))["items"]) == 3
