"""Tests that responses conform to the OpenAPI documents, from which tools generate clients and tests."""

from __future__ import annotations

import re
from typing import Any

import jsonschema
import pytest

from orchestr8.api import openapi
from tests.support.apiserver.local_api import Api
from tests.support.apiserver.samples import (
    CONFIG_MAPS,
    DEPLOYMENTS,
    PODS,
    SERVICES,
    config_map,
    deployment,
    pod,
    service,
)

MERGE = "application/merge-patch+json"


async def checked(api: Api, method: str, path: str, body: Any = None, **how: Any) -> int:
    """Send a request, and check the response against the schema of that path, method and status."""
    answer = await api.call(method, path, body, **how)
    group, version = re.match(r"/api(?:s/([^/]+))?/([^/]+)/", path).groups("")  # type: ignore[union-attr]
    document = openapi.document(group, version)
    bare = path.partition("?")[0]
    for template, item in document["paths"].items():
        if re.fullmatch(re.sub(r"{\w+}", "[^/]+", template), bare) and method.lower() in item:
            responses = item[method.lower()]["responses"]
            break
    else:
        raise AssertionError(f"{method} {bare} is in no document")
    response = responses.get(str(answer.status), responses["default"])
    schema = response["content"]["application/json"]["schema"]
    jsonschema.Draft4Validator({**schema, "components": document["components"]}).validate(answer.value)
    return answer.status


@pytest.mark.parametrize(
    ("collection", "body"),
    [(CONFIG_MAPS, config_map(a="1")), (DEPLOYMENTS, deployment()), (PODS, pod()), (SERVICES, service())],
    ids=["configmaps", "deployments", "pods", "services"],
)
async def test_crud_responses_conform_to_the_schema(api: Api, collection: str, body: Any) -> None:
    one = f"{collection}/{body['metadata']['name']}"
    label = {"metadata": {"labels": {"a": "b"}}}
    assert await checked(api, "GET", one) == 404
    assert await checked(api, "POST", collection, body) == 201
    assert await checked(api, "POST", collection, body) == 409
    assert await checked(api, "GET", one) == 200
    assert await checked(api, "GET", f"{collection}?limit=1") == 200
    assert await checked(api, "PATCH", one, label, content_type=MERGE) == 200
    assert await checked(api, "PUT", one, {"kind": "None"}) == 400
    assert await checked(api, "DELETE", one) == 200
    applied = {"content_type": "application/apply-patch+yaml"}
    assert await checked(api, "PATCH", f"{one}?fieldManager=me", body, **applied) == 201
    assert await checked(api, "DELETE", collection) == 200


async def test_scale_and_status_follow_their_schemas(api: Api) -> None:
    await api.request("POST", DEPLOYMENTS, deployment())
    assert await checked(api, "GET", f"{DEPLOYMENTS}/web/scale") == 200
    assert await checked(api, "PATCH", f"{DEPLOYMENTS}/web/scale", {"spec": {"replicas": 3}}, content_type=MERGE) == 200
    assert await checked(api, "PATCH", f"{DEPLOYMENTS}/web/status", {"status": {}}, content_type=MERGE) == 200
