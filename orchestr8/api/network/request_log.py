"""The log of a site's requests, which proxies write, workers keep and masters merge. Pure.

A proxy appends lines of this form to a file, with the UID of the site's namespace and times in milliseconds:

    UID SITE STARTED DURATION STATUS WEIGHT ID METHOD PATH
"""

from __future__ import annotations

import re
from typing import Annotated

import msgspec

from orchestr8.errors import BadRequest

REQUESTS_FILE = "requests"  # in the proxy's volume
ID_HEADER, CHECK_HEADER = "x-request-id", "x-orchestr8-check"
WAKES = "-wakes"  # follows the token of an operation's check, which needs an answer even from a sleeping site
SLOW_MILLISECONDS = 1_000  # slower responses are sampled and stored separately
REQUESTS_SHOWN_MAX = 10_000
ID_PATTERN, METHOD_PATTERN, PATH_PATTERN = r"[0-9a-f-]{36}", r"[A-Za-z0-9_-]{1,20}", r"[!-~]{1,200}"
_STATUS = re.compile(r"[1-9](?:[0-9][0-9]|xx)")


class LoggedRequest(msgspec.Struct, frozen=True, array_like=True):
    """One request. If its site was sampled, it stands for ``weight`` requests with a similar outcome."""

    started_milliseconds: Annotated[int, msgspec.Meta(ge=0, lt=10**13)]
    duration_milliseconds: Annotated[int, msgspec.Meta(ge=0)]
    status: Annotated[int, msgspec.Meta(ge=100, le=999)]
    weight: Annotated[int, msgspec.Meta(ge=1)]
    id: Annotated[str, msgspec.Meta(pattern=rf"\A{ID_PATTERN}\Z")]
    method: Annotated[str, msgspec.Meta(pattern=rf"\A{METHOD_PATTERN}\Z")]
    host: Annotated[str, msgspec.Meta(pattern=r"\A[a-z0-9*.-]{1,253}\Z")]
    path: Annotated[str, msgspec.Meta(pattern=rf"\A{PATH_PATTERN}\Z")]


class RequestSearch(msgspec.Struct, frozen=True, kw_only=True):
    """A query for the last ``tail`` matching requests. ``services`` is None for all sites of the namespace.

    ``after`` is the position at which the same node's previous response ended.
    """

    namespace: str
    namespace_uid: str
    services: frozenset[str] | None = None
    statuses: frozenset[str] = frozenset()
    slower_than_milliseconds: int | None = None
    since_milliseconds: int = 0
    match: str = ""
    tail: Annotated[int, msgspec.Meta(ge=0, le=REQUESTS_SHOWN_MAX + 1)] = REQUESTS_SHOWN_MAX
    after: int = 0

    def matches(self, request: LoggedRequest) -> bool:
        """A WebSocket lasts long without being slow."""
        status, slower_than = request.status, self.slower_than_milliseconds
        return (
            request.started_milliseconds >= self.since_milliseconds
            and (not self.statuses or not self.statuses.isdisjoint((str(status), f"{status // 100}xx")))
            and (slower_than is None or (request.duration_milliseconds > slower_than and status != 101))
            and self.match.lower() in f"{request.method} {request.host}{request.path} {request.id}".lower()
        )


def parse_statuses(text: str) -> frozenset[str]:
    """Parse a list such as ``404,5xx``. Raises BadRequest."""
    statuses = frozenset(each.strip() for each in text.lower().split(",")) if text else frozenset()
    if not all(map(_STATUS.fullmatch, statuses)):
        raise BadRequest(f"status {text[:80]!r} is invalid: write a code or a class, such as 404, 5xx or 401,403")
    return statuses
