"""Tests of the pod /resize subresource, which can change only resources."""

from __future__ import annotations

from typing import Any

import pytest

from tests.support.apiserver.local_api import Api
from tests.support.apiserver.samples import PODS, pod

STRATEGIC = "application/strategic-merge-patch+json"
SIZE = {"cpu": "100m", "memory": "64Mi"}


def container(**fields: Any) -> dict[str, Any]:
    return {"name": "main", "image": "registry/main:1", "resources": {"requests": SIZE}, **fields}


async def patched(api: Api, change: dict[str, Any]) -> Any:
    body = {"spec": {"containers": [{"name": "main", **change}]}}
    return await api.call("PATCH", f"{PODS}/p/resize", body, content_type=STRATEGIC)


async def test_resize_changes_resources_and_increments_the_generation(api: Api) -> None:
    await api.call("POST", PODS, pod("p", containers=[container()]))
    answer = await patched(api, {"resources": {"requests": {"cpu": "200m"}}})
    assert answer.status == 200, answer.value
    assert answer.value["spec"]["containers"][0]["resources"]["requests"] == {"cpu": "200m", "memory": "64Mi"}
    assert answer.value["metadata"]["generation"] == 2
    assert (await api.call("GET", f"{PODS}/p/resize")).value["kind"] == "Pod"


@pytest.mark.conformance("In-place Pod Resize, read and replace endpoints")
async def test_put_to_resize_updates_the_pod(api: Api) -> None:
    made = await api.request("POST", PODS, pod("p", containers=[container()]))
    made["spec"]["containers"][0]["resources"]["requests"] = {"cpu": "200m", "memory": "64Mi"}
    await api.request("PUT", f"{PODS}/p/resize", made)
    resized = await api.request("GET", f"{PODS}/p/resize")
    assert resized["spec"]["containers"][0]["resources"]["requests"]["cpu"] == "200m"
    assert resized == await api.request("GET", f"{PODS}/p")


async def test_pod_level_resources_can_be_resized_but_not_removed(api: Api) -> None:
    await api.request("POST", PODS, pod("p", containers=[container()], resources={"requests": {"cpu": "200m"}}))
    asked = f"{PODS}/p/resize"
    more = await api.request(
        "PATCH", asked, {"spec": {"resources": {"requests": {"cpu": "1"}}}}, content_type=STRATEGIC
    )
    assert more["spec"]["resources"] == {"requests": {"cpu": "1"}} and more["metadata"]["generation"] == 2
    for change, message in (
        ({"requests": {"cpu": None}}, "resource requests cannot be removed"),
        ({"requests": {"cpu": "50m"}}, "must be at least the sum of the containers' requests"),
    ):
        refused = await api.call("PATCH", asked, {"spec": {"resources": change}}, content_type=STRATEGIC)
        assert refused.status == 422 and message in refused.value["message"]


async def test_resize_ignores_other_fields(api: Api) -> None:
    await api.call("POST", PODS, pod("p", containers=[container()]))
    answer = await patched(api, {"image": "registry/main:2", "resources": {"requests": {"cpu": "1"}}})
    assert answer.value["spec"]["containers"][0]["image"] == "registry/main:1"


async def test_regular_pod_update_cannot_change_resources(api: Api) -> None:
    await api.call("POST", PODS, pod("p", containers=[container()]))
    body = {"spec": {"containers": [{"name": "main", "resources": {"requests": {"cpu": "1"}}}]}}
    assert (await api.call("PATCH", f"{PODS}/p", body, content_type=STRATEGIC)).status == 422


@pytest.mark.parametrize(
    ("change", "message"),
    [
        ({"resources": {"limits": SIZE}}, "QOS Class may not change"),
        ({"resources": {"requests": {"cpu": None}}}, "resource requests cannot be removed"),
        ({"resources": {"requests": {"ephemeral-storage": "1Gi"}}}, "only cpu and memory resources are mutable"),
        ({"resources": {"requests": {"cpu": "2"}, "limits": {"cpu": "1"}}}, "must be less than or equal to cpu limit"),
        ({"resizePolicy": [{"resourceName": "cpu", "restartPolicy": "Now"}]}, "Unsupported value"),
    ],
)
async def test_invalid_resize_is_rejected(api: Api, change: dict[str, Any], message: str) -> None:
    await api.call("POST", PODS, pod("p", containers=[container()]))
    answer = await patched(api, change)
    assert answer.status == 422 and message in answer.value["message"]


@pytest.mark.conformance("Pod Level Resources Spec and QoS")
@pytest.mark.parametrize(
    ("resources", "requests", "qos"),
    [
        ({"limits": SIZE}, SIZE, "Guaranteed"),
        ({"limits": SIZE, "requests": {"cpu": "50m"}}, {**SIZE, "cpu": "50m"}, "Burstable"),
    ],
)
async def test_pod_level_resources_are_defaulted_and_set_the_qos_class(
    api: Api, resources: Any, requests: Any, qos: str
) -> None:
    made = await api.request("POST", PODS, pod(resources=resources))
    assert made["spec"]["resources"] == {"limits": SIZE, "requests": requests}
    assert made["status"]["qosClass"] == qos
