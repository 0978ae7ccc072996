"""Queues the Raft messages for one peer and sends them in order on one stream.

If the peer reads too slowly, the queue overflows and the connection is closed. After reconnecting, replication resumes
from the point where the two logs match.
"""

from __future__ import annotations

import contextlib
from collections import deque
from collections.abc import Sequence
from typing import Protocol

import trio

from orchestr8 import limits
from orchestr8.errors import Orchestr8Error
from orchestr8.raft.core import messages
from orchestr8.raft.core.messages import Message, take_batch
from orchestr8.raft.membership.handshake import Hello
from orchestr8.rpc.connection import RpcConnection
from orchestr8.rpc.methods import RpcStream
from orchestr8.rpc.service import MASTERS, MessageStream

# Both ends use the raw stream: this is the hot path, and ``messages.parse`` validates each message.
STREAM = RpcStream[Hello, list[Message], None]("raft", MASTERS)
_FRAME_BYTES = limits.LOG_ENTRY_BYTES // 2  # queued messages are sent together up to this size


class PeerInbox(Protocol):
    """The receiver of connection events and messages. The driver implements it."""

    def connected(self, peer: str) -> None: ...
    def disconnected(self, peer: str) -> None: ...
    @property
    def has_capacity(self) -> bool: ...
    def receive(self, peer: str, messages: Sequence[Message]) -> None: ...
    async def received(self, peer: str, message: Message) -> None: ...


class PeerSender:
    """The outgoing message queue of one peer."""

    def __init__(self, name: str) -> None:
        self.name = name
        self.scope = trio.CancelScope()
        self.connection: RpcConnection | None = None
        self._queue: deque[Message] = deque()
        self._stream: MessageStream | None = None
        self._slow = False  # while the peer is slow, only the sender task sends, which preserves the order
        self._has_backlog = trio.Event()
        self._dial_now = trio.Event()
        self._scope: trio.CancelScope | None = None

    def put(self, message: Message) -> None:
        if self.connection is None:
            return
        self._queue.extend(messages.pieces(message))
        if len(self._queue) > limits.RAFT_PEER_QUEUE_MESSAGES and self._scope is not None:
            self._scope.cancel()

    def flush(self) -> None:
        while self._queue and self._stream is not None and not self._slow:
            batch = take_batch(self._queue, messages.size_bytes, _FRAME_BYTES)
            if not self._stream.send_nowait(batch):
                self._queue.extendleft(reversed(batch))
                self._slow = True
                self._has_backlog.set()

    async def use(self, connection: RpcConnection, hello: Hello, inbox: PeerInbox) -> None:
        async with STREAM.open(connection.stream, hello) as stream:
            self._queue.clear()
            self._slow = False
            self.connection, self._stream = connection, stream.raw
            inbox.connected(self.name)
            refused: Orchestr8Error | None = None
            try:
                async with trio.open_nursery() as nursery:
                    self._scope = nursery.cancel_scope
                    nursery.start_soon(self._cancel_when_closed, connection)
                    nursery.start_soon(self._send, stream.raw)
                    try:
                        await stream.receive()  # the peer never sends on this stream, so this returns when it closes
                    except trio.EndOfChannel:
                        pass
                    except Orchestr8Error as error:
                        refused = error
                    nursery.cancel_scope.cancel()
            finally:
                self.connection = self._stream = self._scope = None
                inbox.disconnected(self.name)
            if refused is not None:
                raise refused

    async def _cancel_when_closed(self, connection: RpcConnection) -> None:
        await connection.wait_closed()
        assert self._scope is not None
        self._scope.cancel()

    async def _send(self, stream: MessageStream) -> None:
        """Drain the queue whenever the peer is too slow for ``flush``."""
        with contextlib.suppress(Orchestr8Error, trio.BrokenResourceError):  # ``use`` gets the error from the stream
            await self._send_all(stream)

    async def _send_all(self, stream: MessageStream) -> None:
        while True:
            while self._queue:
                await stream.send(take_batch(self._queue, messages.size_bytes, _FRAME_BYTES))
            self._slow = False
            self._has_backlog = trio.Event()
            await self._has_backlog.wait()

    def hurry(self) -> None:
        """Skip the backoff and dial now. The peer has just dialed this master, so it is alive."""
        self._dial_now.set()

    async def pause(self, seconds: float) -> None:
        with trio.move_on_after(seconds):
            await self._dial_now.wait()
        self._dial_now = trio.Event()
