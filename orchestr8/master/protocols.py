"""Define what the master's services ask of the replicated store and of connections."""

from __future__ import annotations

from collections.abc import AsyncIterator, Callable, Collection
from contextlib import AbstractAsyncContextManager
from typing import Any, NamedTuple, Protocol

from orchestr8.errors import Orchestr8Error
from orchestr8.rpc.service import MessageStream, RpcPeer
from orchestr8.store.command import Result, Txn
from orchestr8.store.view import Change, View


class TransactionProposer(Protocol):
    """Proposes transactions that are refused once this master no longer leads."""

    async def propose(self, txn: Txn) -> Result: ...


class StateReader(Protocol):
    """Reads and follows the replicated state."""

    @property
    def revision(self) -> int: ...
    def view(self) -> View: ...
    def watch(self, since_revision: int) -> AbstractAsyncContextManager[AsyncIterator[list[Change]]]: ...


class NodeStore(StateReader, Protocol):
    """Reads, follows and changes the replicated state."""

    async def propose(self, txn: Txn) -> Result: ...
    async def read_barrier(self) -> int: ...


class MasterStreams(NamedTuple):
    """Names the other masters, and opens a stream to one: ``open_stream(name, method, params)`` raises Unavailable."""

    names: Callable[[], Collection[str]]
    open_stream: Callable[[str, str, dict[str, Any]], AbstractAsyncContextManager[MessageStream]]


class PeerConnection(Protocol):
    """Calls a worker or another master over a live connection."""

    @property
    def peer(self) -> RpcPeer: ...
    @property
    def closed_reason(self) -> Orchestr8Error | None: ...
    async def call(self, method: str, params: Any = None) -> Any: ...
    def stream(self, method: str, params: Any = None) -> AbstractAsyncContextManager[MessageStream]: ...
    async def wait_closed(self) -> None: ...
