"""One HTTP/1.1 connection of the typed client, over an anyio stream."""

from __future__ import annotations

import json
from collections.abc import Iterable
from typing import Any

import anyio
import anyio.abc
import h11
from anyio.abc import SocketAttribute

from orchestr8 import __version__, limits
from orchestr8.client.access import was_closed
from orchestr8.client.failures import from_response
from orchestr8.errors import LimitExceeded
from orchestr8.outbound.async_http import HttpClientConnection

JSON = "application/json"
LOST = (OSError, anyio.BrokenResourceError, anyio.ClosedResourceError, anyio.EndOfStream, h11.RemoteProtocolError)

_MAX_RESPONSE_BYTES = 256 * limits.MIB
_LINE_BYTES = 4 * limits.MIB


class Connection:
    """A connection for sequential requests, without retries. Raises one of LOST if it breaks."""

    def __init__(
        self, stream: anyio.abc.ByteStream, host: str, token: str | None = None, headers: Iterable[tuple[str, str]] = ()
    ) -> None:
        self._stream = stream
        self._http = HttpClientConnection(stream.send, self._receive)
        self._buffer = b""
        self._headers = [("Host", host), ("User-Agent", f"orchestr8-client/{__version__}"), ("Accept", JSON), *headers]
        if token:
            self._headers.append(("Authorization", f"Bearer {token}"))

    async def ask(self, method: str, path: str, body: Any, content_type: str) -> tuple[int, bytes]:
        """Send a request and return the status code and the whole body."""
        if self._http.state.our_state is h11.DONE:
            self._http.state.start_next_cycle()
        code = await self._send(method, path, body, content_type)
        data = await self._http.read_body(_MAX_RESPONSE_BYTES + 1)
        if len(data) > _MAX_RESPONSE_BYTES:
            raise LimitExceeded(f"the response to {path} exceeds {_MAX_RESPONSE_BYTES} bytes: request less at once")
        if self._http.state.their_state is h11.MUST_CLOSE:
            await self.drop()
        return code, data

    async def begin(self, method: str, path: str) -> None:
        """Send a request whose response is read with ``line``. Raises the server's error."""
        code = await self._send(method, path, None, JSON)
        if code >= 400:
            raise from_response(code, await self._http.read_body(_LINE_BYTES))

    async def line(self) -> bytes | None:
        """Return the next line, or None at the end of the response."""
        while b"\n" not in self._buffer:
            chunk = await self._http.read_chunk()
            if not chunk:
                return None
            self._buffer += chunk
            if len(self._buffer) > _LINE_BYTES:
                raise LimitExceeded(f"an event exceeds {_LINE_BYTES} bytes")
        line, _, self._buffer = self._buffer.partition(b"\n")
        return line

    @property
    def was_closed(self) -> bool:
        """Return whether the server has closed the connection since the last response."""
        return was_closed(self._stream.extra(SocketAttribute.raw_socket))

    async def drop(self) -> None:
        await anyio.aclose_forcefully(self._stream)

    async def _send(self, method: str, path: str, body: Any, content_type: str) -> int:
        headers = list(self._headers)
        data = b"" if body is None else json.dumps(body).encode()
        if body is not None:
            headers += [("Content-Type", content_type), ("Content-Length", str(len(data)))]
        await self._http.send_request(h11.Request(method=method, target=path, headers=headers), data)
        return (await self._http.read_response()).status_code

    async def _receive(self, max_bytes: int) -> bytes:
        try:
            return await self._stream.receive(max_bytes)
        except anyio.EndOfStream:
            return b""
