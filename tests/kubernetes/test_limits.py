"""Tests that object size limits match those of Kubernetes."""

from __future__ import annotations

import base64
from typing import Any

import pytest

from orchestr8.limits import KIB, MIB
from tests.kubernetes.comparison import MERGE, ServerPair
from tests.support.apiserver.samples import CONFIG_MAPS, DEPLOYMENTS, deployment

SECRETS = "/api/v1/namespaces/default/secrets"


@pytest.mark.parametrize(("path", "field"), [(SECRETS, "data"), (CONFIG_MAPS, "binaryData"), (CONFIG_MAPS, "data")])
async def test_decoded_data_is_limited_to_one_mebibyte(both: ServerPair, path: str, field: str) -> None:
    def data(size_bytes: int) -> dict[str, Any]:
        text = "x" * size_bytes
        return {
            field: {"a": text if (path, field) == (CONFIG_MAPS, "data") else base64.b64encode(text.encode()).decode()}
        }

    name = f"full-{field.lower()}"
    metadata = {"name": name, "annotations": {"a": "x" * 250 * KIB}}
    theirs, ours = await both.ask("POST", path, {"metadata": metadata, **data(MIB)})
    assert (theirs.status, ours.status) == (201, 201)
    assert ours.value[field] == theirs.value[field]
    theirs, ours = await both.ask("PATCH", f"{path}/{name}", data(MIB + 1), MERGE)
    assert (theirs.status, ours.status) == (422, 422)
    assert ours.value["message"] == theirs.value["message"]


@pytest.mark.parametrize(("size_bytes", "is_taken"), [(1_530 * KIB, True), (1_537 * KIB, False)])
async def test_other_objects_are_limited_to_one_and_a_half_mebibytes(
    both: ServerPair, size_bytes: int, is_taken: bool
) -> None:
    long = deployment(f"long-{size_bytes}")
    long["spec"]["template"]["spec"]["containers"][0]["args"] = ["x" * size_bytes]
    theirs, ours = await both.ask("POST", DEPLOYMENTS, long)
    assert (theirs.is_success, ours.is_success) == (is_taken, is_taken)
