"""The state machine of one stream, and its flow-control window in each direction. Pure.

A stream is a call that also carries messages. Each side closes its own half with EOF. The handler's result, an error or
a cancellation closes the whole stream. A sender may be up to RPC_STREAM_WINDOW_MESSAGES messages ahead of the reader,
and must stop while RPC_STREAM_WINDOW_BYTES are unread. TRANSITIONS lists every valid state change.
"""

from __future__ import annotations

import enum

from orchestr8 import limits
from orchestr8.errors import LocalProtocolError, RemoteProtocolError


class StreamState(enum.Enum):
    OPEN = "open"
    LOCAL_EOF = "we have closed our half"
    REMOTE_EOF = "the other side has closed its half"
    BOTH_EOF = "both halves are closed"


class StreamAction(enum.Enum):
    SEND = "send a message"
    SEND_EOF = "send the end of our messages"
    RECEIVE = "receive a message"
    RECEIVE_EOF = "receive the end of their messages"


TRANSITIONS: dict[tuple[StreamState, StreamAction], StreamState] = {
    (StreamState.OPEN, StreamAction.SEND): StreamState.OPEN,
    (StreamState.OPEN, StreamAction.RECEIVE): StreamState.OPEN,
    (StreamState.OPEN, StreamAction.SEND_EOF): StreamState.LOCAL_EOF,
    (StreamState.OPEN, StreamAction.RECEIVE_EOF): StreamState.REMOTE_EOF,
    (StreamState.LOCAL_EOF, StreamAction.RECEIVE): StreamState.LOCAL_EOF,
    (StreamState.LOCAL_EOF, StreamAction.RECEIVE_EOF): StreamState.BOTH_EOF,
    (StreamState.REMOTE_EOF, StreamAction.SEND): StreamState.REMOTE_EOF,
    (StreamState.REMOTE_EOF, StreamAction.SEND_EOF): StreamState.BOTH_EOF,
}
_OPEN = StreamState.OPEN  # fast path: messages do not change this state, so no table lookup is needed


class StreamHalves:
    """The state of one open stream and its two windows."""

    def __init__(self) -> None:
        self.state = StreamState.OPEN
        self._may_send_messages = limits.RPC_STREAM_WINDOW_MESSAGES
        self._may_send_bytes = limits.RPC_STREAM_WINDOW_BYTES
        self._may_receive_messages = limits.RPC_STREAM_WINDOW_MESSAGES
        self._may_receive_bytes = limits.RPC_STREAM_WINDOW_BYTES
        self._read_messages = 0
        self._read_bytes = 0

    @property
    def window_open(self) -> bool:
        """Return whether a message may be sent.

        The message may exceed the bytes left in the window. Otherwise a large message could never be sent.
        """
        return self._may_send_messages > 0 and self._may_send_bytes > 0

    def sent(self, size_bytes: int) -> None:
        if not self.window_open:
            raise LocalProtocolError("a message was sent although the stream's window is closed")
        if self.state is not _OPEN:
            self._step(StreamAction.SEND, LocalProtocolError)
        self._may_send_messages -= 1
        self._may_send_bytes -= size_bytes

    def sent_eof(self) -> None:
        self._step(StreamAction.SEND_EOF, LocalProtocolError)

    def received(self, size_bytes: int) -> None:
        if self._may_receive_messages <= 0 or self._may_receive_bytes <= 0:
            raise RemoteProtocolError("received more messages than the stream's window allows")
        if self.state is not _OPEN:
            self._step(StreamAction.RECEIVE, RemoteProtocolError)
        self._may_receive_messages -= 1
        self._may_receive_bytes -= size_bytes

    def received_eof(self) -> None:
        self._step(StreamAction.RECEIVE_EOF, RemoteProtocolError)

    def read(self, size_bytes: int) -> tuple[int, int] | None:
        """Count a message that the reader has consumed.

        Return the (messages, bytes) to grant to the peer, or None until half of a window has been consumed.
        """
        self._read_messages += 1
        self._read_bytes += size_bytes
        if (
            2 * self._read_messages < limits.RPC_STREAM_WINDOW_MESSAGES
            and 2 * self._read_bytes < limits.RPC_STREAM_WINDOW_BYTES
        ):
            return None
        grant = (self._read_messages, self._read_bytes)
        self._may_receive_messages += grant[0]
        self._may_receive_bytes += grant[1]
        self._read_messages = self._read_bytes = 0
        return grant

    def granted(self, messages: int, size_bytes: int) -> None:
        self._may_send_messages += messages
        self._may_send_bytes += size_bytes
        if (
            messages < 0
            or size_bytes < 0
            or self._may_send_messages > limits.RPC_STREAM_WINDOW_MESSAGES
            or self._may_send_bytes > limits.RPC_STREAM_WINDOW_BYTES
        ):
            raise RemoteProtocolError("the peer granted more than the stream's window allows")

    def _step(self, step: StreamAction, fault: type[LocalProtocolError] | type[RemoteProtocolError]) -> None:
        after = TRANSITIONS.get((self.state, step))
        if after is None:
            raise fault(f"a stream cannot {step.value}: {self.state.value}")
        self.state = after
