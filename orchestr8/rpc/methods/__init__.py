"""Typed RPC methods. One declaration gives a method's wire name, its types and the role that may call it.

    NODE_TOKEN = RpcCall[TokenParams, PodToken]("node.token", NODES)

A server passes ``NODE_TOKEN.handled_by(handler)`` to its RpcService, and a client awaits ``NODE_TOKEN.call``. Invalid
params are a BadRequest, and an invalid result or stream message is a RemoteProtocolError. Unknown fields are ignored.
A method whose types belong to a higher package is declared in that package.
"""

from __future__ import annotations

from collections.abc import AsyncIterator, Awaitable, Callable
from contextlib import AbstractAsyncContextManager, asynccontextmanager
from dataclasses import dataclass
from functools import cached_property, partial
from types import NoneType
from typing import Annotated, Any, Generic, Protocol, Self, TypeVar, get_args

import msgspec
import trio

from orchestr8.errors import RemoteProtocolError
from orchestr8.rpc.service import MessageStream, RpcBinding, RpcPeer

Params = TypeVar("Params")
Response = TypeVar("Response")
Sent = TypeVar("Sent")
Received = TypeVar("Received")

Empty = Annotated[None, "sent as an empty map, whereas a plain None is sent as nil"]


class RpcCaller(Protocol):
    async def call(self, method: str, params: Any, /) -> Any: ...


class StreamOpener(Protocol):
    """Opens streams to hosts by name. Raises Unavailable if the host is not connected."""

    def open_stream(self, host: str, method: str, params: Any, /) -> AbstractAsyncContextManager[MessageStream]: ...


class WireCodec:
    """Converts between one declared type and the values that msgpack carries."""

    def __init__(self, method: str, shape: Any) -> None:
        self.shape = shape
        self._method = method
        self._is_ignored = shape in (NoneType, Empty)
        self._allows_empty = Empty in (shape, *get_args(shape))

    def encode(self, value: object) -> Any:
        if value is None and self._allows_empty:
            return {}
        return msgspec.to_builtins(value, builtin_types=(bytes, bytearray, memoryview))

    def decode(self, value: Any) -> Any:
        if self._is_ignored or (self._allows_empty and value == {}):
            return None
        # Without builtin_types, msgspec would decode a string as base64 where a chunk of bytes is expected.
        return msgspec.convert(value, self.shape, builtin_types=(bytes,) if type(value) is str else None)

    def decode_message(self, value: Any) -> Any:
        try:
            return self.decode(value)
        except msgspec.ValidationError as error:
            raise RemoteProtocolError(f"invalid message for {self._method}: {error}") from error


class TypedStream(Generic[Sent, Received]):
    """One end of a stream. ``raw`` carries the same messages without converting them."""

    def __init__(self, raw: MessageStream, sent: WireCodec, received: WireCodec) -> None:
        self.raw = raw
        self._sent = sent
        self._received = received

    async def send(self, message: Sent) -> None:
        await self.raw.send(self._sent.encode(message))

    async def send_eof(self) -> None:
        await self.raw.send_eof()

    async def receive(self) -> Received:
        """Return the next message. Raises trio.EndOfChannel after the last one, or the error that ended the stream."""
        message: Received = self._received.decode_message(await self.raw.receive())
        return message

    def __aiter__(self) -> Self:
        return self

    async def __anext__(self) -> Received:
        try:
            return await self.receive()
        except trio.EndOfChannel:
            raise StopAsyncIteration from None


ReplyStream = TypedStream[Sent, None]  # the handler's end of a stream on which the caller sends nothing


@dataclass(eq=False)
class RpcDeclaration:
    """``role`` is MASTERS, NODES or PUBLIC."""

    name: str
    role: str

    @cached_property
    def codecs(self) -> tuple[WireCodec, ...]:
        """Return a codec for each type argument. Python records them on the instance after ``__init__``."""
        return tuple(WireCodec(self.name, shape) for shape in get_args(vars(self)["__orig_class__"]))


class RpcCall(RpcDeclaration, Generic[Params, Response]):
    """A method with one response."""

    async def call(self, connection: RpcCaller, params: Params) -> Response:
        request, response = self.codecs
        result: Response = response.decode_message(await connection.call(self.name, request.encode(params)))
        return result

    def handled_by(self, handler: Callable[[RpcPeer, Params], Awaitable[Response]]) -> RpcBinding:
        request, response = self.codecs

        async def handle(peer: RpcPeer, params: Any) -> Any:
            return response.encode(await handler(peer, request.decode(params)))

        return RpcBinding(self.name, frozenset((self.role,)), call=handle)


class RpcStream(RpcDeclaration, Generic[Params, Sent, Received]):
    """A stream, with the messages that its caller sends and receives. None means that there are no such messages."""

    @asynccontextmanager
    async def open(
        self, open_raw: Callable[[str, Any], AbstractAsyncContextManager[MessageStream]], params: Params
    ) -> AsyncIterator[TypedStream[Sent, Received]]:
        """Open the stream for the duration of the block. ``open_raw`` is usually a connection's ``stream``."""
        request, sent, received = self.codecs
        async with open_raw(self.name, request.encode(params)) as raw:
            yield TypedStream(raw, sent, received)

    def open_on(
        self, hosts: StreamOpener, host: str, params: Params
    ) -> AbstractAsyncContextManager[TypedStream[Sent, Received]]:
        return self.open(partial(hosts.open_stream, host), params)

    def handled_by(
        self, handler: Callable[[RpcPeer, Params, TypedStream[Received, Sent]], Awaitable[None]]
    ) -> RpcBinding:
        request, sent, received = self.codecs

        async def handle(peer: RpcPeer, params: Any, raw: MessageStream) -> None:
            await handler(peer, request.decode(params), TypedStream(raw, received, sent))

        return RpcBinding(self.name, frozenset((self.role,)), stream=handle)

    def streamed_by(self, handler: Callable[[Params, TypedStream[Received, Sent]], Awaitable[None]]) -> RpcBinding:
        """Serve the stream with a handler that does not need the peer's identity."""
        return self.handled_by(lambda _peer, params, stream: handler(params, stream))

    def answered_by(self, answer: Callable[[Params], Awaitable[Received]]) -> RpcBinding:
        """Serve a stream whose only message is its response. Masters relay streams to workers, but not calls."""

        async def respond(params: Params, stream: TypedStream[Received, Sent]) -> None:
            await stream.send(await answer(params))

        return self.streamed_by(respond)


def expect(message: object, kind: type[Received]) -> Received:
    """Return a message that must be of one of its stream's several types. Raises RemoteProtocolError otherwise."""
    if not isinstance(message, kind):
        raise RemoteProtocolError(f"expected a message of type {kind.__name__}, but got {type(message).__name__}")
    return message
