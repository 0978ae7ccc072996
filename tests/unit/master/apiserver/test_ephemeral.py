"""Tests of the /ephemeralcontainers subresource, which kubectl debug uses."""

from __future__ import annotations

from typing import Any

import pytest

from tests.support.apiserver.local_api import Api
from tests.support.apiserver.samples import PODS, pod

STRATEGIC = "application/strategic-merge-patch+json"
DEBUGGER = {"name": "debugger", "image": "busybox:1", "stdin": True, "tty": True}


async def patched(api: Api, *containers: dict[str, Any], status: int = 200) -> Any:
    name = (await api.request("POST", PODS, pod()))["metadata"]["name"]
    return await added(api, name, *containers, status=status)


async def added(api: Api, name: str, *containers: dict[str, Any], status: int = 200) -> Any:
    body = {"spec": {"ephemeralContainers": list(containers)}}
    answer = await api.call("PATCH", f"{PODS}/{name}/ephemeralcontainers", body, content_type=STRATEGIC)
    assert answer.status == status, answer.value
    return answer.value


async def test_a_patch_adds_a_container_with_its_defaults_and_nothing_else_changes(api: Api) -> None:
    made = await api.request("POST", PODS, pod())
    name, target = made["metadata"]["name"], made["spec"]["containers"][0]["name"]
    changed = await added(api, name, {**DEBUGGER, "targetContainerName": target})
    (container,) = changed["spec"]["ephemeralContainers"]
    assert container["imagePullPolicy"] == "IfNotPresent" and container["targetContainerName"] == target
    assert changed["metadata"]["generation"] == made["metadata"]["generation"] + 1
    assert changed["spec"]["containers"] == made["spec"]["containers"]


async def test_put_adds_a_container_and_ignores_other_fields(api: Api) -> None:
    made = await api.request("POST", PODS, pod())
    body = {**made, "spec": {**made["spec"], "ephemeralContainers": [DEBUGGER], "nodeName": "elsewhere"}}
    name = made["metadata"]["name"]
    changed = (await api.call("PUT", f"{PODS}/{name}/ephemeralcontainers", body)).value
    assert [each["name"] for each in changed["spec"]["ephemeralContainers"]] == ["debugger"]
    assert "nodeName" not in changed["spec"]
    assert (await api.call("GET", f"{PODS}/{name}/ephemeralcontainers")).value == changed


@pytest.mark.conformance("Ephemeral Container, update ephemeral containers")
async def test_second_ephemeral_container_is_added_to_the_first(api: Api) -> None:
    name = (await patched(api, DEBUGGER))["metadata"]["name"]
    changed = await added(api, name, {**DEBUGGER, "name": "other"})
    assert sorted(each["name"] for each in changed["spec"]["ephemeralContainers"]) == ["debugger", "other"]


async def test_ephemeral_containers_cannot_be_changed_or_removed(api: Api) -> None:
    changed = await patched(api, DEBUGGER)
    name = changed["metadata"]["name"]
    refused = await added(api, name, {**DEBUGGER, "image": "other:1"}, status=422)
    assert "may not be changed" in refused["message"]
    body = {**changed, "spec": {**changed["spec"], "ephemeralContainers": []}}
    answer = await api.call("PUT", f"{PODS}/{name}/ephemeralcontainers", body)
    assert answer.status == 422 and "may not be removed" in answer.value["message"]


async def test_pod_update_cannot_add_an_ephemeral_container(api: Api) -> None:
    name = (await api.request("POST", PODS, pod()))["metadata"]["name"]
    body = {"spec": {"ephemeralContainers": [DEBUGGER]}}
    answer = await api.call("PATCH", f"{PODS}/{name}", body, content_type=STRATEGIC)
    assert answer.status == 422 and "pod updates may not change" in answer.value["message"]


@pytest.mark.parametrize(
    ("fields", "field", "message"),
    [
        ({"image": ""}, "image", "Required value"),
        ({"name": "main"}, "name", "Duplicate value"),
        ({"targetContainerName": "nobody"}, "targetContainerName", "Not found"),
        ({"ports": [{"containerPort": 80}]}, "ports", "cannot be set for an Ephemeral Container"),
        ({"livenessProbe": {"tcpSocket": {"port": 80}}}, "livenessProbe", "cannot be set"),
        ({"lifecycle": {"preStop": {"sleep": {"seconds": 1}}}}, "lifecycle", "cannot be set"),
        ({"resources": {"limits": {"cpu": "1"}}}, "resources", "cannot be set"),
    ],
)
async def test_invalid_ephemeral_container_is_rejected(
    api: Api, fields: dict[str, Any], field: str, message: str
) -> None:
    refused = await patched(api, {**DEBUGGER, **fields}, status=422)
    assert f"spec.ephemeralContainers[0].{field}" in refused["message"] and message in refused["message"]


async def test_pod_security_applies_to_ephemeral_containers(api: Api) -> None:
    name = (await api.request("POST", PODS, pod()))["metadata"]["name"]
    labels = {"pod-security.kubernetes.io/enforce": "baseline"}
    body = {"metadata": {"labels": labels}}
    assert (await api.call("PATCH", "/api/v1/namespaces/default", body, content_type=STRATEGIC)).status == 200
    refused = await added(api, name, {**DEBUGGER, "securityContext": {"privileged": True}}, status=403)
    assert "privileged" in refused["message"]
    await added(api, name, DEBUGGER)
