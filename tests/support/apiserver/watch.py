"""Helpers that open a watch and collect its events."""

from __future__ import annotations

import json
from collections.abc import AsyncIterator, Awaitable, Callable
from contextlib import asynccontextmanager
from typing import Any

import trio
import trio.testing

from orchestr8.master.apiserver.messages import StreamResponse
from tests.support.apiserver.local_api import Api

TABLE = "application/json;as=Table;v=v1;g=meta.k8s.io,application/json"
MERGE = "application/merge-patch+json"


class Seen:
    """The events of one watch."""

    def __init__(self) -> None:
        self.events: list[dict[str, Any]] = []
        self.ended = False
        self.slow: Callable[[], Awaitable[None]] | None = None
        self._more = trio.Event()

    async def send(self, data: bytes) -> None:
        if self.slow is not None:
            await self.slow()
        self.events += [json.loads(line) for line in data.splitlines()]
        self._more.set()
        self._more = trio.Event()

    async def settle(self) -> list[tuple[str, str]]:
        """Wait until all tasks are blocked, and return the (type, name) of each event since the last call."""
        await trio.testing.wait_all_tasks_blocked()
        return self._taken()

    async def until(self, count: int) -> list[tuple[str, str]]:
        """Wait for ``count`` events and return them like ``settle``. Use this if events depend on a real socket."""
        with trio.fail_after(60):
            while len(self.events) < count:
                await self._more.wait()
        return self._taken()

    def _taken(self) -> list[tuple[str, str]]:
        events, self.events = self.events, []
        return [(event["type"], event["object"].get("metadata", {}).get("name", "")) for event in events]


@asynccontextmanager
async def watching(api: Api, path: str, **headers: str) -> AsyncIterator[Seen]:
    answer = await api.ask("GET", f"{path}{'&' if '?' in path else '?'}watch=true", **headers)
    assert isinstance(answer, StreamResponse), answer
    seen = Seen()

    async def run() -> None:
        await answer.run(seen.send)
        seen.ended = True

    async with trio.open_nursery() as nursery:
        nursery.start_soon(run)
        yield seen
        nursery.cancel_scope.cancel()
