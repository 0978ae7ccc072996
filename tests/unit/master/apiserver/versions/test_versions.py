"""Tests of CRDs with several versions, and of changing a CRD while its objects exist."""

from __future__ import annotations

from typing import Any

import pytest
import trio.testing

from tests.support.apiserver.local_api import Api
from tests.support.apiserver.versions.crontabs import (
    CRONTABS,
    DEFINITIONS,
    GROUP,
    SPEC,
    control,
    crontab,
    define,
    definition,
    version,
)
from tests.support.apiserver.watch import watching

CRONTABS_V2 = CRONTABS.replace("/v1/", "/v2/")
AGGREGATED = "application/json;g=apidiscovery.k8s.io;v=v2;as=APIGroupDiscoveryList"


def _stored(api: Api) -> Any:
    stored = api.store.view().stored(f"CronTab.{GROUP}", "default", "c")
    assert stored is not None
    return stored.obj


async def test_every_served_version_shows_the_stored_object(api: Api) -> None:
    old = version(storage=False, deprecated=True)
    await define(api, definition(old, version("v2")))
    made = await api.request("POST", CRONTABS, crontab(replicas=2))
    assert made["apiVersion"] == f"{GROUP}/v1" and _stored(api).api_version == f"{GROUP}/v2"
    assert (await api.request("GET", f"{CRONTABS_V2}/c"))["apiVersion"] == f"{GROUP}/v2"
    listed = (await api.request("GET", CRONTABS))["items"]
    assert [item["apiVersion"] for item in listed] == [f"{GROUP}/v1"]
    answer = await api.call("GET", f"{CRONTABS}/c")
    assert answer.warnings == [f'299 - "{GROUP}/v1 CronTab is deprecated"']


@pytest.mark.conformance("Custom Resource Definition, watch")
async def test_watch_events_match_the_write_responses(api: Api) -> None:
    await define(api)
    async with watching(api, f"{CRONTABS}?fieldSelector=metadata.name=c") as seen:
        await api.request("POST", CRONTABS, crontab("other"))
        made = await api.request("POST", CRONTABS, crontab())
        image = [{"op": "add", "path": "/spec/image", "value": "a"}]
        patched = await api.request("PATCH", f"{CRONTABS}/c", image, content_type="application/json-patch+json")
        await api.request("DELETE", CRONTABS)
        events = seen.events  # keep the list, because until() replaces it
        assert await seen.until(3) == [("ADDED", "c"), ("MODIFIED", "c"), ("DELETED", "c")]
    assert [event["object"] for event in events[:2]] == [made, patched]


async def test_watch_uses_its_own_version_including_for_deletions(api: Api) -> None:
    await define(api, definition(version(storage=False), version("v2")))
    async with watching(api, CRONTABS) as one, watching(api, CRONTABS_V2) as two:
        await api.request("POST", CRONTABS, crontab())
        await api.request("DELETE", f"{CRONTABS}/c")
        await trio.testing.wait_all_tasks_blocked()
        assert [event["object"]["apiVersion"] for event in one.events] == [f"{GROUP}/v1"] * 2
        assert [event["object"]["apiVersion"] for event in two.events] == [f"{GROUP}/v2"] * 2


@pytest.mark.conformance("Custom Resource Definition, defaulting")
async def test_later_defaults_and_pruning_apply_to_existing_objects(api: Api) -> None:
    crd = await define(api)
    await api.request("POST", CRONTABS, crontab(image="a"))
    changed = {**SPEC["properties"], "color": {"type": "string", "default": "red"}}
    del changed["image"]
    body = definition(version(spec={**SPEC, "properties": changed}))
    body["metadata"]["resourceVersion"] = crd["metadata"]["resourceVersion"]
    await api.request("PUT", f"{DEFINITIONS}/crontabs.{GROUP}", body)
    assert (await api.request("GET", f"{CRONTABS}/c"))["spec"] == {"replicas": 1, "color": "red"}


async def test_watch_closes_when_its_crd_changes(api: Api) -> None:
    await define(api)
    async with watching(api, CRONTABS) as seen:
        await seen.settle()
        await api.request("PUT", f"{DEFINITIONS}/crontabs.{GROUP}", definition(version()))
        await seen.settle()
        assert seen.ended


async def test_watch_can_resume_from_before_a_crd_change(api: Api) -> None:
    await define(api)
    before = api.store.revision
    await api.request("POST", CRONTABS, crontab())
    await api.request("PUT", f"{DEFINITIONS}/crontabs.{GROUP}", definition(version()))
    async with watching(api, f"{CRONTABS}?resourceVersion={before}") as seen:
        assert await seen.settle() == [("ADDED", "c")]
        assert not seen.ended


async def test_rewritten_object_moves_to_the_storage_version(api: Api) -> None:
    await define(api, definition(version(), version("v2", storage=False)))
    made = await api.request("POST", CRONTABS, crontab())
    body = definition(version(storage=False), version("v2"))
    crd = await api.request("PUT", f"{DEFINITIONS}/crontabs.{GROUP}", body)
    assert crd["status"]["storedVersions"] == ["v1", "v2"]
    await api.request("PUT", f"{CRONTABS}/c", made)
    assert _stored(api).api_version == f"{GROUP}/v2"
    without = await api.call("PUT", f"{DEFINITIONS}/crontabs.{GROUP}", definition(version("v2")))
    assert without.status == 422 and "status.storedVersions[0]" in without.value["message"]


@pytest.mark.conformance("Aggregated Discovery Endpoint Accept Headers CRDs", "Aggregated Discovery Interface CRDs")
async def test_discovery_and_openapi_list_custom_kinds_while_served(api: Api) -> None:
    await define(api, definition(version("v1beta1", storage=False), version()))
    group = await api.request("GET", f"/apis/{GROUP}")
    assert [each["version"] for each in group["versions"]] == ["v1", "v1beta1"]
    (resource,) = (await api.request("GET", f"/apis/{GROUP}/v1"))["resources"]
    assert (resource["name"], resource["shortNames"], resource["categories"]) == ("crontabs", ["cr"], ["all"])
    groups = (await api.call("GET", "/apis", accept=AGGREGATED)).value["items"]
    assert GROUP in [each["metadata"]["name"] for each in groups]
    place = f"apis/{GROUP}/v1"
    index = (await api.request("GET", "/openapi/v3"))["paths"]
    path = index[place]["serverRelativeURL"]
    schema = (await api.request("GET", path))["components"]["schemas"]["com.example.stable.v1.CronTab"]
    assert schema["properties"]["spec"]["properties"]["replicas"]["default"] == 1
    await api.request("DELETE", f"{DEFINITIONS}/crontabs.{GROUP}")
    control(api)
    assert (await api.call("GET", f"/apis/{GROUP}")).status == 404
    assert place not in (await api.request("GET", "/openapi/v3"))["paths"]
