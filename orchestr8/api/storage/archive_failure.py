"""The last bytes of a volume's archive whose download failed after it had begun.

The HTTP status has been sent by then. The master therefore appends the reason, and then aborts the response, so that a
client which ignores the reason still sees an error.
"""

from __future__ import annotations

FAILURE_BYTES = 1_024
_MARK = b"orchestr8 volume failed\n"


def encode_failure(reason: str) -> bytes:
    return (_MARK + reason.encode(errors="replace"))[:FAILURE_BYTES].ljust(FAILURE_BYTES, b"\0")


def decode_failure(last_bytes: bytes) -> str:
    """Return the reason in the last ``FAILURE_BYTES`` of a download, or "" if there is none."""
    return last_bytes[len(_MARK) :].rstrip(b"\0").decode(errors="replace") if last_bytes.startswith(_MARK) else ""
