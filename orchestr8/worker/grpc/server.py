"""Serve one unary gRPC method that has an empty response, which is all that device plugins need to register."""

from __future__ import annotations

import contextlib
from collections.abc import Callable
from urllib.parse import quote

import h2.config
import h2.connection
import h2.events
import h2.exceptions
import trio

from orchestr8.error_boundary import ErrorBoundary
from orchestr8.util.protobuf_wire import MalformedMessage
from orchestr8.worker.grpc.protocol import STATUS_NAMES, GrpcError, frame, take_message

_CONNECTIONS_MAX = 32
_CONNECTION_SECONDS = 60.0  # clients reconnect by themselves

Handler = Callable[[bytes], None]  # receives an encoded request, and raises GrpcError to reject it


async def serve(listener: trio.SocketListener, method: str, handler: Handler) -> None:
    """Serve the method, which has the form ``package.Service/Method``, until cancelled."""
    slots = trio.CapacityLimiter(_CONNECTIONS_MAX)

    async def serve_connection(stream: trio.SocketStream) -> None:
        if not slots.available_tokens:
            return
        connection = _Connection(method, handler)
        async with slots:
            with (
                ErrorBoundary("a gRPC connection"),
                trio.move_on_after(_CONNECTION_SECONDS),
                contextlib.suppress(trio.BrokenResourceError, h2.exceptions.H2Error),
            ):
                await stream.send_all(connection.receive(b""))
                async for data in stream:
                    await stream.send_all(connection.receive(bytes(data)))

    await trio.serve_listeners(serve_connection, [listener])


class _Connection:
    """The flow control window is never reopened, which limits a connection's requests to 64 KiB in total."""

    def __init__(self, method: str, handler: Handler) -> None:
        self._path = f"/{method}".encode()
        self._handler = handler
        self._requests: dict[int, tuple[bytes, bytearray]] = {}
        self._http = h2.connection.H2Connection(h2.config.H2Configuration(client_side=False))
        self._http.initiate_connection()

    def receive(self, data: bytes) -> bytes:
        """Process the client's data, and return the data to send."""
        for event in self._http.receive_data(data):
            match event:
                case h2.events.RequestReceived():
                    self._requests[event.stream_id] = dict(event.headers).get(b":path", b""), bytearray()
                case h2.events.DataReceived():
                    self._requests[event.stream_id][1].extend(event.data)
                case h2.events.StreamEnded():
                    self._respond(event.stream_id, *self._requests.pop(event.stream_id))
                case h2.events.StreamReset():
                    self._requests.pop(event.stream_id, None)
        return self._http.data_to_send()

    def _respond(self, stream_id: int, path: bytes, body: bytearray) -> None:
        self._http.send_headers(stream_id, [(":status", "200"), ("content-type", "application/grpc")])
        status, details = "OK", ""
        try:
            if path != self._path:
                raise GrpcError("Unimplemented", "unknown method")
            self._handler(take_message(body) or b"")
            self._http.send_data(stream_id, frame(b""))
        except GrpcError as error:
            status, details = error.status, error.details
        except MalformedMessage as error:
            status, details = "InvalidArgument", str(error)
        trailers = [("grpc-status", str(STATUS_NAMES.index(status))), ("grpc-message", quote(details))]
        self._http.send_headers(stream_id, trailers, end_stream=True)
