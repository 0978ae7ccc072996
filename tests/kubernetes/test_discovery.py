"""Test that whatever Kubernetes' own server serves is served here, with the same names and verbs."""

from __future__ import annotations

from typing import Any

from tests.kubernetes.yardstick import Answer, Yardstick
from tests.unit.master.apiserver.samples import PODS, pod


def resources(answer: Answer) -> dict[str, dict[str, Any]]:
    return {each["name"]: each for each in answer.value.get("resources", ())}


async def test_every_stable_resource_is_served(both: Yardstick) -> None:
    groups = both.kubernetes.ask("GET", "/apis").value["groups"]
    own = (group for group in groups if "." not in group["name"] or group["name"].endswith(".k8s.io"))
    paths = ["/api/v1", *(f"/apis/{version['groupVersion']}" for group in own for version in group["versions"])]
    assert len(paths) > 20
    missing = []
    for path in paths:
        theirs, ours = map(resources, await both.ask("GET", path))
        for name, wanted in theirs.items():
            served = ours.get(name, {})
            missing += [f"{path}/{name}: {key}" for key in ("kind", "namespaced") if served.get(key) != wanted[key]]
            for key in ("verbs", "shortNames", "categories"):
                missing += [f"{path}/{name}: {each}" for each in wanted.get(key, ()) if each not in served.get(key, ())]
    assert not missing, "\n".join(missing)


async def test_a_scheduler_may_post_to_bindings(both: Yardstick) -> None:
    await both.ask("POST", PODS, pod("placed"))
    binding = {"metadata": {"name": "placed"}, "target": {"kind": "Node", "name": "w1"}}
    for status in (201, 409):
        answers = await both.ask("POST", "/api/v1/namespaces/default/bindings", binding)
        assert [each.status for each in answers] == [status, status]
    assert [each.value["spec"]["nodeName"] for each in await both.ask("GET", f"{PODS}/placed")] == ["w1", "w1"]
    await both.ask("DELETE", f"{PODS}/placed?gracePeriodSeconds=0")


async def test_the_store_reports_its_health_as_a_component(both: Yardstick) -> None:
    theirs, ours = await both.ask("GET", "/api/v1/componentstatuses?fieldSelector=metadata.name%3Detcd-0")
    assert ours.warnings == theirs.warnings
    assert [each["conditions"] for each in ours.value["items"]] == [
        [{"type": "Healthy", "status": "True", "message": "ok"}]
    ]
