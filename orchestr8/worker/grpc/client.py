"""Call a gRPC server: a plugin on its Unix socket, or a container's health service.

Each call has its own connection. Calls are rare, and this way a server can restart at any time without leaving a broken
connection behind.
"""

from __future__ import annotations

import math
from collections import deque
from collections.abc import Callable
from urllib.parse import unquote

import h2.connection
import h2.events
import h2.exceptions
import trio

from orchestr8.util.protobuf_wire import MalformedMessage
from orchestr8.worker.grpc.messages import M, Message, decode, encode
from orchestr8.worker.grpc.protocol import STATUS_NAMES, GrpcError, frame, take_message

_STREAM_ID = 1
_SOCKET_AUTHORITY = "localhost"  # some servers reject a socket's path as the authority
_STATUSES = {str(code).encode(): name for code, name in enumerate(STATUS_NAMES)}


class ConnectFailed(GrpcError):
    """Raised when nothing listens on the socket, so the server certainly did not receive the call."""


async def call(socket: str, method: str, request: Message, response_type: type[M], seconds: float) -> M:
    """Make a unary call. ``method`` has the form ``package.Service/Method``. Raises GrpcError."""
    with trio.move_on_after(seconds):
        async with await _connect(socket) as stream:
            return await _unary(stream, socket, _Call(_SOCKET_AUTHORITY, method, request, seconds), response_type)
    raise GrpcError("DeadlineExceeded", f"no response within {seconds:g} s")


async def call_untrusted(
    stream: trio.abc.Stream, address: str, method: str, request: Message, response_type: type[M], *, limit_bytes: int
) -> M:
    """Make a unary call on a new connection, on which the server may send at most ``limit_bytes``. Raises GrpcError.

    The caller's cancel scope sets the timeout.
    """
    return await _unary(stream, address, _Call(address, method, request, None, limit_bytes), response_type)


async def follow(socket: str, method: str, response_type: type[M], on_response: Callable[[M], None]) -> None:
    """Make a streaming call with an empty request, and return when the server ends it. Raises GrpcError."""
    async with await _connect(socket) as stream:
        await _exchange(stream, socket, _Call(_SOCKET_AUTHORITY, method, Message(), None), response_type, on_response)


async def _connect(socket: str) -> trio.SocketStream:
    try:
        return await trio.open_unix_socket(socket)
    except (OSError, ValueError) as error:
        raise ConnectFailed("Unavailable", f"cannot connect to {socket}: {error}") from error


async def _unary(stream: trio.abc.Stream, address: str, state: _Call, response_type: type[M]) -> M:
    responses: deque[M] = deque(maxlen=1)
    await _exchange(stream, address, state, response_type, responses.append)
    if not responses:
        raise GrpcError("Unavailable", "the server sent no response")
    return responses[0]


async def _exchange(
    stream: trio.abc.Stream, address: str, state: _Call, response_type: type[M], on_response: Callable[[M], None]
) -> None:
    try:
        while not state.has_ended:
            await stream.send_all(state.data_to_send())
            state.receive(bytes(await stream.receive_some()))
            while (message := take_message(state.received)) is not None:
                on_response(decode(response_type, message))
    except (trio.BrokenResourceError, h2.exceptions.H2Error, MalformedMessage) as error:
        raise GrpcError("Unavailable", f"the connection to {address} failed: {error}") from error
    state.check_status()


class _Call:
    """The state of one call, without I/O."""

    def __init__(
        self, authority: str, method: str, request: Message, seconds: float | None, limit_bytes: float = math.inf
    ) -> None:
        self.received = bytearray()
        self.has_ended = False
        self._bytes_left = limit_bytes
        self._unsent = memoryview(frame(encode(request)))
        self._headers: dict[bytes, bytes] = {}
        self._http = h2.connection.H2Connection()
        self._http.initiate_connection()
        headers = {
            ":method": "POST",
            ":scheme": "http",
            ":path": f"/{method}",
            ":authority": authority,
            "content-type": "application/grpc",
            "te": "trailers",
            **({"grpc-timeout": f"{seconds * 1000:.0f}m"} if seconds else {}),
        }
        self._http.send_headers(_STREAM_ID, list(headers.items()))

    def data_to_send(self) -> bytes:
        http = self._http
        while (
            self._unsent and (size := min(http.local_flow_control_window(_STREAM_ID), http.max_outbound_frame_size)) > 0
        ):
            chunk, self._unsent = self._unsent[:size], self._unsent[size:]
            http.send_data(_STREAM_ID, bytes(chunk), end_stream=not self._unsent)
        return http.data_to_send()

    def receive(self, data: bytes) -> None:
        if not data:
            raise GrpcError("Unavailable", "the server closed the connection")
        self._bytes_left -= len(data)
        if self._bytes_left < 0:
            raise GrpcError("ResourceExhausted", "the response is too long")
        for event in self._http.receive_data(data):
            match event:
                case h2.events.ResponseReceived() | h2.events.TrailersReceived():
                    self._headers.update(event.headers)
                case h2.events.DataReceived():
                    self.received += event.data
                    self._http.acknowledge_received_data(event.flow_controlled_length, event.stream_id)
                case h2.events.StreamEnded() | h2.events.StreamReset():
                    self.has_ended = True

    def check_status(self) -> None:
        status = _STATUSES.get(self._headers.get(b"grpc-status", b""))
        if status is None:
            raise GrpcError("Unavailable", "the server aborted the call")
        if status != "OK":
            raise GrpcError(status, unquote(self._headers.get(b"grpc-message", b"")))
