"""Write a response of unknown length, such as a watch or a relayed response.

The connection is also read during the response, so that a client disconnect stops the stream immediately. An error that
occurs before the first byte is written can still be returned as a Status.
"""

from __future__ import annotations

from contextlib import AbstractContextManager

import h11
import trio

from orchestr8 import limits
from orchestr8.errors import Orchestr8Error
from orchestr8.master.apiserver.messages import (
    ClientGone,
    ClientSocket,
    EagerSend,
    Headers,
    Relay,
    RelayedResponse,
    StreamResponse,
)
from orchestr8.master.apiserver.transport.client_stream import ClientStream
from orchestr8.master.apiserver.transport.headers import response_head
from orchestr8.master.apiserver.transport.websocket import RawSocket


class StreamWriter:
    """Writer of one streaming response. Kept small, because thousands of watches may be open."""

    __slots__ = ("_can_send_now", "_client", "_failure", "_head", "_http", "_response", "_sending")

    def __init__(self, client: ClientStream, http: h11.Connection, response: StreamResponse | RelayedResponse) -> None:
        self._client = client
        self._http = http
        self._response = response
        self._head: tuple[int, Headers] | None = None  # None once it has been sent
        self._failure: Orchestr8Error | ClientGone | None = None
        self._sending: trio.CancelScope | None = None
        self._can_send_now = False  # whether non-blocking sends are possible; False until the head is sent

    async def write(self, until_stopped: AbstractContextManager[trio.CancelScope]) -> Orchestr8Error | None:
        """Write the response, or return the error that occurred before its first byte. Raises ClientGone.

        When the server stops, a ``StreamResponse`` is terminated normally and a relayed response is aborted.
        """
        response = self._response
        with until_stopped as scope:
            async with trio.open_nursery() as nursery:
                try:
                    if isinstance(response, RelayedResponse):
                        await response.run(self._relay(nursery, scope))
                    else:
                        nursery.start_soon(self._watch_for_disconnect, scope)
                        self._head = response.status, (("content-type", response.content_type), *response.headers)
                        await response.run(EagerSend(self._send, self._offer))
                except (Orchestr8Error, ClientGone) as error:
                    self._failure = error
                nursery.cancel_scope.cancel()
        if isinstance(response, RelayedResponse) and scope.cancelled_caught:
            raise ClientGone
        if isinstance(self._failure, Orchestr8Error) and self._http.our_state is h11.SEND_RESPONSE:
            return self._failure
        if self._failure is not None or self._http.our_state is h11.SWITCHED_PROTOCOL:
            raise ClientGone  # an interrupted response must not look complete
        await self._client.send(self._pop_head() + (self._http.send(h11.EndOfMessage()) or b""))
        return None

    def _relay(self, nursery: trio.Nursery, scope: trio.CancelScope) -> Relay:
        """Return the relay, and watch for a client disconnect until the connection switches protocols."""
        listening, has_stopped = trio.CancelScope(), trio.Event()

        async def listen() -> None:
            with listening:
                await self._watch_for_disconnect(scope)
            has_stopped.set()

        async def switch(headers: Headers) -> ClientSocket:
            listening.cancel()
            await has_stopped.wait()
            encoded = [(name.encode("latin-1"), value.encode("latin-1")) for name, value in headers]
            head = h11.InformationalResponse(status_code=101, headers=encoded, reason="Switching Protocols")
            await self._client.send(self._http.send(head) or b"")
            return RawSocket(self._http.trailing_data[0], self._client.receive, self._client.send)

        nursery.start_soon(listen)
        return Relay(self._begin, self._send, switch)

    def _pop_head(self) -> bytes:
        head, self._head = self._head, None
        return (self._http.send(response_head(*head)) or b"") if head is not None else b""

    async def _begin(self, status: int, headers: Headers) -> None:
        self._head = status, (*headers, *self._response.headers)
        await self._send(b"")

    async def _send(self, data: bytes) -> None:
        await trio.lowlevel.checkpoint_if_cancelled()
        head = self._pop_head()
        body = self._http.send(h11.Data(data=data)) if data else b""
        # Shielded, because a truncated chunk would look like an error instead of the end of the stream.
        self._sending = sending = trio.CancelScope(shield=True)
        with sending:
            await self._client.send(head + (body or b""))
        self._sending = None
        if sending.cancelled_caught:
            raise ClientGone
        self._can_send_now = self._client.is_eager and self._http.their_http_version == b"1.1"

    def _offer(self, data: bytes) -> bytes | None:
        """Implement ``EagerSend.offer``. Bypassing h11 is safe because it does not track chunks."""
        if not (data and self._can_send_now):
            return data
        return None if self._client.send_now(b"%x\r\n%b\r\n" % (len(data), data)) else b""

    async def _watch_for_disconnect(self, scope: trio.CancelScope) -> None:
        try:
            data = await self._client.receive()
        except ClientGone:
            data = b""
        except trio.Cancelled:
            if self._sending is not None:
                self._sending.deadline = trio.current_time() + limits.HTTP_CLOSE_SECONDS
            raise
        if data:
            self._http.receive_data(data)  # a pipelined request; it is handled after this one
            return
        self._failure = ClientGone()
        if self._sending is not None:
            self._sending.cancel()
        scope.cancel()
