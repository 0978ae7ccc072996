"""Tests of routes under /orchestr8/v1: any authenticated user can call them, with that user's permissions."""

from __future__ import annotations

import dataclasses

from orchestr8.api.access.rules import Attributes
from orchestr8.master.access.identity import Identity
from orchestr8.master.apiserver.handler import ApiHandler
from orchestr8.master.apiserver.messages import Response


async def _answer(_deps, call):
    match call.rest:
        case ["guarded"]:
            call.require(Attributes("list", resource="secrets", namespace="default"))
        case ["through"]:
            return await call.api("GET", "/api/v1/namespaces", "limit=1")
    return Response(body=b"{}")


async def test_route_runs_with_the_permissions_of_its_caller(api):
    verifier = {"nothing": Identity("ann")}.get
    api.handler = ApiHandler(dataclasses.replace(api.deps, routes={"trial": _answer}, verifier=verifier))

    async def statuses(**how):
        return [
            (await api.call("GET", f"/orchestr8/v1/trial/{each}", **how)).status for each in ("", "guarded", "through")
        ]

    assert await statuses() == [200, 200, 200]
    assert await statuses(authorization="Bearer nothing") == [200, 403, 403]
    assert await statuses(impersonate_user="ann") == [200, 403, 403]
    assert await statuses(who=None) == [401, 401, 401]
    assert len((await api.request("GET", "/orchestr8/v1/trial/through"))["items"]) == 1
