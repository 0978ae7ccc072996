"""The frames of the RPC protocol, their encoding, and the events that they produce. Pure.

A frame is a 4-byte big-endian length followed by one msgpack value, the list ``[kind, id, ...]``. Extra trailing items
are ignored, so that newer peers can add fields. protocol.py explains the IDs.

    CALL id method params seconds    start a call
    STREAM id method params          start a stream, which is a call that also carries messages
    RESULT id value                  the handler returned
    FAULT id code message details    the handler raised an error
    CANCEL id                        the caller gave up; no response follows
    MESSAGE id value                 one message of a stream
    EOF id                           the sender has no more messages for this stream
    GRANT id messages bytes          flow-control credit
    PING 0 [streams]                 keepalive; ``streams`` tells a 0.3.0 peer how many it may open at once
    PONG 0                           response to PING
    GOODBYE 0 code message details   the reason for closing the connection

The decoder protects this process from malformed input. It checks the length before it buffers the body, so an oversized
frame costs four bytes of memory. It also limits the number of containers in a body: msgpack turns one byte into an
empty map of 64 bytes, so without that limit a 4 MiB frame could use 200 MB. Extension types are rejected. A value is
None, a bool, int, float, str, bytes, a list, or a map with str or bytes keys. The limits are in limits.py.

The errors in errors.py are sent as ``[code, message, details]``, where ``details`` has the additional attributes of the
class. An unknown code from a newer peer still produces an error with a readable message.
"""

from __future__ import annotations

import struct
from collections.abc import Mapping
from typing import Any, Final, NamedTuple

import msgpack

from orchestr8 import limits
from orchestr8.errors import (
    BY_CODE,
    Cause,
    Invalid,
    LimitExceeded,
    LocalProtocolError,
    NotLeader,
    Orchestr8Error,
    RemoteProtocolError,
    TooManyRequests,
    from_code,
)

CALL: Final = 1
STREAM: Final = 2
RESULT: Final = 3
FAULT: Final = 4
CANCEL: Final = 5
MESSAGE: Final = 6
EOF: Final = 7
GRANT: Final = 8
PING: Final = 9
PONG: Final = 10
GOODBYE: Final = 11


class CallReceived(NamedTuple):
    """The peer called a method with a timeout of ``seconds``. Respond with ``answer`` or ``fail``."""

    id: int
    method: str
    params: Any
    seconds: float


class StreamOpened(NamedTuple):
    """The peer opened a stream. Close it with ``answer`` or ``fail`` when its handler has finished."""

    id: int
    method: str
    params: Any


class ResultReceived(NamedTuple):
    """A local call returned a result, or a local stream finished without an error."""

    id: int
    value: Any


class ErrorReceived(NamedTuple):
    """A local call or stream failed."""

    id: int
    error: Orchestr8Error


class CancelReceived(NamedTuple):
    """The peer cancelled a call or stream that it had opened."""

    id: int


class MessageReceived(NamedTuple):
    """A message arrived on a stream. Pass ``size`` to ``acknowledge`` when the reader has consumed it."""

    id: int
    value: Any
    size: int


class EofReceived(NamedTuple):
    """The peer will send no more messages on a stream."""

    id: int


class GrantReceived(NamedTuple):
    """The peer allows more messages on a stream."""

    id: int


class GoodbyeReceived(NamedTuple):
    """The peer is closing the connection because of ``error``."""

    error: Orchestr8Error


Event = (
    CallReceived
    | StreamOpened
    | ResultReceived
    | ErrorReceived
    | CancelReceived
    | MessageReceived
    | EofReceived
    | GrantReceived
    | GoodbyeReceived
)


# -- encoding and decoding ------------------------------------------------------------------------------

_LENGTH = struct.Struct(">I")
# A smaller frame cannot contain enough containers to exceed the limit, so they are not counted.
_UNCOUNTED_BYTES = 64 * limits.KIB

_packer = msgpack.Packer(use_bin_type=True)


def encode(value: Any, frame_bytes: int = limits.RPC_FRAME_BYTES) -> bytes:
    """Return ``value`` as one frame.

    Raises LimitExceeded if the frame is too large, and LocalProtocolError if msgpack cannot encode the value.
    """
    try:
        body: bytes = _packer.pack(value)
    except (TypeError, ValueError, OverflowError) as error:
        raise LocalProtocolError(f"this value cannot be sent: {error}") from error
    if len(body) > frame_bytes:
        raise LimitExceeded(
            f"a message of {len(body)} bytes exceeds the frame size limit ({frame_bytes}): send it in chunks"
        )
    if _may_be_deep(body) and _too_deep(value):
        raise LocalProtocolError(f"this value is nested deeper than {limits.RPC_MAX_DEPTH} levels")
    return _LENGTH.pack(len(body)) + body


class FrameDecoder:
    """Splits a byte stream into decoded frames.

    Do not reuse a decoder after an error, because it has lost track of the frame boundaries.
    """

    def __init__(self, frame_bytes: int = limits.RPC_FRAME_BYTES) -> None:
        self._frame_bytes = frame_bytes
        self._buffer = bytearray()

    def feed(self, data: bytes | bytearray) -> list[tuple[Any, int]]:
        """Return the values that ``data`` completes, each with the size of its frame in bytes.

        Raises RemoteProtocolError.
        """
        self._buffer += data
        values: list[tuple[Any, int]] = []
        start, end = 0, len(self._buffer)
        with memoryview(self._buffer) as view:
            while end - start >= _LENGTH.size:
                (size,) = _LENGTH.unpack_from(view, start)
                if size > self._frame_bytes:
                    raise RemoteProtocolError(
                        f"a frame of {size} bytes was announced, the limit is {self._frame_bytes}"
                    )
                body = start + _LENGTH.size
                if end - body < size:
                    break
                with view[body : body + size] as part:
                    values.append((_decode(part), _LENGTH.size + size))
                start = body + size
        if start:
            del self._buffer[:start]
        return values

    @property
    def inside_frame(self) -> bool:
        """Return whether a partial frame is buffered, in which case the byte stream must not end."""
        return bool(self._buffer)


def _decode(body: memoryview) -> Any:
    size = len(body)
    hook = _ContainerCount(limits.RPC_MAX_ARRAY_ITEMS).seen if size > _UNCOUNTED_BYTES else None
    try:
        value = msgpack.unpackb(
            body,
            raw=False,
            strict_map_key=True,
            # A container of n items needs at least n bytes, so a short frame cannot force a large allocation.
            max_array_len=min(limits.RPC_MAX_ARRAY_ITEMS, size),
            max_map_len=min(limits.RPC_MAX_MAP_ITEMS, size),
            max_ext_len=0,
            ext_hook=_reject_extension,
            list_hook=hook,
            object_hook=hook,
        )
    except (ValueError, TypeError, msgpack.exceptions.UnpackException, RecursionError) as error:
        raise RemoteProtocolError(
            f"a frame does not contain exactly one valid msgpack value: {str(error) or type(error).__name__}"
        ) from error
    if _may_be_deep(body) and _too_deep(value):
        raise RemoteProtocolError(f"a frame is nested deeper than {limits.RPC_MAX_DEPTH} levels")
    return value


class _ContainerCount:
    def __init__(self, limit: int) -> None:
        self._left = limit

    def seen(self, container: Any) -> Any:
        self._left -= 1
        if self._left < 0:
            raise ValueError(f"more than {limits.RPC_MAX_ARRAY_ITEMS} lists and maps in one frame")
        return container


def _reject_extension(code: int, data: bytes) -> Any:
    raise ValueError(f"extension type {code} is not allowed")


def _may_be_deep(body: bytes | memoryview) -> bool:
    """Return whether a frame needs a depth check.

    Only a few byte values can start a container, and most frames contain too few of them to exceed the limit.
    """
    return len(body) > _COUNTED_BYTES or len(bytes(body).translate(None, _NO_CONTAINER)) >= limits.RPC_MAX_DEPTH


def _too_deep(value: Any) -> bool:
    """Return whether containers are nested more than RPC_MAX_DEPTH deep. The walk is iterative, level by level."""
    level = [value]
    for _ in range(limits.RPC_MAX_DEPTH):
        below: list[Any] = []
        for item in level:
            kind = type(item)
            if kind is dict:
                below += [child for child in item.values() if type(child) in _CONTAINERS]
            elif kind is list or kind is tuple:
                below += [child for child in item if type(child) in _CONTAINERS]
        if not below:
            return False
        level = below
    return True


_CONTAINERS = frozenset((dict, list, tuple))
_NO_CONTAINER = bytes(sorted({*range(256)} - {*range(0x80, 0xA0), *range(0xDC, 0xE0)}))
_COUNTED_BYTES = 4 * limits.KIB


# -- errors ---------------------------------------------------------------------------------------------


def encode_error(error: Orchestr8Error) -> list[Any]:
    """Return the frame items that report ``error`` to a peer."""
    details: dict[str, Any] = {}
    if isinstance(error, TooManyRequests):
        details["retry_after_seconds"] = error.retry_after_seconds
    elif isinstance(error, Invalid):
        details["causes"] = [[cause.field, cause.message, cause.reason] for cause in error.causes]
    elif isinstance(error, NotLeader):
        details["leader"] = error.leader
    return [error.code, error.message, details]


def decode_error(code: Any, message: Any, details: Any) -> Orchestr8Error:
    """Return the error that a peer sent. Raises RemoteProtocolError if the parts do not form an error."""
    if not (isinstance(code, str) and isinstance(message, str) and isinstance(details, Mapping)):
        raise RemoteProtocolError("an error needs a code, a message and a map of details")
    cls = BY_CODE.get(code)
    if cls is TooManyRequests and isinstance(details.get("retry_after_seconds"), int):
        return TooManyRequests(message, details["retry_after_seconds"])
    if cls is NotLeader and isinstance(details.get("leader"), str):
        return NotLeader(message, details["leader"])
    if cls is Invalid:
        return Invalid(message, _causes(details.get("causes")))
    # The peer's LocalProtocolError is a bug in the peer, so it must not be raised as a bug in this process.
    return Orchestr8Error(message) if cls is LocalProtocolError else from_code(code, message)


def _causes(parts: Any) -> tuple[Cause, ...]:
    if not isinstance(parts, list) or not all(
        isinstance(part, list) and len(part) == 3 and all(isinstance(text, str) for text in part) for part in parts
    ):
        raise RemoteProtocolError("the causes of an error must be a list of [field, message, reason]")
    return tuple(Cause(field, message, reason) for field, message, reason in parts)
