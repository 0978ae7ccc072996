"""Collects the requests that this node's proxies have logged, saves them, and serves ``usage.requests``."""

from __future__ import annotations

import zlib
from collections.abc import Callable
from operator import attrgetter

import msgspec
import trio

from orchestr8 import limits
from orchestr8.api.network.request_log import REQUESTS_FILE, LoggedRequest, RequestSearch
from orchestr8.api.network.site_traffic import PROXY_VOLUME
from orchestr8.errors import CorruptState
from orchestr8.logs import get_logger
from orchestr8.rpc.methods import ReplyStream
from orchestr8.rpc.methods.sites import REQUESTS_PER_MESSAGE, USAGE_REQUESTS, RequestBatch
from orchestr8.rpc.service import RpcService
from orchestr8.util.clock import Clock
from orchestr8.util.wakeup import Wakeup, next_tick
from orchestr8.worker.agent.assignments import Assignments
from orchestr8.worker.agent.host.base import Host
from orchestr8.worker.agent.host.volumes.base import VolumeFailed
from orchestr8.worker.agent.node.request_store import RequestStore
from orchestr8.worker.agent.pods.container_spec import is_proxy

FILE = "request-log"
_TAKE_BYTES_MAX = 8 * limits.MIB
_TAKE_SECONDS, _HURRIED_SECONDS = 5.0, 0.25
_CATCH_UP_SECONDS = 3.0
_SAVE_SECONDS = 900.0
_LAST_SAVE_SECONDS = 2.0


class RequestLog:
    def __init__(self, host: Host, clock: Clock, assignments: Callable[[], Assignments]) -> None:
        self._host = host
        self._clock = clock
        self._assignments = assignments
        self._store = RequestStore({})
        self._is_saved = True
        self._hurry = Wakeup()
        self._collected = trio.Event()
        self.service = RpcService(USAGE_REQUESTS.streamed_by(self._serve))

    async def load(self) -> None:
        """Load the saved log. A corrupt file yields an empty log."""
        try:
            if data := await self._host.load(FILE):
                self._store = RequestStore(msgspec.msgpack.decode(zlib.decompress(data), type=dict[str, bytearray]))
        except (zlib.error, msgspec.DecodeError, CorruptState, OSError) as error:
            get_logger().warning("cannot read the request log; starting with an empty one", why=str(error))

    async def run(self) -> None:
        save_at = next_tick(_SAVE_SECONDS)
        try:
            while True:
                await self._collect()
                if trio.current_time() >= save_at:
                    save_at = next_tick(_SAVE_SECONDS)
                    if self._store.expire(self._now_milliseconds()):
                        self._is_saved = False
                    await self._save()
                earliest = trio.current_time() + _HURRIED_SECONDS
                with trio.move_on_at(next_tick(_TAKE_SECONDS)):
                    await self._hurry.wait()
                if trio.current_time() < earliest:  # a proxy may still be writing to the file that was set aside
                    await trio.sleep_until(earliest)
        finally:
            with trio.CancelScope(shield=True, relative_deadline=_LAST_SAVE_SECONDS):
                await self._save()

    async def _collect(self) -> None:
        for uid in [uid for uid, pod in self._assignments().pods().items() if is_proxy(pod, pod.spec.containers[0])]:
            if text := await self._host.volumes.take_file(uid, PROXY_VOLUME, REQUESTS_FILE, _TAKE_BYTES_MAX):
                self._store.add_lines(text, self._now_milliseconds())
                self._is_saved = False
        self._collected.set()
        self._collected = trio.Event()

    async def _catch_up(self) -> None:
        """Wait for the requests that have just ended: a proxy writes them, and its file is set aside and then read."""
        with trio.move_on_after(_CATCH_UP_SECONDS):
            for _ in range(3):
                self._hurry.set()
                await self._collected.wait()

    async def _save(self) -> None:
        if self._is_saved:
            return
        data = await trio.to_thread.run_sync(zlib.compress, msgspec.msgpack.encode(self._store.buffers), 1)
        try:
            await self._host.save(FILE, data)
            self._is_saved = True
        except VolumeFailed as error:
            get_logger().info("failed to save the request log", why=error.message)

    async def _serve(self, search: RequestSearch, stream: ReplyStream[RequestBatch]) -> None:
        await self._catch_up()
        await stream.send(RequestBatch(position := self._store.position))  # at once, as a long search would time out
        found: list[LoggedRequest] = []
        for matches in self._store.read(search, position):
            found = sorted(found + matches[::-1], key=attrgetter("started_milliseconds"))
            del found[: max(len(found) - search.tail, 0)]
            await trio.lowlevel.checkpoint()
        for start in range(0, len(found), REQUESTS_PER_MESSAGE):
            await stream.send(RequestBatch(position, found[start : start + REQUESTS_PER_MESSAGE]))

    def _now_milliseconds(self) -> int:
        return int(self._clock.now().timestamp() * 1000)
