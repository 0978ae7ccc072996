"""A blocking WebSocket client for exec, attach and port-forward.

Kubernetes' v5.channel.k8s.io protocol prefixes each message with a channel byte: 0 stdin, 1 stdout, 2 stderr, 3 the
final Status and 4 the terminal size. 255 closes a channel. Source: Kubernetes, "Transition from SPDY to WebSockets",
and RFC 6455.
"""

from __future__ import annotations

import select
import ssl
from collections.abc import Callable, Iterator
from urllib.parse import urlsplit

import wsproto
from wsproto.events import (
    AcceptConnection,
    BytesMessage,
    CloseConnection,
    Ping,
    RejectConnection,
    RejectData,
    Request,
    TextMessage,
)

from orchestr8.cli.transport.http import ApiClient
from orchestr8.client.failures import from_response
from orchestr8.errors import Orchestr8Error, RemoteProtocolError, Unavailable

STDIN, STDOUT, STDERR, STATUS, RESIZE, CLOSE = 0, 1, 2, 3, 4, 255
PROTOCOL = "v5.channel.k8s.io"

_READ_BYTES = 64 * 1024
_MAX_MESSAGE_BYTES = 4 * 1024 * 1024


class Channels:
    """A WebSocket with numbered channels. Call ``received`` when ``fileno`` is readable."""

    def __init__(self, api: ApiClient, path: str) -> None:
        api.skipping_replaced(lambda: self._connect(api, path))

    def _connect(self, api: ApiClient, path: str) -> None:
        self._sock: ssl.SSLSocket = api.dial()
        self._wire = wsproto.WSConnection(wsproto.ConnectionType.CLIENT)
        self._message = bytearray()
        self._early: list[tuple[int, bytes]] = []
        self.open = True
        headers = [(name.encode(), value.encode()) for name, value in api.headers]
        host = urlsplit(api.server).netloc
        try:
            self._write(Request(host=host, target=path, subprotocols=[PROTOCOL], extra_headers=headers))
            self._handshake()
        except Orchestr8Error:
            self.close()
            raise

    def fileno(self) -> int:
        return self._sock.fileno()

    def __enter__(self) -> Channels:
        return self

    def __exit__(self, *_: object) -> None:
        self.close()

    def close(self) -> None:
        self._sock.close()

    def send(self, channel: int, data: bytes, on_readable: Callable[[], None] | None = None) -> None:
        """Send data on a channel.

        ``on_readable`` is called whenever data arrives in the meantime, so that the two sides cannot deadlock.
        """
        message = self._wire.send(BytesMessage(data=bytes([channel]) + data))
        if on_readable is None:
            self._send_all(message)
            return
        while message:
            readable, writable, _ = select.select([self], [self], [], 0 if self.waiting else None)
            if readable or self.waiting:
                on_readable()
            if writable:
                message = message[self._send_some(message) :]

    def close_channel(self, channel: int) -> None:
        self._write(BytesMessage(data=bytes([CLOSE, channel])))

    @property
    def waiting(self) -> bool:
        """Return whether there is buffered data, which select does not report."""
        return bool(self._early) or self._sock.pending() > 0

    def received(self) -> Iterator[tuple[int, bytes]]:
        """Yield the messages that have arrived, blocking if there are none."""
        if self._early:
            early, self._early = self._early, []
            yield from early
            return
        self._wire.receive_data(self._read())
        yield from self._messages()

    def _messages(self) -> Iterator[tuple[int, bytes]]:
        for event in self._wire.events():
            if isinstance(event, BytesMessage | TextMessage):
                self._message += event.data.encode() if isinstance(event.data, str) else event.data
                if len(self._message) > _MAX_MESSAGE_BYTES:
                    raise RemoteProtocolError("the server sent a message that is too large")
                if event.message_finished:
                    message = bytes(self._message)
                    self._message.clear()
                    if message:
                        yield message[0], message[1:]
            elif isinstance(event, Ping):
                self._write(event.response())
            elif isinstance(event, CloseConnection):
                self.open = False
                if self._wire.state is wsproto.connection.ConnectionState.REMOTE_CLOSING:
                    self._write(event.response())

    def _handshake(self) -> None:
        rejection_status, body = 0, bytearray()
        while True:
            self._wire.receive_data(self._read())
            for event in self._wire.events():
                if isinstance(event, AcceptConnection):
                    if event.subprotocol != PROTOCOL:
                        raise RemoteProtocolError(f"the server does not support {PROTOCOL}")
                    self._early = list(self._messages())
                    return
                if isinstance(event, RejectConnection):
                    rejection_status = event.status_code
                    if not event.has_body:
                        raise from_response(rejection_status, b"")
                elif isinstance(event, RejectData):
                    body += event.data
                    if event.body_finished:
                        raise from_response(rejection_status, bytes(body))

    def _read(self) -> bytes:
        try:
            data = self._sock.recv(_READ_BYTES)
        except OSError as error:
            raise Unavailable(f"the connection was lost: {error}") from error
        if not data:
            raise Unavailable("the server closed the connection before the command exited")
        return data

    def _write(self, event: wsproto.events.Event) -> None:
        self._send_all(self._wire.send(event))

    def _send_some(self, message: bytes) -> int:
        """Send without blocking and return the number of bytes sent. The caller must retry the rest."""
        self._sock.setblocking(False)
        try:
            return self._sock.send(message)
        except (ssl.SSLWantWriteError, ssl.SSLWantReadError):
            return 0
        except OSError as error:
            raise Unavailable(f"the connection was lost: {error}") from error
        finally:
            self._sock.setblocking(True)

    def _send_all(self, message: bytes) -> None:
        try:
            self._sock.sendall(message)
        except OSError as error:
            raise Unavailable(f"the connection was lost: {error}") from error
