"""Track the state of one stream: what may be sent and received now, and the flow-control window in each direction.
Pure.

A stream is a call that also carries messages. Each side closes its own half with EOF. The handler's result, an error or
a cancel ends the whole stream. A sender may be RPC_STREAM_WINDOW_MESSAGES messages ahead of the reader, and sends no
further message while RPC_STREAM_WINDOW_BYTES are unread. TRANSITIONS lists every allowed change of state.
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
_OPEN = StreamState.OPEN  # messages leave it as it is, and need no look into the table


class StreamHalves:
    """Hold the state of one open stream and its two windows."""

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
        """Tell whether a message may be sent.

        It may be longer than the bytes left in the window, so that a large message passes.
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
            raise RemoteProtocolError("more messages came than the stream's window allows")
        if self.state is not _OPEN:
            self._step(StreamAction.RECEIVE, RemoteProtocolError)
        self._may_receive_messages -= 1
        self._may_receive_bytes -= size_bytes

    def received_eof(self) -> None:
        self._step(StreamAction.RECEIVE_EOF, RemoteProtocolError)

    def read(self, size_bytes: int) -> tuple[int, int] | None:
        """Count a message that the reader has taken. Return the (messages, bytes) to grant the peer now, or None while
        a grant is not yet worth a frame."""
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
            raise RemoteProtocolError("a window was opened wider than it was closed")

    def _step(self, step: StreamAction, fault: type[LocalProtocolError] | type[RemoteProtocolError]) -> None:
        after = TRANSITIONS.get((self.state, step))
        if after is None:
            raise fault(f"a stream cannot {step.value}: {self.state.value}")
        self.state = after
