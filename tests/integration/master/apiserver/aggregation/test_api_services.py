"""Tests of APIService objects: the built-in ones, and validation compared with kube-apiserver."""

from __future__ import annotations

from typing import Any

import pytest

from orchestr8.master.controllers.cluster import api_services, custom_resource_definitions
from tests.cluster.api import Refused
from tests.kubernetes.server import Server
from tests.support.apiserver.aggregation.api_services import SERVICES, api_service
from tests.support.apiserver.local_api import Api
from tests.support.apiserver.versions.crontabs import DEFINITIONS, GROUP, control, define

TABLE = "application/json;as=Table;v=v1;g=meta.k8s.io"
MERGE = "application/merge-patch+json"


async def names(api: Api) -> set[str]:
    control(api, custom_resource_definitions, api_services)
    return {item["metadata"]["name"] for item in (await api.request("GET", SERVICES))["items"]}


async def test_local_api_services_track_the_served_groups(api: Api) -> None:
    await define(api)
    listed = await names(api)
    assert {"v1.", "v1.apps", f"v1.{GROUP}"} <= listed and "v1beta1.metrics.k8s.io" not in listed
    table = (await api.call("GET", f"{SERVICES}/v1.apps", accept=TABLE)).value
    assert table["rows"][0]["cells"][:3] == ["v1.apps", "Local", "True"]
    await api.request("DELETE", f"{DEFINITIONS}/crontabs.{GROUP}")
    await api.request("DELETE", f"{SERVICES}/v1.apps")
    assert await names(api) == listed - {f"v1.{GROUP}"}


async def test_built_in_group_cannot_be_delegated(api: Api) -> None:
    await api.request("POST", SERVICES, api_service("apps"))
    assert (await api.request("GET", "/apis/apps/v1/deployments"))["kind"] == "DeploymentList"
    await names(api)
    assert "service" not in (await api.request("GET", f"{SERVICES}/v1.apps"))["spec"]


async def test_api_service_has_a_status_subresource(api: Api) -> None:
    created, path = await api.request("POST", SERVICES, api_service()), f"{SERVICES}/v1.a.example"
    status = {"conditions": [{"type": "Available", "status": "False", "reason": "Resting"}]}
    assert (await api.request("PUT", path, {**created, "status": status}))["status"] == {}
    await api.request("PATCH", f"{path}/status", {"status": status}, content_type=MERGE)
    table = (await api.call("GET", path, accept=TABLE)).value
    assert table["rows"][0]["cells"][:3] == ["v1.a.example", "default/web", "False (Resting)"]


@pytest.mark.parametrize(
    "body",
    [
        api_service(),
        api_service(service=None),
        api_service(insecureSkipTLSVerify=True, groupPriorityMinimum=20_000, versionPriority=1_000),
        api_service(name="other"),
        api_service("", "v2"),
        api_service(groupPriorityMinimum=0, versionPriority=1_001),
        api_service(service={}),
        api_service(service={"name": "web", "namespace": "default", "port": 0}),
        api_service(insecureSkipTLSVerify=True, caBundle="YQ=="),
        api_service(service=None, insecureSkipTLSVerify=True, caBundle="YQ=="),
    ],
)
async def test_validation_matches_kubernetes(api: Api, kubernetes_server: Server, body: Any) -> None:
    ours = (await api.call("POST", f"{SERVICES}?dryRun=All", body)).value
    try:
        theirs = kubernetes_server.api().request("POST", f"{SERVICES}?dryRun=All", body, timeout_seconds=30)
    except Refused as refusal:
        assert f"{ours['code']}: {ours['message']}" == str(refusal)
    else:
        assert ours["spec"] == theirs["spec"]
