"""Tests of the route that previews a release."""

import pytest

from orchestr8 import limits
from orchestr8.api.apply.last_applied import with_last_applied
from orchestr8.master.apiserver.messages import ClientCertificate
from orchestr8.master.apiserver.object_client import ObjectClient, path_of
from orchestr8.master.applications import preview
from orchestr8.master.applications.planners import conversion
from orchestr8.master.dashboard import join_token
from tests.support.apiserver.local_api import Api
from tests.support.apiserver.samples import DEPLOYMENTS, deployment

PREVIEW = "/orchestr8/v1/deploy-plan/default/release"


@pytest.fixture
async def api():
    api = Api()
    object.__setattr__(api.deps, "routes", {"deploy-plan": preview.answer, "join-token": join_token.answer})
    return api


def image(name="web:1"):
    return {"application": {"name": "web", "image": name, "port": 80}}


def pasted(text, **fields):
    return {"application": {"name": "", "image": ""}, "project": {"name": "shop", "text": text, **fields}}


def project(fields="", more="", **options):
    return pasted(f"services: {{web: {{image: web, {fields}}}}}\n{more}", imageVolumes={"web": []}, **options)


async def create_planned(api, form):
    revision, plan = api.store.revision, await api.request("POST", PREVIEW, form)
    assert api.store.revision == revision
    for each in (step["object"] for step in plan["steps"]):
        target = ObjectClient(api.deps, None).target(each["apiVersion"], each["kind"], "default", "")
        await api.request("POST", path_of(target), with_last_applied(each))


async def planned_changes(api, form):
    steps = (await api.request("POST", PREVIEW, form))["steps"]
    return [f"{each['action']} {each['object']['kind']}" for each in steps if each["action"] != "keep"]


@pytest.mark.parametrize("path", [PREVIEW, "/orchestr8/v1/join-token/worker"])
async def test_permission_is_checked_before_the_body(api, path):
    viewer = ClientCertificate("vera", ("orchestr8:viewers",))
    assert (await api.call("POST", path, ["invalid"], who=viewer)).status == 403


async def test_second_plan_for_an_image_lists_only_the_changes(api):
    await create_planned(api, image())
    assert await planned_changes(api, image()) == []
    assert await planned_changes(api, image("web:2")) == ["update Deployment"]


@pytest.mark.slow
async def test_second_plan_for_a_project_deletes_unused_objects_but_no_claim(api):
    first = project("restart: always, ports: ['8080:80'], volumes: [/data]")
    await create_planned(api, first)
    assert await planned_changes(api, first) == []
    changes = await planned_changes(api, project("restart: always"))
    assert changes == ["update NetworkPolicy", "update Deployment", "delete Service"]


@pytest.mark.slow
@pytest.mark.parametrize("form", [image(), project()])
async def test_unrelated_object_is_never_overwritten(api, form):
    await api.request("POST", DEPLOYMENTS, deployment())
    answer = await api.call("POST", PREVIEW, form)
    assert answer.status == 409 and "Deployment web already exists" in answer.value["message"]


@pytest.mark.slow
async def test_size_and_cpu_time_of_a_project_are_limited(api, monkeypatch):
    assert (await api.call("POST", PREVIEW, project(" " * limits.HTTP_BODY_BYTES))).status == 413
    monkeypatch.setattr(conversion, "CPU_SECONDS", 0.2)
    # Each service doubles the work, although the result is small.
    chain = "".join(f"  s{n + 1}: {{image: web, volumes_from: [s{n}, 's{n}:ro']}}\n" for n in range(35))
    answer = await api.call("POST", PREVIEW, pasted(f"services:\n  s0: {{image: web}}\n{chain}"))
    assert answer.status == 400 and "too large to convert" in answer.value["message"]


@pytest.mark.slow
async def test_project_with_a_secret_keeps_its_key(api):
    form = project("restart: always, secrets: [key]", "secrets: {key: {environment: KEY}}", variables="KEY=one")
    await create_planned(api, form)
    await api.request("GET", "/api/v1/namespaces/default/secrets/shop-inputs-digest-key")
    assert await planned_changes(api, form) == []
