"""Tests of the OpenAPI schemas published for CRDs, and of how the real kubectl uses them."""

from __future__ import annotations

import json
from pathlib import Path
from typing import Any

import pytest

from tests.support.apiserver.kubectl import kubectl_for
from tests.support.apiserver.local_api import Api
from tests.support.apiserver.versions.crontabs import (
    DEFINITIONS,
    GROUP,
    SPEC,
    control,
    crontab,
    define,
    definition,
    version,
)

KEEP = {"type": "object", "x-kubernetes-preserve-unknown-fields": True}


async def published(api: Api, group: str = GROUP) -> dict[str, set[str]]:
    """Return the group's kinds in OpenAPI v3 by version, and assert that OpenAPI v2 has the same kinds."""
    index = (await api.request("GET", "/openapi/v3"))["paths"]
    kinds_by_version = {}
    for place, where in index.items():
        if place.startswith(f"apis/{group}/"):
            schemas = (await api.request("GET", where["serverRelativeURL"]))["components"]["schemas"]
            kinds = {
                each["kind"]
                for schema in schemas.values()
                for each in schema.get("x-kubernetes-group-version-kind", ())
            }
            kinds_by_version[place.rpartition("/")[2]] = {kind for kind in kinds if kind in ("CronTab", "Box")}
    prefix = ".".join(reversed(group.split(".")))
    in_v2 = {name for name in (await api.request("GET", "/openapi/v2"))["definitions"] if name.startswith(prefix)}
    assert {name for name in in_v2 if not name.endswith("List")} == {
        f"{prefix}.{name}.{kind}" for name, kinds in kinds_by_version.items() for kind in kinds
    }
    return kinds_by_version


@pytest.mark.conformance(
    "Custom Resource OpenAPI Publish, varying kinds", "Custom Resource OpenAPI Publish, varying versions"
)
async def test_every_version_and_kind_of_a_group_is_published(api: Api) -> None:
    await define(api, definition(version(), version("v2", storage=False)))
    await define(api, definition(version("v2"), plural="boxes", kind="Box"))
    assert await published(api) == {"v1": {"CronTab"}, "v2": {"CronTab", "Box"}}


@pytest.mark.conformance("Custom Resource OpenAPI Publish, varying groups")
async def test_every_group_is_published(api: Api) -> None:
    await define(api)
    other = definition(version("v3"), plural="boxes", kind="Box")
    other["metadata"]["name"] = "boxes.other.example.com"
    other["spec"]["group"] = "other.example.com"
    await define(api, other)
    assert await published(api) == {"v1": {"CronTab"}}
    assert await published(api, "other.example.com") == {"v3": {"Box"}}


@pytest.mark.conformance(
    "Custom Resource OpenAPI Publish, stop serving version", "Custom Resource OpenAPI Publish, version rename"
)
async def test_unserved_or_renamed_version_is_unpublished(api: Api) -> None:
    await define(api, definition(version(), version("v2", storage=False)))
    where = f"{DEFINITIONS}/crontabs.{GROUP}"
    await api.request("PUT", where, definition(version(), version("v2", storage=False, served=False)))
    control(api)
    assert (await published(api)).keys() == {"v1"}
    await api.request("PUT", where, definition(version(), version("v3", storage=False)))
    control(api)
    assert (await published(api)).keys() == {"v1", "v3"}


@pytest.mark.parametrize(
    ("schema", "explained"),
    [
        pytest.param(
            KEEP,
            ("crontabs", "KIND: CronTab"),
            marks=pytest.mark.conformance(
                "Custom Resource OpenAPI Publish, with x-kubernetes-preserve-unknown-fields at root",
                "Custom Resource OpenAPI Publish, with x-kubernetes-preserve-unknown-fields in object",
            ),
        ),
        pytest.param(
            {"type": "object", "properties": {"spec": KEEP}},
            ("crontabs.spec", "FIELD: spec <Object>"),
            marks=pytest.mark.conformance(
                "Custom Resource OpenAPI Publish, with x-kubernetes-preserve-unknown-fields in embedded object"
            ),
        ),
    ],
    ids=["root", "embedded"],
)
async def test_kubectl_accepts_unknown_fields_where_they_are_preserved(
    api: Api, tmp_path: Path, schema: Any, explained: tuple[str, str]
) -> None:
    await define(api, definition(version(schema={"openAPIV3Schema": schema})))
    async with kubectl_for(api, tmp_path) as kubectl:
        for verb, value in (("create", 1), ("apply", 2)):
            await kubectl(verb, "-f", "-", stdin=json.dumps(crontab(anything=value)))
        kept = (await kubectl("get", "crontab", "c", "-o", "jsonpath={.spec.anything}")).stdout
        output = " ".join((await kubectl("explain", explained[0])).stdout.split())
    assert kept == "2" and explained[1] in output and "DESCRIPTION:" in output


@pytest.mark.conformance("Custom Resource OpenAPI Publish, with validation schema")
async def test_kubectl_enforces_and_explains_the_schema(api: Api, tmp_path: Path) -> None:
    await define(api, definition(version(spec={**SPEC, "required": ["cronSpec"]})))
    async with kubectl_for(api, tmp_path) as kubectl:
        for wrong, complaint in ({"cronSpec": "* * * * *", "x": 1}, "spec.x"), ({"replicas": 1}, "spec.cronSpec"):
            for verb in ("create", "apply"):
                refused = await kubectl(verb, "-f", "-", stdin=json.dumps(crontab(**wrong)), code=1)
                assert complaint in refused.stderr
        await kubectl("apply", "-f", "-", stdin=json.dumps(crontab(cronSpec="* * * * *")))
        assert "replicas" in (await kubectl("explain", "crontabs.spec")).stdout
        assert "<integer>" in (await kubectl("explain", "crontabs.spec.replicas")).stdout
        whole, metadata = [(await kubectl("explain", each)).stdout for each in ("crontabs", "crontabs.metadata")]
    assert "apiVersion <string> APIVersion defines" in " ".join(whole.split())
    assert "DESCRIPTION: Standard object's metadata" in " ".join(metadata.split())
    assert "creationTimestamp <string> CreationTimestamp is a timestamp" in " ".join(metadata.split())
