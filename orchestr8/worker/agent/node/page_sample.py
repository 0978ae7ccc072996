"""A bounded sample of the paths that each site has recently served, for rehearsals. It is never saved. Pure."""

from __future__ import annotations

import re
from collections import Counter

from orchestr8.api.network.site_traffic import UID_PATTERN
from orchestr8.rpc.methods.sites import PagesParams

_LINE = re.compile(rf"(?m)^({UID_PATTERN}) ([a-z0-9.-]{{1,253}}) (/[!-~]{{0,199}})\n")
_SITES_MAX, _PATHS_MAX, _KEPT_SECONDS = 500, 50, 7 * 86_400


class PageSample:
    def __init__(self) -> None:
        self._sites: dict[tuple[str, str], dict[str, float]] = {}  # both levels have the oldest entry first

    def add_lines(self, text: bytes, now: float) -> None:
        for uid, host, path in _LINE.findall(text.decode(errors="replace")):
            self._sites[uid, host] = paths = self._sites.pop((uid, host), {})
            paths.pop(path, None)
            paths[path] = now
            if len(paths) > _PATHS_MAX:  # a crawler in one section must not displace the other sections
                ((largest, _),) = Counter(each.split("/")[1] for each in paths).most_common(1)
                del paths[next(each for each in paths if each.split("/")[1] == largest)]
            if len(self._sites) > _SITES_MAX:
                del self._sites[next(iter(self._sites))]

    def read(self, request: PagesParams, now: float) -> list[tuple[str, str]]:
        sites = ((host, self._sites.get((request.namespace_uid, host), {})) for host in request.hosts)
        return [(host, path) for host, paths in sites for path, at in paths.items() if now - at < _KEPT_SECONDS]
