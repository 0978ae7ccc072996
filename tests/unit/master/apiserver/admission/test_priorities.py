"""Tests of how a new pod gets its priority from its PriorityClass."""

from __future__ import annotations

from typing import Any

import pytest

from tests.support.apiserver.local_api import Api
from tests.support.apiserver.samples import PODS, pod

CLASSES = "/apis/scheduling.k8s.io/v1/priorityclasses"


def priority_class(name: str, value: int, **fields: Any) -> dict[str, Any]:
    return {
        "apiVersion": "scheduling.k8s.io/v1",
        "kind": "PriorityClass",
        "metadata": {"name": name},
        "value": value,
        **fields,
    }


async def made(api: Api, **spec: Any) -> dict[str, Any]:
    answer = await api.call("POST", PODS, pod("p", **spec))
    assert answer.status == 201, answer.value
    stored_spec: dict[str, Any] = answer.value["spec"]
    return stored_spec


@pytest.mark.parametrize(
    ("name", "priority"),
    [("", 0), ("high", 1000), ("system-cluster-critical", 2_000_000_000), ("system-node-critical", 2_000_001_000)],
)
async def test_a_pod_gets_the_priority_of_its_class(api: Api, name: str, priority: int) -> None:
    await api.call("POST", CLASSES, priority_class("high", 1000))
    spec = await made(api, **({"priorityClassName": name} if name else {}))
    assert spec["priority"] == priority


async def test_pod_gets_the_preemption_policy_of_its_class(api: Api) -> None:
    await api.call("POST", CLASSES, priority_class("patient", 1000, preemptionPolicy="Never"))
    assert (await made(api, priorityClassName="patient"))["preemptionPolicy"] == "Never"


async def test_a_pod_without_a_class_gets_the_default_one(api: Api) -> None:
    await api.call("POST", CLASSES, priority_class("usual", 50, globalDefault=True))
    spec = await made(api)
    assert (spec["priority"], spec["priorityClassName"]) == (50, "usual")


@pytest.mark.parametrize(
    ("spec", "message"),
    [
        ({"priorityClassName": "none"}, "no PriorityClass with name none was found"),
        ({"priority": 7}, "the integer value of priority (7) must not be provided"),
        ({"preemptionPolicy": "Never"}, "the string value of PreemptionPolicy (Never) must not be provided"),
    ],
)
async def test_priority_that_matches_no_class_is_rejected(api: Api, spec: dict[str, Any], message: str) -> None:
    answer = await api.call("POST", PODS, pod("p", **spec))
    assert answer.status == 403 and message in answer.value["message"]


@pytest.mark.conformance("Scheduler, Verify PriorityClass endpoints")
async def test_the_value_of_a_class_cannot_be_changed(api: Api) -> None:
    await api.call("POST", CLASSES, priority_class("high", 1000))
    answer = await api.call("PUT", f"{CLASSES}/high", priority_class("high", 2000))
    assert answer.status == 422 and answer.value["details"]["causes"][0]["field"] == "value"


async def test_put_keeps_omitted_fields_that_admission_set(api: Api) -> None:
    await api.call("POST", CLASSES, priority_class("high", 1000, globalDefault=True))
    resources = {"requests": {"cpu": "10m"}}
    containers = [{"name": "main", "image": "registry/main:1", "resources": resources}]
    before = (await api.call("POST", PODS, pod("p", containers=containers))).value
    changed = pod("p", containers=[{**containers[0], "image": "registry/main:2"}])
    answer = await api.call("PUT", f"{PODS}/p", changed)
    assert answer.status == 200, answer.value
    for field in ("priority", "priorityClassName", "preemptionPolicy", "tolerations"):
        assert answer.value["spec"][field] == before["spec"][field]
