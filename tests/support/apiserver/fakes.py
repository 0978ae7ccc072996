"""Fakes of the API server's dependencies: the store, a worker, a WebSocket and the masters."""

from __future__ import annotations

import datetime as dt
import random
from collections.abc import AsyncIterator
from contextlib import AbstractAsyncContextManager, asynccontextmanager
from typing import Any

import trio

from orchestr8.api import kinds
from orchestr8.api.encoding import codec
from orchestr8.errors import Orchestr8Error
from orchestr8.master.apiserver.deps import ApiDeps, WatchStream
from orchestr8.master.apiserver.messages import ClientGone, Query, Request
from orchestr8.master.route_table import ROUTES
from orchestr8.master.storage.health.metrics import volume_series
from orchestr8.pki import ca
from orchestr8.pki.authorities import Authorities
from orchestr8.pki.trust import Trust
from orchestr8.raft.membership.members import Members
from orchestr8.store.command import Key, Put, Result, Txn, encode_batch
from orchestr8.store.state import State
from orchestr8.store.view import View
from orchestr8.util.clock import Clock
from orchestr8.util.names import NameGenerator


def state_with(*objects: Any) -> State:
    state = State(kinds.LEVEL)
    for obj in objects:
        key = Key(obj.kind, obj.metadata.namespace or "", obj.metadata.name)
        (result,) = state.apply(encode_batch([Txn("", (), (Put(key, codec.encode(obj)),))]))
        assert not result.error, result
    return state


def get(path: str, query: str = "", **headers: str) -> Request:
    return Request("GET", path, Query.parse(query), {name.replace("_", "-"): value for name, value in headers.items()})


class FakeStore:
    """A read-only store that is always current, so a read barrier never waits."""

    def __init__(self, state: State) -> None:
        self._state = state

    @property
    def revision(self) -> int:
        return self._state.revision

    def view(self) -> View:
        return self._state.view()

    async def propose(self, txn: Txn) -> Result:
        raise AssertionError("nothing here writes")

    async def read_barrier(self) -> int:
        await trio.lowlevel.checkpoint()
        return self.revision

    def watch(self, since_revision: int) -> AbstractAsyncContextManager[WatchStream]:
        raise AssertionError("nothing here watches")


class FakeWorker:
    """A worker that sends the messages in ``says`` in order, then closes the stream or raises ``failure``.

    With ``quiet``, the stream stays open instead. ``replies`` maps the first key of a message from the master to the
    worker's response.
    """

    def __init__(self, *says: Any, failure: Orchestr8Error | None = None, quiet: bool = False) -> None:
        self.opened: list[tuple[str, str, dict[str, Any]]] = []
        self.received: list[Any] = []
        self.replies: dict[str, Any] = {}
        self.closed = False
        self._failure = failure
        self._quiet = quiet
        self._send, self._receive = trio.open_memory_channel[Any](64)
        for message in says:
            self._send.send_nowait(message)

    @asynccontextmanager
    async def open_stream(self, node: str, method: str, params: dict[str, Any]) -> AsyncIterator[FakeWorker]:
        self.opened.append((node, method, params))
        try:
            yield self
        finally:
            self.closed = True

    async def send(self, value: Any) -> None:
        await trio.lowlevel.checkpoint()
        self.received.append(value)
        reply = self.replies.get(next(iter(value)))
        if reply is not None:
            self._send.send_nowait(reply)

    async def send_eof(self) -> None:
        await trio.lowlevel.checkpoint()

    async def receive(self) -> Any:
        await trio.lowlevel.checkpoint()
        if not self._quiet and not self._receive.statistics().current_buffer_used:
            raise self._failure or trio.EndOfChannel
        return await self._receive.receive()


class FakeSocket:
    """A WebSocket client that sends ``says`` and then disconnects, or stays connected if ``stays`` is set."""

    def __init__(self, *says: bytes, stays: bool = True, gone: bool = False) -> None:
        self.received: list[bytes] = []
        self._says = list(says)
        self._stays = stays
        self._gone = gone

    async def receive(self) -> bytes | None:
        await trio.lowlevel.checkpoint()
        if self._says:
            return self._says.pop(0)
        if self._stays:
            await trio.sleep_forever()
        return None

    async def send(self, message: bytes) -> None:
        await trio.lowlevel.checkpoint()
        if self._gone:
            raise ClientGone
        self.received.append(message)


AUTHORITY = ca.create(dt.datetime(2026, 1, 1, tzinfo=dt.UTC))


class FakeMasters:
    """A membership API that records the requested changes, or raises ``failure``."""

    def __init__(self) -> None:
        self.asked: list[Any] = []
        self.failure: Orchestr8Error | None = None

    async def describe(self) -> dict[str, Any]:
        await trio.lowlevel.checkpoint()
        return {"leader": "m1", "masters": [{"name": "m1", "role": "leader", "address": "127.0.0.1:7443"}]}

    def host_names(self) -> frozenset[str]:
        return frozenset({"m1", "10.0.0.1"})

    def fingerprint(self) -> str:
        return "0a1b2c3d"

    async def change(self, change: Any) -> Members:
        await self._take(change)
        return Members()

    async def hand_over(self, to: str) -> None:
        await self._take(to)

    async def _take(self, asked: Any) -> None:
        await trio.lowlevel.checkpoint()
        self.asked.append(asked)
        if self.failure is not None:
            raise self.failure


async def _nothing() -> dict[str, Any]:
    return {}


def deps(state: State, worker: FakeWorker) -> ApiDeps:
    return ApiDeps(
        store=FakeStore(state),
        sessions=worker,
        names=NameGenerator(random.Random(1)),
        clock=Clock(1_770_000_000.0),
        verifier=lambda token: None,
        trust=Trust(Authorities(AUTHORITY)),
        masters=FakeMasters(),
        status_fn=_nothing,
        routes=ROUTES,
        volume_series_fn=volume_series,
    )
