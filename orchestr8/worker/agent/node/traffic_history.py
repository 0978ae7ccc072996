"""Keeps 24 hours of request figures for each site that this node's proxies serve, and serves ``usage.sites``.

This is the sites' part of the usage history. A site has a row for each minute with requests, so it needs at most
110 KB. The proxies face the Internet, so their file is parsed strictly, and all that it can cause is bounded.
"""

from __future__ import annotations

import re
import struct
import zlib
from collections import Counter
from collections.abc import Callable, Sequence

import msgspec
import trio

from orchestr8 import limits
from orchestr8.api.network import site_traffic
from orchestr8.api.network.site_traffic import BOUNDS_SECONDS, COLUMNS, SITE_PATTERN, UID_PATTERN, add_rows
from orchestr8.errors import CorruptState
from orchestr8.logs import get_logger
from orchestr8.rpc.methods import ReplyStream
from orchestr8.rpc.methods.sites import USAGE_PAGES, USAGE_SITES, PagesParams, SiteRows, SitesParams
from orchestr8.rpc.service import RpcService
from orchestr8.util.clock import Clock
from orchestr8.util.exposition import Exposition, Histogram
from orchestr8.util.wakeup import next_tick
from orchestr8.worker.agent.assignments import Assignments
from orchestr8.worker.agent.host.base import Host
from orchestr8.worker.agent.host.volumes.base import VolumeFailed
from orchestr8.worker.agent.node.page_sample import PageSample
from orchestr8.worker.agent.pods.container_spec import is_proxy

FILE = "traffic-history"
SITES_MAX = 1_000
_ROW = struct.Struct(f"<{1 + COLUMNS}I")  # the minute since the epoch, and its counts
_ROWS_MAX = limits.USAGE_HISTORY_MINUTES + 60  # during a reload, two processes can alternate between two minutes
_COUNT_MAX = 2**32 - 1
_LINE = re.compile(
    rf"(?m)^(?:# ({UID_PATTERN})\n)?(\d{{1,10}}) ({SITE_PATTERN})((?: \d{{1,12}}){{{COLUMNS}}})\n".encode()
)
_TAKE_BYTES_MAX = 2 * limits.MIB
_PAGES_BYTES_MAX = 128 * limits.KIB
_TAKE_SECONDS = 5.0
_SAVE_SECONDS = 300.0
_LAST_SAVE_SECONDS = 2.0
_EDGES_SECONDS = (0.0, *BOUNDS_SECONDS, BOUNDS_SECONDS[-1])


class SiteCounts:
    """The rows of each site, oldest first, and its totals since the agent started. Pure.

    The key of the rows is the site, followed by a space and its namespace's UID if the proxy has reported one.
    """

    def __init__(self, rows: dict[str, bytearray]) -> None:
        self.rows = rows
        self._totals: dict[str, list[int]] = {}
        self._per_namespace = Counter(map(_namespace, rows))

    def add_lines(self, text: bytes, now_minute: int) -> None:
        """Add the valid lines of a proxy's file, whose format is described in counting.lua."""
        for uid, seconds, key, counts in _LINE.findall(text):
            minute, site = min(int(seconds) // 60, now_minute), (key + b" " + uid).decode().rstrip()
            if minute > now_minute - limits.USAGE_HISTORY_MINUTES and (site in self.rows or self._admit(site)):
                self._add(site, minute, [int(each) for each in counts.split()])

    def _admit(self, site: str) -> bool:
        """Make room for a site. A namespace with many sites cannot keep out those of the others."""
        if len(self.rows) >= SITES_MAX:
            ((largest, count),) = self._per_namespace.most_common(1)
            if count <= self._per_namespace[_namespace(site)] + 1:
                return False
            self._remove(min((each for each in self.rows if _namespace(each) == largest), key=self._last_minute))
        self.rows[site] = bytearray()
        self._per_namespace[_namespace(site)] += 1
        return True

    def _remove(self, site: str) -> None:
        del self.rows[site]
        if all(_without_uid(each) != _without_uid(site) for each in self.rows):
            self._totals.pop(_without_uid(site), None)
        self._per_namespace -= Counter([_namespace(site)])

    def _last_minute(self, site: str) -> int:
        return int(_ROW.unpack_from(self.rows[site], -_ROW.size)[0])

    def _add(self, site: str, minute: int, counts: Sequence[int]) -> None:
        name = _without_uid(site)
        self._totals[name] = add_rows([counts, self._totals.get(name, [0] * COLUMNS)])
        rows = self.rows[site]
        if rows and self._last_minute(site) == minute:
            counts = add_rows([counts, _ROW.unpack_from(rows, -_ROW.size)[1:]])
            del rows[-_ROW.size :]
        rows += _ROW.pack(minute, *(min(count, _COUNT_MAX) for count in counts))
        del rows[: -_ROWS_MAX * _ROW.size]

    def expire(self, now_minute: int) -> None:
        for site, rows in list(self.rows.items()):
            while rows and abs(now_minute - _ROW.unpack_from(rows)[0]) >= limits.USAGE_HISTORY_MINUTES:
                del rows[: _ROW.size]
            if not rows:
                self._remove(site)

    def read(self, site: str, request: SitesParams) -> list[tuple[int, list[int]]]:
        """Return the number and the counts of each point that has any."""
        if (since := request.namespaces.get(_namespace(site))) is None:
            return []
        if uid := site.partition(" ")[2]:
            if uid != request.namespace_uids.get(_namespace(site)):
                return []
            since = 0
        rows, first = self.rows.get(site, b""), max(since, request.start_minute)
        points: dict[int, list[list[int]]] = {}
        for offset in range(len(rows) - _ROW.size, -1, -_ROW.size):
            minute, *counts = _ROW.unpack_from(rows, offset)
            if minute < first - 1:  # neighbouring rows can be out of order
                break
            if minute >= first and (point := (minute - request.start_minute) // request.step_minutes) < request.points:
                points.setdefault(point, []).append(counts)
        return [(point, add_rows(each) if len(each) > 1 else each[0]) for point, each in sorted(points.items())]

    def metrics(self) -> bytes:
        series = Exposition("orchestr8")
        for site, total in self._totals.items():
            labels = dict(zip(("namespace", "host", "service"), site.split("/"), strict=True))
            requests, errors, *buckets = total
            latency = Histogram(BOUNDS_SECONDS)
            latency.counts = buckets
            latency.sum_seconds = sum(count * sum(_EDGES_SECONDS[at : at + 2]) / 2 for at, count in enumerate(buckets))
            series.add(labels, orchestr8_site_requests_total=requests, orchestr8_site_errors_total=errors)
            series.add_histogram(labels, "orchestr8_site_latency_seconds", latency)
        series.describe(
            orchestr8_site_requests_total="Number of requests that this node's proxies have finished.",
            orchestr8_site_errors_total="Number of 5xx responses, and of requests whose client gave up waiting.",
            orchestr8_site_latency_seconds="Time until the application's response headers. Busy sites are sampled.",
        )
        return series.text()


class TrafficHistory:
    """Collects the counts of this node's proxies, saves them and serves them to the masters."""

    def __init__(self, host: Host, clock: Clock, assignments: Callable[[], Assignments]) -> None:
        self._host = host
        self._clock = clock
        self._assignments = assignments
        self._counts = SiteCounts({})
        self._pages = PageSample()
        self._is_saved = True
        self.service = RpcService(USAGE_SITES.streamed_by(self._serve), USAGE_PAGES.streamed_by(self._serve_pages))

    def metrics(self) -> bytes:
        return self._counts.metrics()

    async def load(self) -> None:
        """Load the saved history. A corrupt file yields an empty history."""
        try:
            if data := await self._host.load(FILE):
                saved = msgspec.msgpack.decode(zlib.decompress(data), type=dict[str, bytearray])
                self._counts = SiteCounts({key: rows for key, rows in saved.items() if len(rows) % _ROW.size == 0})
        except (zlib.error, msgspec.DecodeError, CorruptState, OSError) as error:
            get_logger().warning("cannot read the traffic history; starting with an empty one", why=str(error))

    async def run(self) -> None:
        save_at = next_tick(_SAVE_SECONDS)
        try:
            while True:
                await self._collect()
                if trio.current_time() >= save_at:
                    save_at = next_tick(_SAVE_SECONDS)
                    await self._save()
                await trio.sleep_until(next_tick(_TAKE_SECONDS))
        finally:
            with trio.CancelScope(shield=True, relative_deadline=_LAST_SAVE_SECONDS):
                await self._save()

    async def _collect(self) -> None:
        minute = int(self._clock.now().timestamp() // 60)
        self._counts.expire(minute)
        for uid in [uid for uid, pod in self._assignments().pods().items() if is_proxy(pod, pod.spec.containers[0])]:
            volume, name = site_traffic.PROXY_VOLUME, site_traffic.PROXY_FILE
            if text := await self._host.volumes.take_file(uid, volume, name, _TAKE_BYTES_MAX):
                self._counts.add_lines(text, minute)
                self._is_saved = False
            text = await self._host.volumes.take_file(uid, volume, site_traffic.PAGES_FILE, _PAGES_BYTES_MAX)
            self._pages.add_lines(text, trio.current_time())

    async def _save(self) -> None:
        if self._is_saved:
            return
        data = await trio.to_thread.run_sync(zlib.compress, msgspec.msgpack.encode(self._counts.rows), 1)
        try:
            await self._host.save(FILE, data)
            self._is_saved = True
        except VolumeFailed as error:
            get_logger().info("failed to save the traffic history", why=error.message)

    async def _serve_pages(self, request: PagesParams, stream: ReplyStream[list[tuple[str, str]]]) -> None:
        await stream.send(self._pages.read(request, trio.current_time()))

    async def _serve(self, request: SitesParams, stream: ReplyStream[SiteRows]) -> None:
        for site in list(self._counts.rows):
            if points := self._counts.read(site, request):
                await stream.send(SiteRows(_without_uid(site), points))


def _namespace(site: str) -> str:
    return site.partition("/")[0]


def _without_uid(site: str) -> str:
    return site.partition(" ")[0]
