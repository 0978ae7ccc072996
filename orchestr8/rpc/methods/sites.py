"""The stream with which masters read the request figures of a worker's sites."""

from __future__ import annotations

from typing import Annotated

import msgspec

from orchestr8 import limits
from orchestr8.api.network.site_traffic import COLUMNS
from orchestr8.rpc.methods import RpcStream
from orchestr8.rpc.service import MASTERS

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


_Path = Annotated[str, msgspec.Meta(pattern=r"\A/[!-~]{0,199}\Z")]
USAGE_PAGES = RpcStream[PagesParams, None, list[tuple[str, _Path]]]("usage.pages", MASTERS)
USAGE_SITES = RpcStream[SitesParams, None, SiteRows]("usage.sites", MASTERS)
