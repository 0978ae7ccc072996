"""All errors that may cross a package boundary or the network, each with a stable code.

The codes are a compatibility promise: RPC transmits them, the API server maps them to a Kubernetes Status reason and an
HTTP status, and the CLI maps them to exit codes. A message should say what the reader can do next.
"""

from __future__ import annotations

from dataclasses import dataclass
from typing import ClassVar


class Orchestr8Error(Exception):
    """Base class of all orchestr8 errors. ``code`` is stable and identifies the class."""

    code: ClassVar[str] = "Internal"

    def __init__(self, message: str) -> None:
        super().__init__(message)
        self.message = message


class Unavailable(Orchestr8Error):
    """Nothing was done, and the request can be retried: there is no leader, or the peer is unreachable."""

    code = "Unavailable"


class NoQuorum(Unavailable):
    """A majority of the masters is unreachable.

    Retrying immediately will not help. The message says what an operator can do.
    """

    code = "NoQuorum"


class MasterReplaced(NoQuorum):
    """The cluster was recovered or restored without this master. Send the request to another master.

    RPC peers receive this error as NoQuorum.
    """


class CertificateRefused(Unavailable):
    """The peer rejected this side's certificate, for example because its clock is wrong.

    RPC peers receive this error as Unavailable.
    """


class OlderMasters(Unavailable):
    """Some masters do not support this kind of object yet. The message names them and the fix."""

    code = "OlderMasters"


class NotLeader(Unavailable):
    """This master is not the leader. ``leader`` names the leader, if known. This error never leaves raft/."""

    code = "NotLeader"

    def __init__(self, message: str, leader: str | None = None) -> None:
        super().__init__(message)
        self.leader = leader


class OutcomeUnknown(Orchestr8Error):
    """A command may or may not have been applied. Only a retry with the same request ID is safe."""

    code = "OutcomeUnknown"


class DeadlineExceeded(Orchestr8Error):
    """The caller's deadline expired before a response arrived."""

    code = "DeadlineExceeded"


class LimitExceeded(Orchestr8Error):
    """A limit in limits.py would be exceeded. Nothing was done."""

    code = "LimitExceeded"


class StorageFull(LimitExceeded):
    """The masters' disks are full. Nothing was done, but deletes are still accepted."""

    code = "StorageFull"


class NotFound(Orchestr8Error):
    code = "NotFound"


class AlreadyExists(Orchestr8Error):
    code = "AlreadyExists"


class Expired(Orchestr8Error):
    """The requested revision is older than the history. List again and watch from the new revision.

    With ``continue_token``, an interrupted list can resume at the same position, but in a newer state.
    """

    code = "Expired"

    def __init__(self, message: str, continue_token: str = "") -> None:
        super().__init__(message)
        self.continue_token = continue_token


class BadRequest(Orchestr8Error):
    """The request cannot be parsed: malformed JSON, an unknown parameter or a wrong type."""

    code = "BadRequest"


@dataclass(frozen=True, slots=True)
class Cause:
    """The problem with one field. ``reason`` is a Kubernetes CauseType such as FieldValueInvalid."""

    field: str
    message: str
    reason: str = "FieldValueInvalid"


class BadField(BadRequest):
    """One field of a request is wrong. ``advice`` says so beside a form's input, without the command line's terms."""

    def __init__(self, message: str, field: str = "", advice: str = "") -> None:
        super().__init__(message)
        self.causes = (Cause(field, advice or message),) if field else ()


class TooManyRequests(Orchestr8Error):
    """A bounded queue is full or a budget is exhausted. Nothing was done.

    Retry after ``retry_after_seconds``, or at any time if that is None.
    """

    code = "TooManyRequests"

    def __init__(self, message: str, retry_after_seconds: int | None = 1, causes: tuple[Cause, ...] = ()) -> None:
        super().__init__(message)
        self.retry_after_seconds = retry_after_seconds
        self.causes = causes


class Conflict(Orchestr8Error):
    """A precondition (revision, uid) does not hold. Read the object again and redo the change.

    ``causes`` lists the conflicting fields that other managers own.
    """

    code = "Conflict"

    def __init__(self, message: str, causes: tuple[Cause, ...] = ()) -> None:
        super().__init__(message)
        self.causes = causes


class Invalid(Orchestr8Error):
    """The object is well formed but fails validation. There is one cause for each violated rule."""

    code = "Invalid"

    def __init__(self, message: str, causes: tuple[Cause, ...] = ()) -> None:
        super().__init__(message)
        self.causes = causes


class Unauthenticated(Orchestr8Error):
    code = "Unauthenticated"


class Forbidden(Orchestr8Error):
    code = "Forbidden"


class Superseded(Forbidden):
    """The cluster was recovered or restored without this master, so the master's state is obsolete."""

    code = "Superseded"


class RemoteProtocolError(Orchestr8Error):
    """The peer violated the wire protocol, or sent a message that does not have the declared type."""

    code = "RemoteProtocolError"


class LocalProtocolError(Orchestr8Error):
    """Our own code violated the wire protocol, which is a bug."""

    code = "LocalProtocolError"


class ConfigError(Orchestr8Error):
    """A setting is unknown, has the wrong type or contradicts another setting.

    The message names the file, line and key.
    """

    code = "ConfigError"


class CorruptState(Orchestr8Error):
    """Data on disk is damaged. Starting from it could invent or lose history."""

    code = "CorruptState"


class Diverged(CorruptState):
    """This master's state differs from the majority's at the same index, and must not be used any more."""

    code = "Diverged"


def _class_tree(cls: type[Orchestr8Error]) -> list[type[Orchestr8Error]]:
    return [cls, *(each for sub in cls.__subclasses__() for each in _class_tree(sub))]


BY_CODE: dict[str, type[Orchestr8Error]] = {cls.code: cls for cls in _class_tree(Orchestr8Error) if "code" in vars(cls)}


def from_code(code: str, message: str) -> Orchestr8Error:
    """Return the error for a ``code`` from a peer. An unknown code from a newer peer is kept in the message."""
    cls = BY_CODE.get(code)
    return cls(message) if cls is not None else Orchestr8Error(f"{code}: {message}")


def says_disk_is_full(message: str) -> bool:
    """Return whether a message from the kernel, Podman or a registry client reports a full disk."""
    lower = message.lower()
    return "no space left" in lower or "disk quota exceeded" in lower
