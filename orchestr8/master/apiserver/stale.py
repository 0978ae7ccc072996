"""Serve reads with ``resourceVersion=0`` from this master's local state, and report their staleness in headers.

The parameter comes from Kubernetes ("API Concepts", resource versions); the headers are specific to orchestr8:

    orchestr8-stale-seconds    time since the last contact with a leader (or, on the leader, a majority), or "unknown"
    orchestr8-answered-by      the master's name
    orchestr8-revision         the revision of its state

This lets an operator see the last known state of a cluster without a quorum, and see that it may be out of date.
"""

from __future__ import annotations

from dataclasses import dataclass
from typing import TypeVar

import msgspec

from orchestr8.master.apiserver.messages import AnyResponse, Headers, Request, SocketResponse

STALE_SECONDS_HEADER = "orchestr8-stale-seconds"
ANSWERED_BY_HEADER = "orchestr8-answered-by"
REVISION_HEADER = "orchestr8-revision"

ResponseType = TypeVar("ResponseType", bound=AnyResponse)


@dataclass(frozen=True, slots=True)
class Staleness:
    """Maximum age of a master's state. ``age_seconds`` is None if it has had no contact with others since startup."""

    master: str
    age_seconds: float | None


def accepts_stale(request: Request) -> bool:
    """Return whether the client accepts this master's local state, without a read barrier."""
    return request.method in ("GET", "HEAD") and request.query.text("resourceVersion") == "0"


def with_staleness(response: ResponseType, staleness: Staleness, revision: int) -> ResponseType:
    age = "unknown" if staleness.age_seconds is None else f"{staleness.age_seconds:.1f}"
    headers = ((STALE_SECONDS_HEADER, age), (ANSWERED_BY_HEADER, staleness.master), (REVISION_HEADER, str(revision)))
    return with_headers(response, headers)


def with_headers(response: ResponseType, headers: Headers) -> ResponseType:
    """Add headers to a response. A WebSocket response is returned unchanged."""
    if isinstance(response, SocketResponse):
        return response
    return msgspec.structs.replace(response, headers=(*response.headers, *headers))
