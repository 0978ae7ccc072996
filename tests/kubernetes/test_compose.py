"""Tests that kube-apiserver and our API both accept the objects that `orchestr8 compose` generates."""

from __future__ import annotations

import pytest

from orchestr8.api import kinds
from tests.kubernetes.comparison import ServerPair, collection_path
from tests.support.compose.samples import SAMPLES, converted


@pytest.mark.parametrize("node", ["", "w1"], ids=["copies", "bind-node"])
@pytest.mark.parametrize("name", SAMPLES)
async def test_both_servers_accept_every_object_without_warnings(both: ServerPair, name: str, node: str) -> None:
    for each in converted(SAMPLES[name], node).objects:
        path = f"{collection_path(kinds.by_name(each['kind']))}?dryRun=All&fieldValidation=Strict"
        for answer in await both.ask("POST", path, each):
            assert (answer.status, answer.warnings) == (201, ()), (each["metadata"]["name"], answer.value)
