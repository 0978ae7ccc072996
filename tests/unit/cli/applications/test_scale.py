"""Tests of `orchestr8 scale --current`: a changed replica count is a conflict, but a changed status is not."""

from __future__ import annotations

from typing import Any

import pytest

from orchestr8.cli.applications.scale import _scale
from orchestr8.cli.objects.changes import ChangeSender
from orchestr8.cli.transport.http import ApiResponse
from orchestr8.errors import Conflict


class Api:
    """A fake Deployment that changes ``moves`` times between read and write, and then has ``then`` replicas."""

    def __init__(self, moves: int, then: int = 1) -> None:
        self.moves, self.replicas, self.then, self.revision = moves, 1, then, 1

    def get(self, path: str) -> dict[str, Any]:
        return {"spec": {"replicas": self.replicas}, "metadata": {"resourceVersion": str(self.revision)}}

    def request(self, method: str, path: str, body: dict[str, Any], content_type: str) -> ApiResponse:
        if self.moves:
            self.moves, self.revision, self.replicas = self.moves - 1, self.revision + 1, self.then
        if body["metadata"]["resourceVersion"] != str(self.revision):
            raise Conflict("the object has been modified")
        self.replicas = body["spec"]["replicas"]
        return ApiResponse(200, b"{}")


class Cluster:
    def __init__(self, api: Api) -> None:
        self.api = api

    def path(self, item: Any, subresource: str) -> str:
        return "/scale"


class Item:
    text = "deployment.apps/web"


def test_concurrent_status_change_is_retried() -> None:
    api = Api(moves=3)
    _scale(Cluster(api), ChangeSender(None, "none"), Item(), 3, current=1)  # type: ignore[arg-type]
    assert api.replicas == 3


def test_concurrent_replica_change_is_a_conflict() -> None:
    api = Api(moves=1, then=2)
    with pytest.raises(Conflict, match="has 2 replicas, not 1"):
        _scale(Cluster(api), ChangeSender(None, "none"), Item(), 3, current=1)  # type: ignore[arg-type]
    assert api.replicas == 2
