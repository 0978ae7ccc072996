"""Tests of common workflows with the real ``kubectl apply --server-side``."""

from __future__ import annotations

import json
from collections.abc import AsyncIterator
from pathlib import Path
from typing import Any

import pytest

from tests.support.apiserver.kubectl import Kubectl, kubectl_for
from tests.support.apiserver.local_api import Api
from tests.support.apiserver.samples import CONFIG_MAPS, DEPLOYMENTS, config_map, deployment

SERVER_SIDE = ("apply", "--server-side", "-f", "-")


@pytest.fixture
async def kubectl(api: Api, tmp_path: Path) -> AsyncIterator[Kubectl]:
    async with kubectl_for(api, tmp_path) as client:
        yield client


async def managers(api: Api, path: str) -> dict[str, Any]:
    obj = await api.request("GET", path)
    return {f"{entry['manager']} {entry['operation']}": entry["fieldsV1"] for entry in obj["metadata"]["managedFields"]}


async def test_apply_creates_changes_and_drops_fields(api: Api, kubectl: Kubectl) -> None:
    assert (
        "configmap/c serverside-applied"
        in (await kubectl(*SERVER_SIDE, stdin=json.dumps(config_map(a="1", b="2")))).stdout
    )
    await kubectl(*SERVER_SIDE, stdin=json.dumps(config_map(a="1", b="2")))
    await kubectl(*SERVER_SIDE, "--dry-run=server", stdin=json.dumps(config_map(a="7")))
    assert (await api.request("GET", f"{CONFIG_MAPS}/c"))["data"] == {"a": "1", "b": "2"}
    await kubectl(*SERVER_SIDE, stdin=json.dumps(config_map(a="3")))
    assert (await api.request("GET", f"{CONFIG_MAPS}/c"))["data"] == {"a": "3"}
    assert await managers(api, f"{CONFIG_MAPS}/c") == {"kubectl Apply": {"f:data": {"f:a": {}}}}


async def test_conflict_is_reported_and_can_be_forced(api: Api, kubectl: Kubectl) -> None:
    await kubectl(*SERVER_SIDE, stdin=json.dumps(deployment()))
    await kubectl("scale", "deployment/web", "--replicas=5")
    stderr = (await kubectl(*SERVER_SIDE, stdin=json.dumps(deployment()), code=1)).stderr
    assert 'conflict with "kubectl" with subresource "scale" using apps/v1: .spec.replicas' in stderr
    assert "--force-conflicts" in stderr
    await kubectl(*SERVER_SIDE, "--force-conflicts", stdin=json.dumps(deployment()))
    assert (await api.request("GET", f"{DEPLOYMENTS}/web"))["spec"]["replicas"] == 2


@pytest.mark.parametrize("apply", [SERVER_SIDE, ("apply", "-f", "-")])
async def test_apply_without_replicas_keeps_the_scaled_count(api: Api, kubectl: Kubectl, apply: Any) -> None:
    body = deployment()
    del body["spec"]["replicas"]
    await kubectl(*apply, stdin=json.dumps(body))
    await kubectl("scale", "deployment/web", "--replicas=5")
    body["spec"]["revisionHistoryLimit"] = 3
    await kubectl(*apply, stdin=json.dumps(body))
    spec = (await api.request("GET", f"{DEPLOYMENTS}/web"))["spec"]
    assert (spec["replicas"], spec["revisionHistoryLimit"]) == (5, 3)


async def test_migration_between_client_side_and_server_side_apply(api: Api, kubectl: Kubectl) -> None:
    labels = {"a": "1", "b": "2"}
    await kubectl("apply", "-f", "-", stdin=json.dumps(config_map(labels=labels, a="1", b="2")))
    assert list(await managers(api, f"{CONFIG_MAPS}/c")) == ["kubectl-client-side-apply Update"]
    await kubectl(*SERVER_SIDE, stdin=json.dumps(config_map(labels={"a": "9"}, a="9")))
    stored = await api.request("GET", f"{CONFIG_MAPS}/c")
    assert stored["data"] == {"a": "9"} and stored["metadata"]["labels"] == {"a": "9"}
    assert set(await managers(api, f"{CONFIG_MAPS}/c")) == {"kubectl Apply", "kubectl-last-applied Apply"}
    # Switching back works too, because the last-applied annotation was kept up to date.
    await kubectl("apply", "-f", "-", stdin=json.dumps(config_map(b="3")))
    assert (await api.request("GET", f"{CONFIG_MAPS}/c"))["data"] == {"b": "3"}
