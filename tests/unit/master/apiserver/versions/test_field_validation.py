"""Tests of field validation for custom resources: unknown and duplicate fields."""

from __future__ import annotations

import json
from typing import Any

import pytest

from tests.support.apiserver.local_api import Api
from tests.support.apiserver.versions.crontabs import CRONTABS, GROUP, SPEC, crontab, define, definition, version

conformance, param = pytest.mark.conformance, pytest.param
STRICT = f"{CRONTABS}?fieldValidation=Strict"
APPLY = {"content_type": "application/apply-patch+yaml"}
ANYTHING = {"openAPIV3Schema": {"type": "object", "x-kubernetes-preserve-unknown-fields": True}}
EMBEDDED = {"type": "object", "x-kubernetes-embedded-resource": True, "x-kubernetes-preserve-unknown-fields": True}


async def _answers(api: Api, body: Any) -> list[tuple[int, str]]:
    """Return the responses to creating and to applying the object."""
    applied = f"{CRONTABS}/applied?fieldValidation=Strict&fieldManager=me"
    again = {**body, "metadata": {**body["metadata"], "name": "applied"}}
    answers = [await api.call("POST", STRICT, body), await api.call("PATCH", applied, again, **APPLY)]
    return [(answer.status, answer.value.get("message", "")) for answer in answers]


@pytest.mark.parametrize(
    ("schema", "spec"),
    [
        param(
            ANYTHING,
            {"any": 1},
            marks=conformance("Server side field validation, unknown fields CR no validation schema"),
        ),
        param(
            None, {"replicas": 2}, marks=conformance("Server side field validation, valid CR with validation schema")
        ),
    ],
)
async def test_fields_allowed_by_the_schema_are_accepted(api: Api, schema: Any, spec: Any) -> None:
    await define(api, definition(version(**({"schema": schema} if schema else {}))))
    assert [status for status, _ in await _answers(api, crontab(**spec))] == [201, 201]


@pytest.mark.conformance("Server side field validation, unknown fields CR fails validation")
async def test_field_not_in_the_schema_is_rejected(api: Api) -> None:
    await define(api, definition(version()))
    (_, created), (_, applied) = answers = await _answers(api, crontab(unknown="x"))
    assert [status for status, _ in answers] == [400, 400]
    assert created.endswith('strict decoding error: unknown field "spec.unknown"')
    assert applied.endswith(": .spec.unknown: field not declared in schema")


@pytest.mark.conformance("Server side field validation, unknown metadata")
async def test_unknown_metadata_is_rejected_in_embedded_resources_too(api: Api) -> None:
    spec = {**SPEC, "properties": {**SPEC["properties"], "template": EMBEDDED}}
    await define(api, definition(version(spec=spec)))
    inner = {"apiVersion": "v1", "kind": "Pod", "metadata": {"name": "x", "unknownInner": "x"}}
    body = crontab(template=inner)
    body["metadata"]["unknownOuter"] = "x"
    (status, message), (_, applied) = await _answers(api, body)
    assert status == 400 and ".metadata.unknownOuter: field not declared in schema" in applied
    assert 'unknown field "metadata.unknownOuter"' in message
    assert 'unknown field "spec.template.metadata.unknownInner"' in message


async def test_duplicate_field_is_rejected_despite_preserve_unknown_fields(api: Api) -> None:
    await define(api, definition(version(schema=ANYTHING)))
    body = json.dumps(crontab(any=1)).replace('"any": 1', '"any": 1, "any": 2').encode()
    refused = await api.call("POST", STRICT, body)
    assert refused.status == 400 and 'duplicate field "spec.any"' in refused.value["message"]


@pytest.mark.conformance("Server side field validation, CR duplicates")
async def test_duplicate_yaml_key_is_rejected_with_its_line_number(api: Api) -> None:
    await define(api, definition(version(schema=ANYTHING)))
    body = f"apiVersion: {GROUP}/v1\nkind: CronTab\nmetadata:\n  name: c\nspec:\n  any: 1\n  any: 2\n".encode()
    refused = await api.call("PATCH", f"{CRONTABS}/c?fieldValidation=Strict&fieldManager=me", body, **APPLY)
    assert refused.status == 400 and refused.value["message"].endswith('line 7: key "any" already set in map')
