"""The RPC protocol as a state machine, the same on both sides. Pure.

Received bytes become events, and method calls become bytes to send. frame.py lists the frames.

The ID in a frame is positive if the frame's sender opened the call or stream, and negative if the receiver opened it,
so neither side needs to know which of them dialled. Ids always increase. A frame for an id that was never opened is a
protocol error. A frame for an id that is already closed is dropped, because it was in flight when the ID was closed.
"""

from __future__ import annotations

from collections import deque
from collections.abc import Callable
from typing import Any

from orchestr8 import limits
from orchestr8.errors import LocalProtocolError, Orchestr8Error, RemoteProtocolError
from orchestr8.rpc.flow_control import StreamHalves
from orchestr8.rpc.frame import (
    CALL,
    CANCEL,
    EOF,
    FAULT,
    GOODBYE,
    GRANT,
    MESSAGE,
    PING,
    PONG,
    RESULT,
    STREAM,
    CallReceived,
    CancelReceived,
    EofReceived,
    ErrorReceived,
    Event,
    FrameDecoder,
    GoodbyeReceived,
    GrantReceived,
    MessageReceived,
    ResultReceived,
    StreamOpened,
    decode_error,
    encode,
    encode_error,
)

_UNANSWERED_PINGS = 3
_PONG_FRAME = encode([PONG, 0])


class RpcProtocol:
    """The protocol state of one connection. Ids are positive if opened locally and negative if opened by the peer.

    Methods queue bytes for ``data_to_send``. They raise LocalProtocolError if the caller violates the protocol and
    LimitExceeded if a value does not fit in a frame; in both cases nothing is queued. ``receive`` raises
    RemoteProtocolError if the peer violates the protocol.
    """

    def __init__(self, receive_frame_bytes: int = limits.RPC_FRAME_BYTES) -> None:
        self._decoder = FrameDecoder(receive_frame_bytes)
        self._outbox: deque[bytes] = deque()
        self.outbox_bytes = 0
        self._control_bytes = 0
        self._frames_queued = 0
        self._frames_taken = 0
        self._last_own_id = 0
        self._last_peer_id = 0
        self._own_calls: dict[int, int] = {}  # id -> sequence number of its frame, for ``was_sent``
        self._peer_calls: set[int] = set()
        self._streams: dict[int, StreamHalves] = {}
        self._own_streams = 0
        self._has_announced = False
        self._received_since_tick = True
        self._pings = 0
        self._is_closing = False

    # -- sending --------------------------------------------------------------------------------------------

    @property
    def may_call(self) -> bool:
        return len(self._own_calls) < limits.RPC_CALLS_IN_FLIGHT

    @property
    def may_open(self) -> bool:
        return self._own_streams < limits.RPC_STREAMS_PER_CONNECTION

    def call(self, method: str, params: Any, seconds: float) -> int:
        if not self.may_call:
            raise LocalProtocolError(f"{limits.RPC_CALLS_IN_FLIGHT} calls are in flight already")
        number = self._last_own_id + 1
        self._queue(encode([CALL, number, method, params, seconds]))
        self._last_own_id = number
        self._own_calls[number] = self._frames_queued
        return number

    def open(self, method: str, params: Any) -> int:
        if not self.may_open:
            raise LocalProtocolError(f"{limits.RPC_STREAMS_PER_CONNECTION} streams are open already")
        number = self._last_own_id + 1
        self._queue(encode([STREAM, number, method, params]))
        self._last_own_id = number
        self._streams[number] = StreamHalves()
        self._own_streams += 1
        return number

    def answer(self, number: int, value: Any) -> None:
        """Send the result of a peer's call or stream. Do nothing if the peer has cancelled it."""
        if self._is_open_by_peer(number):
            self._queue(encode([RESULT, number, value]))
            self._close_peer_id(number)

    def fail(self, number: int, error: Orchestr8Error) -> None:
        if self._is_open_by_peer(number):
            self._queue(encode([FAULT, number, *encode_error(error)]))
            self._close_peer_id(number)

    def cancel(self, number: int) -> None:
        """Cancel a call or stream that this side opened. Do nothing if it has already finished."""
        if self._own_calls.pop(number, None) is not None or self._forget_own_stream(number):
            self._queue(encode([CANCEL, number]))

    def may_send(self, number: int) -> bool:
        stream = self._streams.get(number)
        return stream is not None and stream.window_open

    def is_stream(self, number: int) -> bool:
        return number in self._streams

    def send(self, number: int, value: Any) -> None:
        frame = encode([MESSAGE, number, value])
        self._stream(number).sent(len(frame))
        self._queue(frame)

    def send_eof(self, number: int) -> None:
        self._stream(number).sent_eof()
        self._queue(encode([EOF, number]))

    def acknowledge(self, number: int, size: int) -> None:
        """Record that the reader has consumed a message, and grant the peer more credit when enough has built up."""
        stream = self._streams.get(number)
        grant = stream.read(size) if stream is not None else None
        if grant is not None:
            self._queue(encode([GRANT, number, *grant]))

    def tick(self) -> None:
        """Send a ping if the peer has been silent. Call this every RPC_KEEPALIVE_SECONDS.

        Raises RemoteProtocolError if the peer has been silent for too long.
        """
        if self._received_since_tick:
            self._received_since_tick = False
            self._pings = 0
            return
        if self._pings >= _UNANSWERED_PINGS:
            raise RemoteProtocolError(
                f"the peer has not responded for {(self._pings + 1) * limits.RPC_KEEPALIVE_SECONDS} s"
            )
        self._pings += 1
        self.ping()

    def ping(self) -> None:
        self._queue(encode([PING, 0]))

    def goodbye(self, error: Orchestr8Error) -> None:
        """Queue the final frame, which gives the reason for closing. Frames queued later are dropped."""
        if not self._is_closing:
            self._queue(encode([GOODBYE, 0, *encode_error(error)]))
            self._is_closing = True

    def data_to_send(self, about_bytes: int = 4 * 64 * limits.KIB) -> bytes:
        """Return whole frames totalling about ``about_bytes``, or b"" if nothing is queued."""
        taken: list[bytes] = []
        size = 0
        while self._outbox and size < about_bytes:
            frame = self._outbox.popleft()
            size += len(frame)
            taken.append(frame)
        self._frames_taken += len(taken)
        self.outbox_bytes -= size
        if not self._outbox:
            self._control_bytes = 0
        return b"".join(taken)

    def was_sent(self, number: int) -> bool:
        """Return whether any byte of this local call may have been sent."""
        return self._own_calls.get(number, 0) <= self._frames_taken

    # -- receiving ------------------------------------------------------------------------------------------

    def receive(self, data: bytes | bytearray) -> list[Event]:
        """Return the events in ``data``. Raises RemoteProtocolError; then call ``goodbye`` and close the connection."""
        self._received_since_tick = True
        events: list[Event] = []
        for frame, size in self._decoder.feed(data):
            event = self._on_frame(frame, size)
            if event is not None:
                events.append(event)
        return events

    def receive_end(self) -> None:
        """Handle the end of the byte stream. Raises RemoteProtocolError if it ended in the middle of a frame."""
        if self._decoder.inside_frame:
            raise RemoteProtocolError("the connection ended inside a frame")

    def _on_frame(self, frame: Any, size: int) -> Event | None:
        if type(frame) is not list or len(frame) < 2 or type(frame[0]) is not int or type(frame[1]) is not int:
            raise RemoteProtocolError("a frame must be a list that starts with its kind and id")
        entry = _FRAMES.get(frame[0])
        if entry is None:
            raise RemoteProtocolError(f"frame kind {frame[0]} is not known")
        items, handle = entry
        if len(frame) < 2 + items:
            raise RemoteProtocolError(f"a frame of kind {frame[0]} needs {2 + items} items, it has {len(frame)}")
        # The sign of the id is from the sender's point of view, so negate it.
        return handle(self, -frame[1], frame, size)

    def _on_call(self, number: int, frame: list[Any], size: int) -> Event:
        _, _, method, params, seconds, *_ = frame
        if type(seconds) not in (int, float) or not 0 <= seconds <= limits.RPC_CALL_SECONDS_MAX:
            raise RemoteProtocolError(f"the timeout of a call must be from 0 to {limits.RPC_CALL_SECONDS_MAX} seconds")
        self._new_peer_id(number, method)
        if len(self._peer_calls) >= limits.RPC_CALLS_IN_FLIGHT:
            raise RemoteProtocolError(f"more than {limits.RPC_CALLS_IN_FLIGHT} calls at once")
        self._peer_calls.add(number)
        return CallReceived(number, method, params, seconds)

    def _on_stream(self, number: int, frame: list[Any], size: int) -> Event:
        _, _, method, params, *_ = frame
        self._new_peer_id(number, method)
        if len(self._streams) - self._own_streams >= limits.RPC_STREAMS_PER_CONNECTION:
            raise RemoteProtocolError(f"more than {limits.RPC_STREAMS_PER_CONNECTION} streams at once")
        self._streams[number] = StreamHalves()
        if not self._has_announced and 2 * (len(self._streams) - self._own_streams) > limits.RPC_STREAMS_UNANNOUNCED:
            self._has_announced = True
            self._queue(encode([PING, 0, limits.RPC_STREAMS_PER_CONNECTION]))
        return StreamOpened(number, method, params)

    def _on_result(self, number: int, frame: list[Any], size: int) -> Event | None:
        return ResultReceived(number, frame[2]) if self._close_own_id(number) else None

    def _on_fault(self, number: int, frame: list[Any], size: int) -> Event | None:
        error = decode_error(*frame[2:5])
        return ErrorReceived(number, error) if self._close_own_id(number) else None

    def _on_cancel(self, number: int, frame: list[Any], size: int) -> Event | None:
        if number >= 0:
            raise RemoteProtocolError("only the caller may cancel")
        self._check_known(number)
        if number in self._peer_calls or number in self._streams:
            self._close_peer_id(number)
            return CancelReceived(number)
        return None

    def _on_message(self, number: int, frame: list[Any], size: int) -> Event | None:
        stream = self._opened_stream(number)
        if stream is None:
            return None
        stream.received(size)
        return MessageReceived(number, frame[2], size)

    def _on_eof(self, number: int, frame: list[Any], size: int) -> Event | None:
        stream = self._opened_stream(number)
        if stream is None:
            return None
        stream.received_eof()
        return EofReceived(number)

    def _on_grant(self, number: int, frame: list[Any], size: int) -> Event | None:
        if type(frame[2]) is not int or type(frame[3]) is not int:
            raise RemoteProtocolError("a grant needs two integers: messages and bytes")
        stream = self._opened_stream(number)
        if stream is None:
            return None
        stream.granted(frame[2], frame[3])
        return GrantReceived(number)

    def _on_ping(self, number: int, frame: list[Any], size: int) -> None:
        self._control_bytes += len(_PONG_FRAME)
        if self._control_bytes > limits.RPC_CONTROL_BYTES:
            raise RemoteProtocolError("the peer keeps pinging without reading the responses")
        self._queue(_PONG_FRAME)

    def _on_pong(self, number: int, frame: list[Any], size: int) -> None:
        """Do nothing: ``receive`` has already recorded that the peer is alive."""

    def _on_goodbye(self, number: int, frame: list[Any], size: int) -> Event:
        return GoodbyeReceived(decode_error(*frame[2:5]))

    # -- ids ------------------------------------------------------------------------------------------------

    def _new_peer_id(self, number: int, method: Any) -> None:
        if type(method) is not str:
            raise RemoteProtocolError("the name of a method must be a string")
        if number >= self._last_peer_id:
            raise RemoteProtocolError("ids of calls and streams must increase")
        self._last_peer_id = number

    def _check_known(self, number: int) -> None:
        if not self._last_peer_id <= number <= self._last_own_id or number == 0:
            raise RemoteProtocolError("a frame for an id that was never opened")

    def _opened_stream(self, number: int) -> StreamHalves | None:
        """Return the open stream, or None if it was closed before this frame arrived."""
        self._check_known(number)
        if number in self._own_calls or number in self._peer_calls:
            raise RemoteProtocolError("a call carries no messages")
        return self._streams.get(number)

    def _stream(self, number: int) -> StreamHalves:
        stream = self._streams.get(number)
        if stream is None:
            raise LocalProtocolError("this stream has ended")
        return stream

    def _is_open_by_peer(self, number: int) -> bool:
        if not self._last_peer_id <= number < 0:
            raise LocalProtocolError("the peer never opened this id")
        return number in self._peer_calls or number in self._streams

    def _close_peer_id(self, number: int) -> None:
        self._peer_calls.discard(number)
        self._streams.pop(number, None)

    def _close_own_id(self, number: int) -> bool:
        if number <= 0:
            raise RemoteProtocolError("only the callee may respond")
        self._check_known(number)
        return self._own_calls.pop(number, None) is not None or self._forget_own_stream(number)

    def _forget_own_stream(self, number: int) -> bool:
        if number < 0 or self._streams.pop(number, None) is None:
            return False
        self._own_streams -= 1
        return True

    def _queue(self, frame: bytes) -> None:
        if self._is_closing:
            return
        self._outbox.append(frame)
        self.outbox_bytes += len(frame)
        self._frames_queued += 1


_FRAMES: dict[int, tuple[int, Callable[[RpcProtocol, int, list[Any], int], Event | None]]] = {
    CALL: (3, RpcProtocol._on_call),
    STREAM: (2, RpcProtocol._on_stream),
    RESULT: (1, RpcProtocol._on_result),
    FAULT: (3, RpcProtocol._on_fault),
    CANCEL: (0, RpcProtocol._on_cancel),
    MESSAGE: (1, RpcProtocol._on_message),
    EOF: (0, RpcProtocol._on_eof),
    GRANT: (2, RpcProtocol._on_grant),
    PING: (0, RpcProtocol._on_ping),
    PONG: (0, RpcProtocol._on_pong),
    GOODBYE: (3, RpcProtocol._on_goodbye),
}
