"""gRPC's status codes and message framing. Pure. Source: gRPC, "gRPC over HTTP2" and "Status Codes"."""

from __future__ import annotations

from orchestr8.errors import Orchestr8Error

MESSAGE_BYTES_MAX = 4 << 20  # gRPC's default limit
STATUS_NAMES = (
    *("OK", "Canceled", "Unknown", "InvalidArgument", "DeadlineExceeded", "NotFound", "AlreadyExists"),
    *("PermissionDenied", "ResourceExhausted", "FailedPrecondition", "Aborted", "OutOfRange", "Unimplemented"),
    *("Internal", "Unavailable", "DataLoss", "Unauthenticated"),
)
_PREFIX_BYTES = 5
_DETAILS_CHARS = 700  # leaves room for context in an event's message


class GrpcError(Orchestr8Error):
    """Raised when a call fails. ``status`` is one of STATUS_NAMES. The message has the format that Go programs use."""

    code = "GrpcError"

    def __init__(self, status: str, details: str) -> None:
        self.status = status
        self.details = details[:_DETAILS_CHARS]
        super().__init__(f"rpc error: code = {status} desc = {self.details}")


def frame(message: bytes) -> bytes:
    return b"\0" + len(message).to_bytes(4, "big") + message


def take_message(buffer: bytearray) -> bytes | None:
    """Remove and return the buffer's first message, or return None if it is incomplete. Raises GrpcError."""
    if len(buffer) < _PREFIX_BYTES:
        return None
    size = int.from_bytes(buffer[1:_PREFIX_BYTES], "big")
    if buffer[0]:
        raise GrpcError("Unimplemented", "compressed messages are not supported")
    if size > MESSAGE_BYTES_MAX:
        raise GrpcError("ResourceExhausted", f"a message of {size} bytes exceeds the limit of {MESSAGE_BYTES_MAX}")
    if len(buffer) < _PREFIX_BYTES + size:
        return None
    message = bytes(buffer[_PREFIX_BYTES : _PREFIX_BYTES + size])
    del buffer[: _PREFIX_BYTES + size]
    return message
