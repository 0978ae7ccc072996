"""The streams with which masters read the requests and request figures of a worker's sites."""

from __future__ import annotations

from typing import Annotated

import msgspec

from orchestr8 import limits
from orchestr8.api.network.request_log import LoggedRequest, RequestSearch
from orchestr8.api.network.site_traffic import COLUMNS
from orchestr8.rpc.methods import RpcStream
from orchestr8.rpc.service import MASTERS

REQUESTS_PER_MESSAGE = 250
_Minutes = Annotated[int, msgspec.Meta(ge=1, le=limits.USAGE_HISTORY_MINUTES)]
_Counts = Annotated[list[Annotated[int, msgspec.Meta(ge=0)]], msgspec.Meta(min_length=COLUMNS, max_length=COLUMNS)]


class SitesParams(msgspec.Struct, frozen=True):
    """A namespace must not see the figures of an earlier one with its name, so ``namespace_uids`` must match.

    Earlier releases saved figures without a UID. Those count from the namespace's minute in ``namespaces``.
    """

    namespaces: dict[str, int]
    start_minute: int  # since the epoch; the master chooses it, so that the points of all nodes line up
    points: _Minutes
    step_minutes: _Minutes
    namespace_uids: dict[str, str] = {}


class SiteRows(msgspec.Struct, frozen=True):
    site: str
    points: list[tuple[int, _Counts]]  # only those with requests, each with its number


class PagesParams(msgspec.Struct, frozen=True):
    namespace_uid: str
    hosts: list[str]


class RequestBatch(msgspec.Struct, frozen=True):
    """``position`` is the same in all messages of a response. A later search can continue after it."""

    position: int
    requests: Annotated[list[LoggedRequest], msgspec.Meta(max_length=REQUESTS_PER_MESSAGE)] = []


_Path = Annotated[str, msgspec.Meta(pattern=r"\A/[!-~]{0,199}\Z")]
USAGE_PAGES = RpcStream[PagesParams, None, list[tuple[str, _Path]]]("usage.pages", MASTERS)
USAGE_REQUESTS = RpcStream[RequestSearch, None, RequestBatch]("usage.requests", MASTERS)
USAGE_SITES = RpcStream[SitesParams, None, SiteRows]("usage.sites", MASTERS)
