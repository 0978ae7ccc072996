"""Tests that enumerate the routes of a real master, so that a new route cannot bypass the common protections."""

from __future__ import annotations

import dataclasses
import itertools
from collections.abc import AsyncIterator
from contextlib import asynccontextmanager
from types import SimpleNamespace

import msgspec
import pytest
import trio

from orchestr8 import limits
from orchestr8.master.access.identity import Identity
from orchestr8.master.apiserver.deps import AdminRoute
from orchestr8.master.apiserver.fairness.budget import current_budget
from orchestr8.master.apiserver.fairness.executor import FairExecutor
from orchestr8.master.apiserver.formats import bodies
from orchestr8.master.apiserver.handler import ApiHandler
from orchestr8.master.apiserver.messages import Request
from orchestr8.master.apiserver.non_resource_paths import _PATHS
from orchestr8.master.apiserver.object_client import ObjectClient
from orchestr8.master.apiserver.own_routes import OWN_API
from tests.simulation.cluster.world import world_of
from tests.support.dashboard.masters import ROOT, certificate

pytestmark = pytest.mark.usefixtures("inline_threads")

METHODS = ("GET", "POST", "PUT", "PATCH", "DELETE")
SUBPATHS = (
    *("", "/default", "/default/web", "/default/web/sync", "/default/web/test", "/default/deployments/web"),
    *("/namespaces/default", "/revert", "/link", "/eviction"),
)
RESOURCES = ("/api/v1/namespaces/default/pods", "/apis/apps/v1/deployments", "/api/v1/namespaces/default/pods/web")
NOBODY = certificate("nobody")


async def _deliver(*_: object) -> None:
    raise AssertionError("no channel exists")


@asynccontextmanager
async def master() -> AsyncIterator[SimpleNamespace]:
    """Yield a master's handler, and a request for every route, method and likely subpath."""
    async with world_of(seed=1, masters=1, workers=0, deliver=_deliver) as world:
        await trio.sleep(5)
        deps = dataclasses.replace(world.masters["m1"].deps, audit=SimpleNamespace(record=lambda entry: None))
        assert {"edit", "notifications", "whatif"} <= deps.routes.keys()
        own = [f"{OWN_API}{name}" for name in (*deps.routes, "upgrade", "doctor")]
        requests = [
            Request(method, root + rest, body=b'{"text": [')
            for root, rest, method in itertools.product({*own, *_PATHS, *RESOURCES}, SUBPATHS, METHODS)
        ]
        checking = {name for name, route in deps.routes.items() if not isinstance(route, AdminRoute)}
        yield SimpleNamespace(deps=deps, handler=ApiHandler(deps), requests=requests, own=checking)


def sent_by(request: Request, who: object, **changes: object) -> Request:
    return msgspec.structs.replace(request, certificate=who, **changes)


async def test_no_route_parses_the_body_of_a_user_without_permissions(autojump_clock, monkeypatch):
    parsed = []

    def record(*arguments):
        parsed.append(arguments)
        raise AssertionError("parsed")

    async with master() as m:
        monkeypatch.setattr(Request, "json", record)
        monkeypatch.setattr(bodies, "parse_body", record)
        for request in m.requests:
            response = await m.handler.handle(sent_by(request, NOBODY, body=b"[" * 2_000))
            assert not parsed and response.status < 500, (request.method, request.path)


async def test_every_route_runs_in_the_fair_queues_with_a_budget(autojump_clock, monkeypatch):
    budgets, run = [], FairExecutor.run

    def record(executor, flow, work, **how):
        budgets.append((executor, flow.user, current_budget.get()))
        return run(executor, flow, work, **how)

    async with master() as m:
        monkeypatch.setattr(FairExecutor, "run", record)
        for request in (each for each in m.requests if not each.path.startswith("/api")):
            await m.handler.handle(sent_by(request, NOBODY))
            executor, user, budget = budgets.pop()
            assert (executor, user, budget.account, budget.is_open) == (m.deps.executor, "nobody", "nobody", False)
            assert budget.allowance.cpu_seconds <= limits.HTTP_REQUEST_SECONDS
            assert budget.allowance.memory_bytes <= limits.HTTP_MEMORY_BYTES_PER_ACCOUNT
        assert m.deps.executor.held_bytes == {}

        job = ObjectClient.acting_as(m.deps, Identity("owner", ("system:masters",)))  # as a git source does
        assert await job.find(job.target("v1", "Namespace", "", "default"))
        assert [(executor, user, budget.account) for executor, user, budget in budgets] == [
            (m.deps.executor, "owner", "owner")
        ]


async def test_every_route_that_reads_a_body_authorizes_first(autojump_clock):
    """Reading a body before ``require`` is a bug, which gives a 500 even to an administrator."""
    async with master() as m:
        messages = {}
        for request in (each for each in m.requests if each.path.removeprefix(OWN_API).split("/")[0] in m.own):
            response = await m.handler.handle(sent_by(request, ROOT))
            assert response.status < 500, (request.method, request.path)
            messages[request.method, request.path.removeprefix(OWN_API)] = getattr(response, "body", b"")
        assert b"invalid request body" in messages["POST", "whatif"]
        assert b"invalid request body" in messages["POST", "notifications/default/web"]
