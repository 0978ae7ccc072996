"""The requests that a node keeps for each site, within a fixed size. Pure.

Errors, notable requests and all others have separate buffers for each site, so a flood displaces only its own kind. The
proxies face the Internet, so their file is parsed strictly.
"""

from __future__ import annotations

import re
from collections import Counter
from collections.abc import Iterator

from orchestr8 import limits
from orchestr8.api.network.request_log import (
    ID_PATTERN,
    METHOD_PATTERN,
    PATH_PATTERN,
    SLOW_MILLISECONDS,
    LoggedRequest,
    RequestSearch,
)
from orchestr8.api.network.site_traffic import SITE_PATTERN, UID_PATTERN, CountedSite

BUFFER_BYTES_MAX, TOTAL_BYTES_MAX = 512 * limits.KIB, 16 * limits.MIB
KEPT_MILLISECONDS = 7 * 86_400_000
_BUFFER_OVERHEAD_BYTES = 256  # besides its key
_ERRORS, _NOTABLE, _ORDINARY = "1", "2", "4"  # also the factor by which a buffer's size counts when one must shrink
_LINE = re.compile(
    rf"(?m)^({UID_PATTERN} {SITE_PATTERN}) "
    rf"(\d{{1,13}} (\d{{1,10}}) ([1-9]\d\d) [1-9]\d{{0,11}} {ID_PATTERN} {METHOD_PATTERN} {PATH_PATTERN}\n)".encode()
)


class RequestStore:
    """The key of a buffer is "UID SITE KIND". Its lines are the rest of the proxy's, after their position.

    A position is the time in milliseconds at which the line was added, so it keeps growing after a restart.
    """

    def __init__(self, buffers: dict[str, bytearray]) -> None:
        self.buffers = buffers
        self.position = max(
            (int(each[each.rfind(b"\n", 0, -1) + 1 :].split()[0]) for each in buffers.values()), default=0
        )

    def add_lines(self, text: bytes, now_milliseconds: int) -> None:
        """Add the valid lines of a proxy's file."""
        self.position = max(self.position + 1, now_milliseconds)
        for site, line, duration, status in _LINE.findall(text):
            is_notable = int(status) >= 400 or int(duration) >= SLOW_MILLISECONDS
            kind = _ERRORS if int(status) >= 500 else _NOTABLE if is_notable else _ORDINARY
            buffer = self.buffers.setdefault(f"{site.decode()} {kind}", bytearray())
            buffer += b"%d %s" % (self.position, line)
            if len(buffer) > BUFFER_BYTES_MAX:
                _drop_oldest(buffer, len(buffer) - BUFFER_BYTES_MAX)
        self._fit()

    def _fit(self) -> None:
        """Take space from the namespace that has the most."""
        used, keys = Counter[str](), dict[str, set[str]]()
        for key in self.buffers:
            used[uid := key.partition(" ")[0]] += self._size(key)
            keys.setdefault(uid, set()).add(key)
        while used.total() > TOTAL_BYTES_MAX:
            ((uid, _),) = used.most_common(1)
            scores = {key: len(self.buffers[key]) * int(key[-1]) for key in keys[uid]}
            highest = max(scores.values())
            for key in (key for key, score in scores.items() if 2 * score > highest):
                used[uid] -= self._size(key)
                _drop_oldest(self.buffers[key], len(self.buffers[key]) // 16 + 1)
                if self.buffers[key]:
                    used[uid] += self._size(key)
                else:
                    del self.buffers[key]
                    keys[uid].remove(key)

    def _size(self, key: str) -> int:
        return len(key) + _BUFFER_OVERHEAD_BYTES + len(self.buffers[key])

    def expire(self, now_milliseconds: int) -> bool:
        """Drop the old lines, and return whether there were any."""
        before = sum(map(len, self.buffers.values()))
        for key, buffer in list(self.buffers.items()):
            while buffer and int(buffer[: buffer.index(b" ")]) < now_milliseconds - KEPT_MILLISECONDS:
                _drop_oldest(buffer, 1)
            if not buffer:
                del self.buffers[key]
        return sum(map(len, self.buffers.values())) < before

    def read(self, search: RequestSearch, position: int) -> Iterator[list[LoggedRequest]]:
        """Yield the matches of each buffer up to ``position``. The store may change between two steps."""
        for key in [each for each in self.buffers if each.startswith(f"{search.namespace_uid} {search.namespace}/")]:
            site = CountedSite(*key.split(" ")[1].split("/"))
            if search.services is None or not search.services.isdisjoint(site.service_names):
                requests = _parse(self.buffers.get(key, b""), site.host, search.after, position)
                yield list(filter(search.matches, requests))


def _parse(buffer: bytes | bytearray, host: str, after: int, until: int) -> Iterator[LoggedRequest]:
    """Yield the requests between two positions, newest first."""
    end = len(buffer)
    while end:
        start = buffer.rfind(b"\n", 0, end - 1) + 1
        *numbers, id_, method, path = buffer[start:end].decode().split()
        position, started, duration, status, weight = map(int, numbers)
        if position <= after:
            return
        if position <= until:
            yield LoggedRequest(started, duration, status, weight, id_, method, host, path)
        end = start


def _drop_oldest(buffer: bytearray, size_bytes: int) -> None:
    """Drop whole lines of at least this size."""
    del buffer[: buffer.index(b"\n", size_bytes - 1) + 1]
