"""Test that the API's own groups are listed as available, and that no other server can be added."""

from __future__ import annotations

from tests.unit.master.apiserver.local_api import Api
from tests.unit.master.apiserver.versions.crontabs import GROUP, define

SERVICES = "/apis/apiregistration.k8s.io/v1/apiservices"
TABLE = "application/json;as=Table;v=v1;g=meta.k8s.io"


async def test_every_group_and_version_is_listed(api: Api) -> None:
    await define(api)
    listing = await api.made("GET", SERVICES)
    assert listing["kind"] == "APIServiceList"
    names = [item["metadata"]["name"] for item in listing["items"]]
    assert {"v1.", "v1.apps", "v1beta1.metrics.k8s.io", f"v1.{GROUP}"} <= set(names)
    table = (await api.call("GET", f"{SERVICES}/v1.apps", accept=TABLE)).value
    assert table["rows"][0]["cells"][:3] == ["v1.apps", "Local", "True"]
    assert (await api.call("GET", f"{SERVICES}/v9.apps")).status == 404


async def test_an_aggregated_server_is_refused_with_words(api: Api) -> None:
    spec = {"group": "a.example", "version": "v1", "service": {"name": "a", "namespace": "default"}}
    body = {
        "apiVersion": "apiregistration.k8s.io/v1",
        "kind": "APIService",
        "metadata": {"name": "v1.a.example"},
        "spec": spec,
    }
    answer = await api.call("POST", SERVICES, body)
    assert answer.status == 422 and "CustomResourceDefinition" in answer.value["message"]
