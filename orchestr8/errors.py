"""Define every error that may cross a package boundary or the wire, with one stable code each.

A code is a promise: the RPC sends it, the API server maps it to a Kubernetes Status reason and an HTTP
status, the command line maps it to an exit code. Messages say what the reader can do next.
"""

from __future__ import annotations

from dataclasses import dataclass
from typing import ClassVar


class Orchestr8Error(Exception):
    """Serve as base of all errors. ``code`` is stable and unique to each class."""

    code: ClassVar[str] = "Internal"

    def __init__(self, message: str) -> None:
        super().__init__(message)
        self.message = message


class Unavailable(Orchestr8Error):
    """Raised when nothing was done and the same request may be sent again: no leader, or the peer is gone."""

    code = "Unavailable"


class NoQuorum(Unavailable):
    """Raised when most masters cannot be reached.

    Retrying at once is in vain; the message says what an operator can do.
    """

    code = "NoQuorum"


class MasterReplaced(NoQuorum):
    """Raised by a master whose cluster was recovered or restored without it. Send the request to another master.

    RPC peers receive it as NoQuorum, which older versions know.
    """


class CertificateRefused(Unavailable):
    """Raised when the other side rejects this one's certificate, as a host with a wrong clock does.

    Others learn of it as Unavailable.
    """


class OlderMasters(Unavailable):
    """Raised when some masters do not know this kind of object yet. The message says which, and what to do."""

    code = "OlderMasters"


class OlderWorker(Unavailable):
    """Raised when a worker, or the master that it is connected to, does not know a stream."""

    code = "OlderWorker"


class NotLeader(Unavailable):
    """Raised by a master that does not lead. ``leader`` names the leader, if it is known. It never leaves raft/."""

    code = "NotLeader"

    def __init__(self, message: str, leader: str | None = None) -> None:
        super().__init__(message)
        self.leader = leader


class OutcomeUnknown(Orchestr8Error):
    """Raised when a command may or may not have been applied. Only a retry with the same request id is safe."""

    code = "OutcomeUnknown"


class DeadlineExceeded(Orchestr8Error):
    """Raised when the caller's deadline has passed before an answer came."""

    code = "DeadlineExceeded"


class LimitExceeded(Orchestr8Error):
    """Raised when a bound of limits.py would be exceeded. Nothing was done."""

    code = "LimitExceeded"


class StorageFull(LimitExceeded):
    """Raised when the disks of the masters are full. Nothing was done; deletes still pass."""

    code = "StorageFull"


class NotFound(Orchestr8Error):
    code = "NotFound"


class AlreadyExists(Orchestr8Error):
    code = "AlreadyExists"


class Expired(Orchestr8Error):
    """Raised when the requested revision is older than the history. List again and watch from there.

    With ``continue_token`` an interrupted list goes on where it was, though in a newer state.
    """

    code = "Expired"

    def __init__(self, message: str, continue_token: str = "") -> None:
        super().__init__(message)
        self.continue_token = continue_token


class BadRequest(Orchestr8Error):
    """Raised for a request that cannot be understood: malformed JSON, an unknown parameter or a wrong type."""

    code = "BadRequest"


@dataclass(frozen=True, slots=True)
class Cause:
    """Describe what is wrong with one field. ``reason`` is a Kubernetes CauseType such as FieldValueInvalid."""

    field: str
    message: str
    reason: str = "FieldValueInvalid"


class TooManyRequests(Orchestr8Error):
    """Raised when a bounded queue is full or a budget is spent. Nothing was done.

    Try again after ``retry_after_seconds``, or at any time when that is None.
    """

    code = "TooManyRequests"

    def __init__(self, message: str, retry_after_seconds: int | None = 1, causes: tuple[Cause, ...] = ()) -> None:
        super().__init__(message)
        self.retry_after_seconds = retry_after_seconds
        self.causes = causes


class Conflict(Orchestr8Error):
    """Raised when a precondition (revision, uid) does not hold: read the object again and decide again.

    ``causes`` names the fields that others manage.
    """

    code = "Conflict"

    def __init__(self, message: str, causes: tuple[Cause, ...] = ()) -> None:
        super().__init__(message)
        self.causes = causes


class Invalid(Orchestr8Error):
    """Raised for an object that is well formed but breaks rules. There is one cause for each broken rule."""

    code = "Invalid"

    def __init__(self, message: str, causes: tuple[Cause, ...] = ()) -> None:
        super().__init__(message)
        self.causes = causes


class Unauthenticated(Orchestr8Error):
    code = "Unauthenticated"


class Forbidden(Orchestr8Error):
    code = "Forbidden"


class Superseded(Forbidden):
    """Raised by a cluster that was founded anew without this master, whose state is now history."""

    code = "Superseded"


class RemoteProtocolError(Orchestr8Error):
    """Raised when the other side has violated the wire protocol. Its connection is closed."""

    code = "RemoteProtocolError"


class LocalProtocolError(Orchestr8Error):
    """Raised when our own code uses the wire protocol wrongly, which is a bug here."""

    code = "LocalProtocolError"


class ConfigError(Orchestr8Error):
    """Raised when a setting is unknown, has a wrong type or contradicts another.

    The message names file, line and key.
    """

    code = "ConfigError"


class CorruptState(Orchestr8Error):
    """Raised when data on disk fails its checksum: to start would invent or lose history."""

    code = "CorruptState"


class Diverged(CorruptState):
    """Raised when this master's state differs from the majority's at the same index. It must not go on with it."""

    code = "Diverged"


def _tree(cls: type[Orchestr8Error]) -> list[type[Orchestr8Error]]:
    return [cls, *(each for sub in cls.__subclasses__() for each in _tree(sub))]


BY_CODE: dict[str, type[Orchestr8Error]] = {cls.code: cls for cls in _tree(Orchestr8Error) if "code" in vars(cls)}


def from_code(code: str, message: str) -> Orchestr8Error:
    """Return the error that a peer has named by ``code``. An unknown code, of a newer peer, stays readable."""
    cls = BY_CODE.get(code)
    return cls(message) if cls is not None else Orchestr8Error(f"{code}: {message}")


def says_disk_is_full(message: str) -> bool:
    """Return whether a message of the kernel, Podman or a registry's client says that a disk is full."""
    lower = message.lower()
    return "no space left" in lower or "disk quota exceeded" in lower
