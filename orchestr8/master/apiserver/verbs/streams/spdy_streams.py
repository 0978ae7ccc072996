"""Serve kubectl's SPDY streams: exec and attach before version 1.30, and port-forward in all versions.

spdy.py parses and encodes the frames.
"""

from __future__ import annotations

from collections import deque

import trio

from orchestr8 import limits
from orchestr8.errors import RemoteProtocolError
from orchestr8.logs import get_logger
from orchestr8.master.apiserver.messages import ClientGone, ClientSocket
from orchestr8.master.apiserver.pod_connections import Connect
from orchestr8.master.apiserver.verbs.streams import spdy
from orchestr8.master.apiserver.verbs.streams.pods import is_port
from orchestr8.rpc.methods.workers import AttachParams

_STDIN, _ERROR, _RESIZE, _CLOSE = 0, 3, 4, 255
_STREAM_TYPES = ("stdin", "stdout", "stderr", "error", "resize")  # the index is the channel number
_OPEN_STREAMS_SECONDS = 30.0  # the kubelet's timeout for a client to open its streams


class SpdyChannels:
    """Adapter from a SPDY connection to the channel messages of exec and attach.

    kubectl before 1.30 uses SPDY instead of a WebSocket. The client opens one SPDY stream per channel and identifies it
    with ``streamtype``: error, stdin, stdout, stderr or resize. This class translates them to v5.channel.k8s.io
    messages, so commands.py only has to handle that protocol.

    Source: Kubernetes, ``remotecommand`` version 4.
    """

    def __init__(self, socket: ClientSocket, params: AttachParams) -> None:
        self._socket = socket
        # With a terminal, the client opens a resize stream and no stderr stream.
        requested = (params.stdin, params.stdout, params.stderr and not params.tty, False, params.tty)
        self._expected = [channel for channel, is_requested in enumerate(requested) if is_requested]
        self._reader, self._writer = spdy.SpdyReader(), spdy.SpdyWriter()
        self._streams: dict[int, int] = {}  # SPDY stream id by channel
        self._messages: deque[bytes] = deque()
        self._reading = trio.Lock()
        self._closed = False

    async def receive(self) -> bytes | None:
        while not self._messages:
            if self._closed:
                return None
            async with self._reading:
                await self._read()
        return self._messages.popleft()

    async def send(self, message: bytes) -> None:
        """Send a message, first waiting for the client to open the channel, which it does on connecting."""
        channel = message[0]
        if not await self._wait_until_open(channel):
            raise ClientGone
        frames = b""
        if channel == _ERROR:  # this is the last message, so close the output channels first
            # The client opens one stream at a time, and fails if the connection closes before it has opened them all.
            with trio.move_on_after(_OPEN_STREAMS_SECONDS):
                for expected in self._expected:
                    await self._wait_until_open(expected)
            outputs = [self._streams[output] for output in (1, 2) if output in self._streams]
            frames = b"".join(self._writer.data(output, b"", last=True) for output in outputs)
        frames += self._writer.data(self._streams[channel], message[1:], last=channel == _ERROR)
        await self._socket.send(frames)

    async def _wait_until_open(self, channel: int) -> bool:
        """Wait until the client has opened the channel. Return False if it disconnects first."""
        while channel not in self._streams:
            async with self._reading:
                if channel not in self._streams:
                    if self._closed:
                        return False
                    await self._read()
        return True

    async def _read(self) -> None:
        data = await self._socket.receive()
        if data is None:
            self._closed = True
            return
        try:
            for event in self._reader.feed(data):
                await self._handle_event(event)
        except RemoteProtocolError as error:
            self._closed = True
            raise ClientGone from error

    async def _handle_event(self, event: spdy.Event) -> None:
        match event:
            case spdy.SynStream():
                kind = event.headers.get("streamtype", "")
                if kind not in _STREAM_TYPES or _STREAM_TYPES.index(kind) in self._streams:
                    await self._socket.send(self._writer.reset(event.stream, spdy.PROTOCOL_ERROR))
                    return
                self._streams[_STREAM_TYPES.index(kind)] = event.stream
                await self._socket.send(self._writer.reply(event.stream))
            case spdy.Data() if event.stream == self._streams.get(_STDIN):
                if event.data:
                    self._messages.append(bytes((_STDIN,)) + event.data)
                if event.last:
                    self._messages.append(bytes((_CLOSE, _STDIN)))
            case spdy.Data() if event.stream == self._streams.get(_RESIZE) and event.data:
                self._messages.append(bytes((_RESIZE,)) + event.data)
            case spdy.Reset() if event.stream == self._streams.get(_STDIN):
                self._messages.append(bytes((_CLOSE, _STDIN)))
            case spdy.Ping():
                await self._socket.send(self._writer.ping(event.number))


_QUEUED_MESSAGES = 16


async def serve_port_forward(socket: ClientSocket, connect: Connect) -> None:
    """Serve the SPDY streams of a port-forward until the client closes the socket or violates the protocol.

    Each connection consists of two streams with the same ``requestid``: ``data``, and ``error``, on which the server
    reports errors. When the pod closes the connection, the server closes the data stream and then the error stream.
    Client data is buffered in a short queue per connection, and the socket is not read while a queue is full.

    Source: Kubernetes, KEP-4006 "Transition from SPDY to WebSockets", and kubectl's ``portforward`` protocol.
    """
    async with trio.open_nursery() as nursery:
        tunnel = _Tunnel(socket, connect, nursery)
        try:
            while (message := await socket.receive()) is not None:
                for event in tunnel.reader.feed(message):
                    await tunnel.handle_event(event)
        except RemoteProtocolError as error:
            get_logger().info("port-forward protocol error", why=error.message)
        except ClientGone:
            pass
        nursery.cancel_scope.cancel()


class _Connection:
    """One forwarded connection. ``data`` and ``error`` are its stream ids, or 0 until they are opened."""

    def __init__(self, port: int) -> None:
        self.port = port
        self.error = self.data = 0
        self.scope = trio.CancelScope()
        self.inbox, self._outlet = trio.open_memory_channel[bytes](_QUEUED_MESSAGES)

    async def receive(self) -> bytes | None:
        try:
            return await self._outlet.receive()
        except trio.EndOfChannel:
            return None

    def close(self) -> None:
        self.inbox.close()
        self._outlet.close()


class _Tunnel:
    """Handler for the SPDY events of one socket."""

    def __init__(self, socket: ClientSocket, connect: Connect, nursery: trio.Nursery) -> None:
        self.reader = spdy.SpdyReader()
        self._writer = spdy.SpdyWriter()
        self._socket = socket
        self._connect = connect
        self._nursery = nursery
        self._by_request: dict[str, _Connection] = {}
        self._by_stream: dict[int, _Connection] = {}
        self._sending = trio.StrictFIFOLock()
        self._limiter = trio.CapacityLimiter(limits.PORT_FORWARD_CONNECTIONS)

    async def handle_event(self, event: spdy.Event) -> None:
        match event:
            case spdy.SynStream():
                await self._open(event)
            case spdy.Data():
                await self._data(event)
            case spdy.Reset():
                connection = self._by_stream.get(event.stream)
                if connection is not None:
                    connection.scope.cancel()
            case spdy.Ping():
                await self._send(self._writer.ping(event.number))

    async def _send(self, frame: bytes) -> None:
        async with self._sending:  # with plain SPDY, nothing else serialises the connections' writes
            await self._socket.send(frame)

    async def _open(self, event: spdy.SynStream) -> None:
        headers = event.headers
        kind, port, request = headers.get("streamtype", ""), headers.get("port", ""), headers.get("requestid", "")
        existing = self._by_request.get(request)
        too_many = existing is None and len(self._by_request) >= limits.PORT_FORWARD_WAITING
        valid = kind in ("error", "data") and is_port(port)
        if existing is not None and (existing.error if kind == "error" else existing.data):
            valid = False  # a connection has one stream of each type
        if not valid or too_many or event.stream in self._by_stream:
            status = spdy.REFUSED_STREAM if valid else spdy.PROTOCOL_ERROR
            await self._send(self._writer.reset(event.stream, status))
            return
        connection = existing if existing is not None else _Connection(int(port))
        self._by_request[request] = self._by_stream[event.stream] = connection
        if kind == "error":
            connection.error = event.stream
        else:
            connection.data = event.stream
        await self._send(self._writer.reply(event.stream))
        if existing is not None and connection.error and connection.data:
            self._nursery.start_soon(self._run, request, connection)

    async def _data(self, event: spdy.Data) -> None:
        connection = self._by_stream.get(event.stream)
        if connection is None or event.stream != connection.data:
            return  # the pod closed the connection, or the client is closing an error stream
        try:
            if event.data:
                await connection.inbox.send(event.data)
            if event.last:
                connection.inbox.close()
        except (trio.BrokenResourceError, trio.ClosedResourceError):
            return  # the connection has just closed

    async def _run(self, request: str, connection: _Connection) -> None:
        async def send(data: bytes) -> None:
            await self._send(self._writer.data(connection.data, data))

        failure = ""
        try:
            with connection.scope:
                async with self._limiter:
                    failure = await self._connect(connection.port, connection.receive, send)
                await self._send(self._writer.data(connection.data, b"", last=True))
            # Close the error stream even after a reset of the data stream, because kubectl always waits for that.
            message = f"error forwarding port {connection.port}: {failure}" if failure else ""
            await self._send(self._writer.data(connection.error, message.encode(), last=True))
        except* ClientGone:
            self._nursery.cancel_scope.cancel()
        finally:
            connection.close()
            self._by_request.pop(request, None)
            self._by_stream.pop(connection.error, None)
            self._by_stream.pop(connection.data, None)
