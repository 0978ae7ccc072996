"""Serve one WebSocket with wsproto, on a connection whose HTTP request has already been read.

Frames are assembled into messages of up to HTTP_SOCKET_MESSAGE_BYTES, and pings are answered. A client that violates
RFC 6455 is disconnected with the close code that the RFC specifies.
"""

from __future__ import annotations

from collections import deque
from collections.abc import Awaitable, Callable
from contextlib import AbstractContextManager

import h11
import trio
import wsproto

from orchestr8 import limits
from orchestr8.errors import BadRequest, Orchestr8Error
from orchestr8.logs import get_logger
from orchestr8.master.apiserver.messages import ClientGone, Send, SocketResponse

Receive = Callable[[], Awaitable[bytes]]

_NORMAL_CLOSURE = 1000
_GOING_AWAY = 1001
_TOO_BIG = 1009
_INTERNAL_ERROR = 1011


async def serve_socket(
    handshake: h11.Request,
    response: SocketResponse,
    *,
    receive: Receive,
    send: Send,
    leftover: bytes,
    endless: AbstractContextManager[trio.CancelScope],
) -> None:
    """Run ``response`` until it returns or ``endless`` is cancelled. Raises BadRequest before writing anything.

    ``receive`` and ``send`` transfer bytes and may raise ClientGone. ``leftover`` holds the bytes received after the
    handshake.
    """
    try:
        connection = wsproto.WSConnection(wsproto.ConnectionType.SERVER)
        connection.initiate_upgrade_connection(list(handshake.headers), handshake.target)
        accept = connection.send(wsproto.events.AcceptConnection(subprotocol=response.subprotocol or None))
    except (wsproto.utilities.RemoteProtocolError, wsproto.utilities.LocalProtocolError, UnicodeError) as error:
        raise BadRequest(f"invalid WebSocket handshake: {error}") from error
    await send(accept)
    text = response.text or "base64" in response.subprotocol  # Kubernetes' base64 protocols are for text-only clients
    socket = _WebSocket(connection, receive, send, leftover, text=text)
    code = _GOING_AWAY
    with endless:
        try:
            await response.run(socket)
            code = _NORMAL_CLOSURE
        except Orchestr8Error as error:  # it cannot be sent to the client and must not stop the server
            get_logger().info("a WebSocket ended with an error", code=error.code, why=error.message)
            code = _INTERNAL_ERROR
    await socket.close(code)


class _WebSocket:
    def __init__(
        self, connection: wsproto.WSConnection, receive: Receive, send: Send, leftover: bytes, *, text: bool
    ) -> None:
        self._connection = connection
        self._text = text
        self._receive_bytes = receive
        self._send_bytes = send
        self._sending = trio.Lock()
        self._events: deque[wsproto.events.Event] = deque()
        self._parts: list[bytes] = []
        self._size_bytes = 0
        self._closed = False
        self._feed(leftover)

    async def receive(self) -> bytes | None:
        while not self._closed:
            if not self._events:
                self._feed(await self._receive_bytes() or None)
                continue
            message = await self._handle_event(self._events.popleft())
            if message is not None:
                return message
        return None

    async def send(self, message: bytes) -> None:
        if self._closed:
            raise ClientGone
        try:
            await self._write(
                wsproto.events.TextMessage(data=message.decode())
                if self._text
                else wsproto.events.BytesMessage(data=message)
            )
        except wsproto.utilities.LocalProtocolError as error:  # the client's close frame was parsed but not yet handled
            raise ClientGone from error

    async def close(self, code: int) -> None:
        """Send a close frame and wait up to HTTP_CLOSE_SECONDS for the client's."""
        if self._closed:
            return
        self._closed = True
        with trio.move_on_after(limits.HTTP_CLOSE_SECONDS):
            try:
                await self._write(wsproto.events.CloseConnection(code=code))
                while self._connection.state is not wsproto.connection.ConnectionState.CLOSED:
                    self._feed(await self._receive_bytes() or None)
            except wsproto.utilities.LocalProtocolError:
                return  # the client closed first or sent garbage: the connection is closed either way

    async def _handle_event(self, event: wsproto.events.Event) -> bytes | None:
        is_open = self._connection.state is wsproto.connection.ConnectionState.OPEN
        if isinstance(event, wsproto.events.BytesMessage | wsproto.events.TextMessage):
            data = event.data.encode() if isinstance(event, wsproto.events.TextMessage) else bytes(event.data)
            self._size_bytes += len(data)
            if self._size_bytes > limits.HTTP_SOCKET_MESSAGE_BYTES:
                await self.close(_TOO_BIG)
                return None
            self._parts.append(data)
            if event.message_finished:
                message = b"".join(self._parts)
                self._parts, self._size_bytes = [], 0
                return message
        elif isinstance(event, wsproto.events.Ping) and is_open:
            await self._write(event.response())
        elif isinstance(event, wsproto.events.CloseConnection):
            if is_open:  # the parser is reporting a protocol error
                await self.close(int(event.code))
            self._closed = True
            if self._connection.state is wsproto.connection.ConnectionState.REMOTE_CLOSING:
                await self._write(event.response())
        return None

    def _feed(self, data: bytes | None) -> None:
        """Parse received bytes. None means that the client has closed the connection."""
        if data != b"":
            self._connection.receive_data(data)
        self._events.extend(self._connection.events())

    async def _write(self, event: wsproto.events.Event) -> None:
        async with self._sending:
            await self._send_bytes(self._connection.send(event))


class RawSocket:
    """Adapter from a raw byte stream to ``ClientSocket``. ``early`` holds the bytes received after the request."""

    def __init__(
        self, early: bytes, receive: Callable[[], Awaitable[bytes]], send: Callable[[bytes], Awaitable[None]]
    ) -> None:
        self._early = early
        self._receive = receive
        self._send = send

    async def receive(self) -> bytes | None:
        early, self._early = self._early, b""
        return early or await self._receive() or None

    async def send(self, message: bytes) -> None:
        await self._send(message)
