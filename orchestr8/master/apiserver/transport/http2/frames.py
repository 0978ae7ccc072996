"""Split a client's bytes into frames, and enforce the limits that h2 checks too late or not at all. Pure.

h2 processes everything that it is given in one call. With one frame per call, a flood cannot block the event loop.
"""

from __future__ import annotations

import math
from collections.abc import Iterator

from orchestr8 import limits

MAX_CONTROL_FRAMES, CONTROL_PERIOD_SECONDS = 2_000, 10  # resets, pings and other frames that are not part of a request
MAX_FRAME_BYTES = 16 * limits.KIB  # the protocol's default
_PREFACE_BYTES, _FRAME_HEADER_BYTES = 24, 9
_DATA, _HEADERS, _WINDOW_UPDATE, _CONTINUATION = 0, 1, 8, 9
_END_STREAM = 1


class FrameLimitExceeded(Exception):
    """The connection must be closed. The message names the limit."""


class FrameSplitter:
    """The unprocessed input of one connection."""

    def __init__(self) -> None:
        self._buffer = bytearray()
        self._has_preface = False
        self._header_bytes = 0
        self._control_frames, self._period_end = 0, -math.inf

    def split(self, data: bytes, now: float) -> Iterator[bytes]:
        """Yield the connection preface, and then each complete frame. Raises FrameLimitExceeded."""
        buffer = self._buffer
        buffer += data
        while len(buffer) >= _FRAME_HEADER_BYTES:
            size_bytes = _FRAME_HEADER_BYTES + int.from_bytes(buffer[:3]) if self._has_preface else _PREFACE_BYTES
            if size_bytes > _FRAME_HEADER_BYTES + MAX_FRAME_BYTES:
                raise FrameLimitExceeded(f"a frame exceeds the limit of {MAX_FRAME_BYTES} bytes")
            if len(buffer) < size_bytes:
                return
            frame = bytes(buffer[:size_bytes])
            del buffer[:size_bytes]
            if self._has_preface:
                self._count(frame, now)
            self._has_preface = True
            yield frame

    def _count(self, frame: bytes, now: float) -> None:
        frame_type, flags = frame[3], frame[4]
        is_body = frame_type == _DATA and (len(frame) > _FRAME_HEADER_BYTES or flags & _END_STREAM)
        if frame_type in (_HEADERS, _CONTINUATION):
            self._header_bytes = len(frame) + (self._header_bytes if frame_type == _CONTINUATION else 0)
            if self._header_bytes > limits.HTTP_HEADER_BYTES:
                raise FrameLimitExceeded(f"the headers exceed the limit of {limits.HTTP_HEADER_BYTES} bytes")
        elif frame_type != _WINDOW_UPDATE and not is_body:
            if now >= self._period_end:
                self._control_frames, self._period_end = 0, now + CONTROL_PERIOD_SECONDS
            self._control_frames += 1
            if self._control_frames > MAX_CONTROL_FRAMES:
                raise FrameLimitExceeded(
                    f"more than {MAX_CONTROL_FRAMES} resets and other control frames in {CONTROL_PERIOD_SECONDS} s"
                )
