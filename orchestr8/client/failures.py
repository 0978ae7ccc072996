"""Conversion of an API ``Status`` to an exception from errors.py; the API server does the reverse."""

from __future__ import annotations

import json
from typing import Any

from orchestr8 import errors
from orchestr8.errors import Cause, Invalid, Orchestr8Error, OutcomeUnknown, TooManyRequests, Unavailable

_BY_REASON: dict[str, type[Orchestr8Error]] = {
    "AlreadyExists": errors.AlreadyExists,
    "Conflict": errors.Conflict,
    "Timeout": errors.OutcomeUnknown,
    "ServiceUnavailable": errors.Unavailable,
    "MasterReplaced": errors.MasterReplaced,
    "Expired": errors.Expired,
}
_BY_CODE: dict[int, type[Orchestr8Error]] = {
    400: errors.BadRequest,
    401: errors.Unauthenticated,
    403: errors.Forbidden,
    404: errors.NotFound,
    409: errors.Conflict,
    410: errors.Expired,
    413: errors.LimitExceeded,
    503: errors.Unavailable,
    504: errors.OutcomeUnknown,
    507: errors.LimitExceeded,
}


def from_response(code: int, body: bytes) -> Orchestr8Error:
    """Return the error for a response with a status of 400 or above."""
    try:
        document = json.loads(body)
    except ValueError:
        document = None
    status = document if isinstance(document, dict) and document.get("kind") == "Status" else {}
    message = str(status.get("message") or f"the server returned HTTP {code}: {body[:200].decode(errors='replace')}")
    return from_status({**status, "message": message, "code": status.get("code") or code})


def no_answer(method: str, server: str, error: BaseException) -> Unavailable | OutcomeUnknown:
    """Return the error for a request that got no response. Only a read is known to have had no effect."""
    reason = f"no response from {server}: {error or type(error).__name__}"
    return Unavailable(reason) if method == "GET" else OutcomeUnknown(reason)


def from_status(status: dict[str, Any]) -> Orchestr8Error:
    message, code = str(status.get("message", "")), int(status.get("code") or 500)
    details = status.get("details") or {}
    causes = tuple(
        Cause(str(cause.get("field", "")), str(cause.get("message", "")), str(cause.get("reason", "")))
        for cause in details.get("causes") or ()
    )
    if code == 422:
        return Invalid(message, causes)
    if code == 429:
        return TooManyRequests(message, int(details.get("retryAfterSeconds") or 1), causes)
    cls = _BY_REASON.get(str(status.get("reason"))) or _BY_CODE.get(code, Orchestr8Error)
    return errors.Conflict(message, causes) if cls is errors.Conflict else cls(message)
