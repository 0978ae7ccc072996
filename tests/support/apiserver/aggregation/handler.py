"""Helpers that run the availability check of APIServices and wait for its result."""

from __future__ import annotations

from collections.abc import AsyncIterator
from contextlib import asynccontextmanager

import trio

from orchestr8.api.cluster.api_services import AVAILABLE, APIService
from orchestr8.api.machinery.conditions import find_condition
from orchestr8.master.apiserver.aggregation.availability import check_availability
from orchestr8.master.apiserver.aggregation.client import ExtensionClient
from tests.support.apiserver.local_api import Api

THINGS = "/apis/a.example/v1/namespaces/default/things"


@asynccontextmanager
async def leading(api: Api) -> AsyncIterator[None]:
    async with trio.open_nursery() as nursery:
        nursery.start_soon(check_availability, api.store, api.deps, ExtensionClient(api.deps))
        yield
        nursery.cancel_scope.cancel()


async def until_reason(api: Api, reason: str, name: str = "v1.a.example") -> str:
    """Wait until the condition Available has this reason, and return its message."""
    condition = None
    with trio.move_on_after(90):
        while condition is None or condition.reason != reason:
            await trio.sleep(0.1)
            condition = find_condition(api.store.view().get(APIService, "", name), AVAILABLE)
        return str(condition.message)
    raise AssertionError(f"{name} is not {reason}: {condition}")
