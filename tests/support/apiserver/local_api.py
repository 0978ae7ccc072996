"""The API handler on an in-process store with the real state machine, without sockets or Raft."""

from __future__ import annotations

import datetime as dt
import json
import random
from collections.abc import AsyncIterator, Callable
from contextlib import asynccontextmanager
from typing import Any

import trio

from orchestr8.api import kinds
from orchestr8.api.core.namespace import Namespace
from orchestr8.api.encoding import codec
from orchestr8.api.machinery.defaults import apply_defaults
from orchestr8.api.meta import ObjectMeta
from orchestr8.errors import from_code
from orchestr8.master.access.identity import Identity
from orchestr8.master.apiserver.deps import ApiDeps
from orchestr8.master.apiserver.handler import ApiHandler
from orchestr8.master.apiserver.messages import AnyResponse, ClientCertificate, Query, Request, Response, StreamResponse
from orchestr8.master.route_table import ROUTES
from orchestr8.master.storage.health.metrics import volume_series
from orchestr8.pki.authorities import Authorities
from orchestr8.pki.trust import Trust
from orchestr8.store.command import Key, Put, Result, Txn, encode_batch
from orchestr8.store.state import State
from orchestr8.store.view import Change, View
from orchestr8.util.clock import Clock
from orchestr8.util.names import NameGenerator
from tests.support.apiserver.fakes import AUTHORITY, FakeMasters, FakeWorker

EPOCH_SECONDS = dt.datetime(2026, 1, 2, 3, 4, 5, tzinfo=dt.UTC).timestamp()
ADMIN = ClientCertificate("kubernetes-admin", ("system:masters",))


class LocalStore:
    """An in-memory store. While ``lagging`` is set, writes of other clients appear only after a read barrier."""

    def __init__(self) -> None:
        self.barriers = 0
        self.proposals = 0
        self.lagging = False
        self.refuse: Callable[[Txn], Exception | None] = lambda txn: None
        self._leader = State(kinds.LEVEL)
        self._local = State(kinds.LEVEL)
        self._log: list[bytes] = []
        self._applied = 0
        self._advanced = trio.Event()

    @property
    def revision(self) -> int:
        return self._local.revision

    def view(self) -> View:
        return self._local.view()

    async def propose(self, txn: Txn) -> Result:
        await trio.lowlevel.checkpoint()
        self.proposals += 1
        refused = self.refuse(txn)
        if refused is not None:
            raise refused
        result = self._commit(txn)
        self._catch_up()
        if result.error:
            raise from_code(result.error, result.message)
        return result

    async def read_barrier(self) -> int:
        await trio.lowlevel.checkpoint()
        self.barriers += 1
        self._catch_up()
        return self.revision

    @asynccontextmanager
    async def watch(self, since_revision: int, topic: Key | None = None) -> AsyncIterator[_Changes]:
        yield _Changes(self, since_revision)

    def load(self, view: View) -> None:
        """Replace all objects with those of ``view``, exactly as they are stored. No watch may be open."""
        self._leader, self._local = State.copy_of(view, kinds.LEVEL), State.copy_of(view, kinds.LEVEL)
        self._applied = len(self._log)

    def put(self, obj: Any) -> None:
        """Write an object as another client."""
        key = Key(obj.kind, obj.metadata.namespace, obj.metadata.name)
        result = self.commit(Txn("", (), (Put(key, codec.encode(obj)),)))
        assert not result.error, result

    def commit(self, txn: Txn) -> Result:
        """Commit a transaction as another client."""
        result = self._commit(txn)
        if not self.lagging:
            self._catch_up()
        return result

    def _commit(self, txn: Txn) -> Result:
        entry = encode_batch([txn])
        (result,) = self._leader.apply(entry)
        self._log.append(entry)
        return result

    def _catch_up(self) -> None:
        for entry in self._log[self._applied :]:
            self._local.apply(entry)
        self._applied = len(self._log)
        self._advanced.set()
        self._advanced = trio.Event()


class _Changes:
    def __init__(self, store: LocalStore, revision: int) -> None:
        self._store = store
        self.revision = revision

    def __aiter__(self) -> _Changes:
        return self

    async def __anext__(self) -> list[Change]:
        while self._store.revision <= self.revision:
            await self._store._advanced.wait()
        changes = list(self._store._local.since(self.revision))
        self.revision = changes[-1].revision
        return changes


class Answered:
    """A complete response in a form that is convenient for assertions."""

    def __init__(self, response: Response) -> None:
        self.status = response.status
        self.headers = dict(response.headers)
        self.warnings = [value for name, value in response.headers if name == "warning"]
        self.content_type = response.content_type
        self.body = response.body

    @property
    def value(self) -> Any:
        return json.loads(self.body)


class Api:
    """An API server with the namespaces default and other, and a clock that starts at EPOCH_SECONDS.

    The clock follows trio's, so a test that asserts a timestamp or an age needs the ``mock_clock`` fixture.
    """

    def __init__(self) -> None:
        self.store = LocalStore()
        self.ready = ""
        self.masters = FakeMasters()
        self.deps = ApiDeps(
            store=self.store,
            sessions=FakeWorker(),
            names=NameGenerator(random.Random(1)),
            clock=Clock(EPOCH_SECONDS - trio.current_time()),
            verifier={"secret": Identity("tom", ("system:masters",))}.get,
            trust=Trust(Authorities(AUTHORITY)),
            masters=self.masters,
            is_master=lambda name: name in ("m1", "m2", "m3"),
            status_fn=_status,
            routes=ROUTES,
            volume_series_fn=volume_series,
            ready_fn=lambda: self.ready,
        )
        self.handler = ApiHandler(self.deps)
        for name in ("default", "other"):
            self.store.put(apply_defaults(Namespace(metadata=ObjectMeta(name=name, uid=f"uid-{name}"))))

    async def ask(
        self,
        method: str,
        path: str,
        body: Any = None,
        *,
        who: ClientCertificate | None = ADMIN,
        content_type: str = "application/json",
        **headers: str,
    ) -> AnyResponse:
        bare, _, query = path.partition("?")
        data = body if isinstance(body, bytes) else b"" if body is None else json.dumps(body).encode()
        return await self.handler.handle(
            Request(
                method=method,
                path=bare,
                query=Query.parse(query),
                headers={
                    "content-type": content_type,
                    **{name.replace("_", "-"): text for name, text in headers.items()},
                },
                body=data,
                certificate=who,
                upgrade=headers.get("upgrade") == "websocket",
            )
        )

    async def call(self, method: str, path: str, body: Any = None, **how: Any) -> Answered:
        answer = await self.ask(method, path, body, **how)
        if isinstance(answer, StreamResponse):
            parts: list[bytes] = []

            async def send(data: bytes) -> None:
                parts.append(data)

            await answer.run(send)
            answer = Response(answer.status, b"".join(parts), answer.content_type, answer.headers)
        assert isinstance(answer, Response), answer
        return Answered(answer)

    async def request(self, method: str, path: str, body: Any = None, **how: Any) -> Any:
        """Send a request, assert that it succeeds, and return the JSON of the response."""
        answer = await self.call(method, path, body, **how)
        assert answer.status < 300, answer.body
        return answer.value


async def _status() -> Any:
    return {"leader": "m1"}
