"""Limits the work that a server can cause with its response, whatever the size limit of the body. Pure.

Interim responses, trailers, tiny chunks and tiny TLS records each cost far more to parse than to send, and most of them
do not count towards the size of the body. Every such piece costs one step, and only body bytes earn further steps.
"""

from __future__ import annotations

EXCEEDED = "the response has too many interim responses, headers or tiny chunks"
BYTES_PER_HEADER_STEP = 256  # a long header costs several steps
_FREE_STEPS = 2_048
_BODY_BYTES_PER_STEP = 128  # real servers send chunks and packets of at least several hundred bytes


class ResponseBudget:
    """The steps that are left for one response. ``error`` is the HTTP library's exception for an invalid response."""

    def __init__(self, error: type[Exception]) -> None:
        self._error = error
        self._steps = 0
        self.body_bytes = 0

    def spend(self, steps: int = 1) -> None:
        self._steps += steps
        if self._steps > _FREE_STEPS + self.body_bytes // _BODY_BYTES_PER_STEP:
            raise self._error(EXCEEDED)
