"""The request figures of a site, which proxies count, workers keep and masters add up. Pure.

Latency is kept as counts in fixed buckets, because buckets can be added across nodes and minutes, and percentiles
cannot.
"""

from __future__ import annotations

import re
from collections.abc import Iterable, Sequence
from itertools import accumulate
from typing import NamedTuple

BOUNDS_SECONDS = (0.001, 0.0025, 0.005, 0.01, 0.025, 0.05, 0.1, 0.25, 0.5, 1.0, 2.5, 5.0, 10.0, 30.0)
# A row of counts holds the requests, the errors, a bucket for each bound, and one for slower responses.
# An error is a 5xx response, or a request whose client has given up waiting.
REQUESTS, ERRORS, FIRST_BUCKET = 0, 1, 2
COLUMNS = FIRST_BUCKET + len(BOUNDS_SECONDS) + 1
ANY_HOST = "*"
PROXY_VOLUME, PROXY_FILE = "run", "traffic"  # where a proxy pod leaves its counts for the worker
PAGES_FILE = "pages"  # in the same volume: a sample of the paths that have succeeded
SITE_PATTERN = r"[a-z0-9-]{1,63}/[a-z0-9*.-]{1,253}/[a-z0-9.,-]{0,1024}"
UID_PATTERN = r"[A-Za-z0-9-]{1,63}"  # of the namespace that the proxy has counted a site for
_SITE = re.compile(SITE_PATTERN)


class CountedSite(NamedTuple):
    """The requests for ``host`` that the routes of ``namespace`` send to ``services``, a comma-separated list.

    ``host`` is the name in the route, never the one in the request, so clients cannot create sites.
    """

    namespace: str
    host: str
    services: str

    @property
    def key(self) -> str:
        return "/".join(self)

    @property
    def service_names(self) -> list[str]:
        return self.services.split(",") if self.services else []


def parse_site(key: str) -> CountedSite | None:
    return CountedSite(*key.split("/")) if _SITE.fullmatch(key) else None


def add_rows(rows: Iterable[Sequence[int]]) -> list[int]:
    return [sum(column) for column in zip(*rows, strict=False)] or [0] * COLUMNS


def percentile_seconds(row: Sequence[int], share: float) -> float | None:
    """Interpolate within a bucket, as Prometheus' histogram_quantile does. None means that nothing was timed."""
    buckets = row[FIRST_BUCKET:]
    if not (rank := share * sum(buckets)):
        return None
    lower = 0.0
    for upper, count, total in zip(BOUNDS_SECONDS, buckets, accumulate(buckets), strict=False):
        if total >= rank:
            return round(upper - (upper - lower) * (total - rank) / count, 6)
        lower = upper
    return lower
