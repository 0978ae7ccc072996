"""Answer reads with ``resourceVersion=0`` from this master's memory, and say in headers how old the answer may be.

The parameter is Kubernetes' own ("API Concepts", resource versions); the headers are ours:

    orchestr8-stale-seconds    since this master last heard a leader (or a majority followed it), or "unknown"
    orchestr8-answered-by      the master's name
    orchestr8-revision         the revision of its state

An operator of a cluster without a quorum can still see the last known state, and sees that it may be outdated.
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
    """Say how old a master's state may be; ``age_seconds`` is None if it has heard no other master since it started."""

    master: str
    age_seconds: float | None


def accepts_stale(request: Request) -> bool:
    """Return whether the client accepts this master's state as it is, without a read barrier."""
    return request.method in ("GET", "HEAD") and request.query.text("resourceVersion") == "0"


def with_staleness(response: ResponseType, standing: Staleness, revision: int) -> ResponseType:
    age = "unknown" if standing.age_seconds is None else f"{standing.age_seconds:.1f}"
    headers = ((STALE_SECONDS_HEADER, age), (ANSWERED_BY_HEADER, standing.master), (REVISION_HEADER, str(revision)))
    return with_headers(response, headers)


def with_headers(response: ResponseType, headers: Headers) -> ResponseType:
    """Add headers to a response. The response to a WebSocket has none."""
    if isinstance(response, SocketResponse):
        return response
    return msgspec.structs.replace(response, headers=(*response.headers, *headers))
