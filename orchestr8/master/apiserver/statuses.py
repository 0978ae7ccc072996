"""Convert errors and acknowledgements to Kubernetes' ``Status`` object; one table maps error codes to HTTP and reasons.

Clients act on ``code`` and ``reason``, people read ``message``, and ``details.causes`` names each field that is wrong.
Source: Kubernetes API conventions, "Response Status Kind".
"""

from __future__ import annotations

import msgspec

from orchestr8 import errors
from orchestr8.api import codec
from orchestr8.api.meta import ListMeta, Status, StatusCause, StatusDetails
from orchestr8.errors import AlreadyExists, Cause, Conflict, Expired, Invalid, Orchestr8Error, TooManyRequests
from orchestr8.master.apiserver.messages import Headers, HttpError, Response

_BY_CODE: dict[str, tuple[int, str]] = {
    errors.BadRequest.code: (400, "BadRequest"),
    errors.Unauthenticated.code: (401, "Unauthorized"),
    errors.Forbidden.code: (403, "Forbidden"),
    errors.NotFound.code: (404, "NotFound"),
    errors.AlreadyExists.code: (409, "AlreadyExists"),
    errors.Conflict.code: (409, "Conflict"),
    errors.Expired.code: (410, "Expired"),
    errors.CorruptState.code: (400, "BadRequest"),  # a backup that a client sent or named
    errors.Invalid.code: (422, "Invalid"),
    errors.TooManyRequests.code: (429, "TooManyRequests"),
    errors.Unavailable.code: (503, "ServiceUnavailable"),
    errors.NoQuorum.code: (503, "ServiceUnavailable"),
    errors.OlderMasters.code: (503, "ServiceUnavailable"),
    errors.NotLeader.code: (503, "ServiceUnavailable"),
    errors.OutcomeUnknown.code: (504, "Timeout"),
    errors.DeadlineExceeded.code: (504, "Timeout"),
    errors.LimitExceeded.code: (507, "InsufficientStorage"),
    errors.StorageFull.code: (507, "InsufficientStorage"),
}
# Clients repeat requests that get this header by themselves, kubectl ten times, and writes too. So it is only sent when
# nothing can have been written, and when another attempt after a second has a chance.
_RETRY_AFTER_SECONDS = {errors.Unavailable.code: 1, errors.NotLeader.code: 1}


class StatusSubject(msgspec.Struct, frozen=True):
    """Name the object that a Status is about; any part may be unknown. ``kind`` is the plural, as in Kubernetes."""

    name: str = ""
    group: str = ""
    kind: str = ""
    uid: str = ""


NO_SUBJECT = StatusSubject()


class InvalidObject(Invalid):
    """Refuse an invalid object, and name it: the path of a create does not. ``subject.kind`` is the kind itself."""

    def __init__(self, message: str, causes: tuple[Cause, ...], about: StatusSubject) -> None:
        super().__init__(message, causes)
        self.subject = about


class NameTaken(AlreadyExists):
    """Refuse to create an object because its name is in use; ``subject.kind`` is the plural."""

    def __init__(self, message: str, about: StatusSubject) -> None:
        super().__init__(message)
        self.subject = about


def status_of(error: Orchestr8Error, about: StatusSubject = NO_SUBJECT) -> Status:
    """Return the Status for ``error``; an error without a row in the table is an InternalError."""
    if isinstance(error, HttpError):
        code, reason = error.status, error.reason
    elif isinstance(error, errors.MasterReplaced):
        code, reason = 503, "MasterReplaced"
    else:
        code, reason = _BY_CODE.get(error.code, (500, "InternalError"))
    causes: tuple[StatusCause, ...] = ()
    if isinstance(error, Conflict | Invalid | TooManyRequests):
        causes = tuple(
            StatusCause(field=cause.field, message=cause.message, reason=cause.reason) for cause in error.causes
        )
    retry_after_seconds = (
        error.retry_after_seconds if isinstance(error, TooManyRequests) else _RETRY_AFTER_SECONDS.get(error.code)
    )
    continue_token = error.continue_token if isinstance(error, Expired) else ""
    return Status(
        metadata=ListMeta(continue_=continue_token or None),
        status="Failure",
        message=error.message,
        reason=reason,
        code=code,
        details=_details(
            error.subject if isinstance(error, InvalidObject | NameTaken) else about, causes, retry_after_seconds
        ),
    )


def error_response(error: Orchestr8Error, about: StatusSubject = NO_SUBJECT) -> Response:
    status = status_of(error, about)
    headers: Headers = ()
    if status.details is not None and status.details.retry_after_seconds is not None:
        headers = (("retry-after", str(status.details.retry_after_seconds)),)
    if status.code == 401:
        headers = (("www-authenticate", 'Bearer realm="orchestr8"'),)
    return Response(status.code or 500, codec.encode(status), headers=headers)


def success_response(about: StatusSubject = NO_SUBJECT, code: int = 200) -> Response:
    """Return the response for a DELETE whose object is gone, or for a subresource with nothing else to report."""
    status = Status(status="Success", code=code if code != 200 else None, details=_details(about, (), None))
    return Response(code, codec.encode(status))


def _details(
    about: StatusSubject, causes: tuple[StatusCause, ...], retry_after_seconds: int | None
) -> StatusDetails | None:
    details = StatusDetails(
        name=about.name or None,
        group=about.group or None,
        kind=about.kind or None,
        uid=about.uid or None,
        causes=causes,
        retry_after_seconds=retry_after_seconds,
    )
    return details if msgspec.to_builtins(details) else None
