"""Tests of server-side apply for custom resources, whose schema defines how fields are merged."""

from __future__ import annotations

from typing import Any

from tests.support.apiserver.local_api import Answered, Api
from tests.support.apiserver.versions.apply import defined
from tests.support.apiserver.versions.crontabs import CRONTABS, crontab


async def apply(api: Api, body: Any, manager: str, path: str = "", **query: str) -> Answered:
    asked = "&".join(f"{name}={value}" for name, value in {"fieldManager": manager, **query}.items())
    return await api.call("PATCH", f"{CRONTABS}/c{path}?{asked}", body, content_type="application/apply-patch+yaml")


def managed(obj: Any) -> dict[str, Any]:
    return {each["manager"]: each["fieldsV1"] for each in obj["metadata"]["managedFields"]}


async def test_lists_merge_as_the_schema_says(api: Api) -> None:
    await defined(api)
    made = await apply(api, crontab(steps=[{"name": "a", "run": "x"}, {"name": "b"}]), "one")
    assert made.status == 201 and made.value["spec"]["replicas"] == 1
    shared = await apply(api, crontab(steps=[{"name": "a", "quiet": True}]), "two")
    assert shared.value["spec"]["steps"] == [{"name": "a", "run": "x", "quiet": True}, {"name": "b"}]
    refused = await apply(api, crontab(steps=[{"name": "a", "run": "y"}]), "two")
    assert refused.status == 409 and '.spec.steps[name="a"].run' in refused.value["message"]
    left = await apply(api, crontab(image="i"), "one")
    assert left.value["spec"] == {"replicas": 1, "image": "i", "steps": [{"name": "a", "quiet": True}]}
    assert managed(left.value)["one"] == {"f:spec": {"f:image": {}}}


async def test_status_and_scale_have_managers_of_their_own(api: Api) -> None:
    await defined(api)
    await apply(api, crontab(replicas=2), "one")
    changed = await apply(api, crontab(status={"phase": "ok"}), "operator", "/status")
    assert managed(changed.value)["operator"] == {"f:status": {"f:phase": {}}}
    refused = await apply(api, {"spec": {"replicas": 3}}, "scaler", "/scale")
    assert refused.status == 409 and ".spec.replicas" in refused.value["message"]
    assert (await apply(api, {"spec": {"replicas": 3}}, "scaler", "/scale", force="true")).status == 200
    stored = await api.request("GET", f"{CRONTABS}/c")
    assert stored["spec"] == {"replicas": 3} and managed(stored)["scaler"] == {"f:spec": {"f:replicas": {}}}


async def test_field_not_in_the_schema_is_rejected(api: Api) -> None:
    await defined(api)
    refused = await apply(api, crontab(wrong=1), "one")
    assert refused.status == 400 and ".spec.wrong: field not declared in schema" in refused.value["message"]
