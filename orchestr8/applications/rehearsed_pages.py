"""Compare the responses of two versions of an application. Pure."""

from __future__ import annotations

import posixpath
import re
from collections.abc import Collection, Iterator
from contextlib import suppress
from dataclasses import dataclass, field
from itertools import islice
from typing import NamedTuple
from urllib.parse import urljoin, urlsplit

NO_RESPONSE, _RATE_LIMITED, _GONE = 0, 429, (404, 410)
_LINK = re.compile(rb"""(?i)(?:\s(?:href|src)=|url\()["']?([!#-&*-;=?-~]{1,500})""")
_LINKS_MAX = 500


class SitePage(NamedTuple):
    host: str
    path: str

    @property
    def is_asset(self) -> bool:
        return self.path.endswith((".css", ".js", ".mjs"))


@dataclass
class PageResults:
    """One version's status for each page, and for each link a page that has it."""

    statuses: dict[SitePage, int] = field(default_factory=dict)
    referrers: dict[SitePage, SitePage] = field(default_factory=dict)

    @property
    def working(self) -> list[SitePage]:
        return [page for page, status in self.statuses.items() if 200 <= status < 400]


def is_failure(status: int) -> bool:
    """A rate limit is a response to the rehearsal's own requests."""
    return not 200 <= status < 400 and status != _RATE_LIMITED


def find_links(page: SitePage, body: bytes) -> Iterator[SitePage]:
    """Yield the pages of the same host to which HTML or CSS refers."""
    text = re.sub(rb"(?s)<!--.*?(?:-->|\Z)", b"", body)
    for match in islice(_LINK.finditer(text), _LINKS_MAX):
        with suppress(ValueError):
            url = urlsplit(urljoin(f"https://{page.host}{page.path}", match[1].decode()))
            if url.hostname == page.host:
                yield SitePage(page.host, url.path or "/")


def compare_pages(old: PageResults, new: PageResults, required: Collection[SitePage]) -> tuple[list[str], list[str]]:
    """Describe the pages that the new version breaks, and those that it seems to remove on purpose."""
    broken = list[str]()
    removed = list[str]()
    worked = set(old.working)
    # An asset's name may change with each version, so its directory shows whether it had already failed.
    failing = {posixpath.dirname(each.path) for each in old.statuses.keys() - worked if each.is_asset}
    for page, status in new.statuses.items():
        is_added = page not in old.statuses and posixpath.dirname(page.path) not in failing
        if not is_failure(status) or not (page in worked or is_added):
            continue
        text = f"{page.host}{page.path}: {old.statuses.get(page, 'unused')} before, {status or 'no response'} now"
        if status not in _GONE or page in required:
            broken.append(text)
        elif referrer := new.referrers.get(page):
            broken.append(f"{text}, although {referrer.path} refers to it")
        else:
            removed.append(text)
    return broken, removed
