"""The trio interface of a stream. flow_control.py decides what may be sent, and when."""

from __future__ import annotations

from collections import deque
from collections.abc import Callable
from typing import Any

import trio

from orchestr8 import limits
from orchestr8.errors import Orchestr8Error
from orchestr8.rpc.protocol import RpcProtocol


class Stream:
    """One bidirectional message stream. ``async for`` reads until the peer has closed its half."""

    def __init__(
        self,
        number: int,
        protocol: RpcProtocol,
        outbox_space: trio.lowlevel.ParkingLot,
        *,
        wake_writer: Callable[[], None],
        write_now: Callable[[], None],
    ) -> None:
        self._number = number
        self._protocol = protocol
        self._outbox_space = outbox_space
        self._wake_writer = wake_writer
        self._write_now = write_now
        self._unread: deque[tuple[Any, int]] = deque()
        self._ended = False  # no more messages will arrive
        self._error: Orchestr8Error | None = None
        self._changed = trio.lowlevel.ParkingLot()
        self._handler: Callable[[Any], bool] | None = None
        self._is_processing = False  # the receiver is processing a message and has not requested the next

    def send_nowait(self, value: Any) -> bool:
        """Write a message to the socket without waiting. Use this for latency-critical messages.

        Return False, and send nothing, if ``send`` would block or the stream is closed.
        """
        protocol = self._protocol
        if self._error is not None or not protocol.is_stream(self._number) or not protocol.may_send(self._number):
            return False
        if protocol.outbox_bytes >= limits.RPC_OUTBOX_BYTES:
            return False
        protocol.send(self._number, value)
        self._write_now()
        return True

    def handle_immediately(self, handler: Callable[[Any], bool]) -> None:
        """Call ``handler`` synchronously with each message as it arrives.

        If ``handler`` returns False, the message is queued for ``receive``. To preserve the order, later messages are
        queued too until the receiver has caught up.
        """
        self._handler = handler

    async def send(self, value: Any) -> None:
        """Send a message, waiting if the peer is reading too slowly.

        Raise the error that closed the stream, or trio.BrokenResourceError.
        """
        protocol = self._protocol
        await trio.lowlevel.checkpoint_if_cancelled()
        while True:
            if self._error is not None:
                raise self._error
            if not protocol.is_stream(self._number):
                raise trio.BrokenResourceError("the peer has closed this stream")
            if protocol.may_send(self._number) and protocol.outbox_bytes < limits.RPC_OUTBOX_BYTES:
                break
            await (self._changed if not protocol.may_send(self._number) else self._outbox_space).park()
        protocol.send(self._number, value)
        self._wake_writer()
        await trio.lowlevel.cancel_shielded_checkpoint()

    async def send_eof(self) -> None:
        """Close this side's half of the stream. Receiving is still possible."""
        await trio.lowlevel.checkpoint()
        if self._protocol.is_stream(self._number):
            self._protocol.send_eof(self._number)
            self._wake_writer()

    async def receive(self) -> Any:
        """Return the next message. Raises trio.EndOfChannel after the last one, or the error that ended the stream."""
        await trio.lowlevel.checkpoint_if_cancelled()
        self._is_processing = False
        while not self._unread:
            if self._error is not None:
                raise self._error
            if self._ended:
                raise trio.EndOfChannel
            await self._changed.park()
        value, size = self._unread.popleft()
        self._is_processing = True
        self._protocol.acknowledge(self._number, size)
        self._wake_writer()
        await trio.lowlevel.cancel_shielded_checkpoint()
        return value

    def __aiter__(self) -> Stream:
        return self

    async def __anext__(self) -> Any:
        try:
            return await self.receive()
        except trio.EndOfChannel:
            raise StopAsyncIteration from None

    # -- for the connection -----------------------------------------------------------------------------------

    def allow_sending(self) -> None:
        """Wake the senders, because the peer has opened the window."""
        self._changed.unpark_all()

    def deliver(self, value: Any, size: int) -> None:
        if self._handler is not None and not self._unread and not self._is_processing and self._handler(value):
            self._protocol.acknowledge(self._number, size)
            self._wake_writer()
            return
        self._unread.append((value, size))
        self._changed.unpark_all()

    def end(self, error: Orchestr8Error | None) -> None:
        self._ended = True
        self._error = self._error or error
        self._changed.unpark_all()
