"""Byte stream to one client. Every connection error is raised as ClientGone."""

from __future__ import annotations

import ssl

import trio

from orchestr8 import limits
from orchestr8.master.apiserver.messages import ClientGone
from orchestr8.rpc.tls import TlsStream

_READ_BYTES = 64 * limits.KIB
_SINGLE_WRITE_BYTES = 128 * limits.KIB
_CONNECTION_ERRORS = (trio.BrokenResourceError, trio.ClosedResourceError, trio.TooSlowError, ssl.SSLError, OSError)


class ClientStream:
    """Wrapper around a connection's stream. If ``is_eager`` is set, it supports non-blocking sends."""

    __slots__ = ("_stream", "_tls", "is_eager")

    def __init__(self, stream: trio.abc.Stream) -> None:
        self._stream = stream
        self._tls = stream if isinstance(stream, TlsStream) else None
        self.is_eager = self._tls is not None

    async def receive(self) -> bytes:
        try:
            return bytes(await self._stream.receive_some(_READ_BYTES))
        except _CONNECTION_ERRORS as error:
            raise ClientGone from error

    async def send(self, data: bytes) -> None:
        try:
            if self._tls is not None:
                if self._tls.send_now(data):
                    return
                data = b""  # the stream has buffered the remainder and sends it first
            with trio.fail_after(limits.HTTP_WRITE_SECONDS):
                await self._stream.send_all(data)
        except _CONNECTION_ERRORS as error:
            raise ClientGone from error

    async def send_response(self, head: bytes, body: bytes) -> None:
        """Send the head and body in one write, unless copying the body would cost more than a second write."""
        if len(body) > _SINGLE_WRITE_BYTES:
            await self.send(head)
            head = b""
        await self.send(head + body)

    def send_now(self, data: bytes) -> bool:
        """Send without blocking, on an eager stream. If this returns False, call ``send`` next, even with b""."""
        assert self._tls is not None
        try:
            return self._tls.send_now(data)
        except _CONNECTION_ERRORS:
            return False  # ``send`` will raise the error
