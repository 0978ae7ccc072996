"""Serve /orchestr8/v1/live: all of a browser's watches, as one stream of server-sent events.

Each ``watch`` parameter is the path of a list, with its selectors and the resourceVersion to resume from. It becomes an
ordinary watch with the caller's permissions. To change its watches, a browser reopens the stream on any master.

    event: watch      {"index": 0, "event": {"type": ..., "object": ...}}   a rejected watch has the type ERROR
    event: problems   {"problems", "total", "summary"}, as in /orchestr8/v1/problems, whenever they change
    event: pulse      {"time", "revision", "master", "quorum", "ageSeconds"}, a heartbeat that reveals a dead stream
"""

from __future__ import annotations

import re
from collections.abc import Mapping
from typing import Any

import msgspec
import trio

from orchestr8 import limits
from orchestr8.errors import BadRequest, NotFound, Orchestr8Error
from orchestr8.master.apiserver.deps import ApiDeps
from orchestr8.master.apiserver.fairness.streams import RECHECK_SECONDS
from orchestr8.master.apiserver.messages import AnyResponse, ClientGone, Response, Send, StreamResponse
from orchestr8.master.apiserver.own_routes import Call
from orchestr8.master.apiserver.routes import NO_SUCH_RESOURCE, is_custom_path, resource_target
from orchestr8.master.apiserver.statuses import error_response
from orchestr8.master.status.problems_route import visible_problems
from orchestr8.util.wakeup import next_tick

_LIST_IN_A_GROUP = re.compile(r"/apis/[a-z0-9][a-z0-9.-]*/[a-z0-9]+(/namespaces/[a-z0-9-]+)?/[a-z0-9-]+")
_PULSE_SECONDS = 2.0
_PROBLEMS_SECONDS = 0.25  # how often to check whether the shared problem list was recomputed


async def answer(deps: ApiDeps, call: Call) -> AnyResponse:
    """Return the stream. Raises BadRequest if there are too many watches or a path is not a list."""
    if call.rest or call.request.method != "GET":
        raise NotFound(NO_SUCH_RESOURCE)
    watches = [each.partition("?")[::2] for each in call.request.query.values("watch")]
    if len(watches) > limits.LIVE_WATCHES:
        raise BadRequest(f"a browser can watch at most {limits.LIVE_WATCHES} lists at once: close some tabs")
    for path, _ in watches:
        if _LIST_IN_A_GROUP.fullmatch(path) and is_custom_path(path):
            continue  # its CRD may have been deleted, which must fail only this watch
        target = resource_target(path)
        if target is None or target.name:
            raise BadRequest(f"watch={path}: must be the path of a list, such as /api/v1/pods")

    async def run(send: Send) -> None:
        await _Stream(deps, call, send).run(watches)

    stream = StreamResponse(run, content_type="text/event-stream", headers=(("cache-control", "no-store"),))
    return call.stream(stream, None)


class _Stream:
    """Streams to one browser until any part finishes. The browser then reconnects and is authenticated again."""

    def __init__(self, deps: ApiDeps, call: Call, send: Send) -> None:
        self._deps = deps
        self._call = call
        self._send_bytes = send
        self._sending = trio.Lock()
        self._scope = trio.CancelScope()

    async def run(self, watches: list[tuple[str, str]]) -> None:
        self._scope.deadline = trio.current_time() + limits.LIVE_SECONDS
        with self._scope:
            async with trio.open_nursery() as nursery:
                nursery.start_soon(self._send_pulses)
                nursery.start_soon(self._send_problems)
                for index, (path, query) in enumerate(watches):
                    nursery.start_soon(self._watch, index, path, query)

    async def _send(self, name: bytes, *values: bytes) -> None:
        async with self._sending:
            try:
                await self._send_bytes(b"".join(b"event: %b\ndata: %b\n\n" % (name, value) for value in values))
            except ClientGone:
                self._scope.cancel()

    async def _send_pulses(self) -> None:
        deps = self._deps
        while True:
            staleness = deps.staleness_fn()
            pulse = {
                "time": deps.clock.now(),
                "revision": deps.store.revision,
                "master": staleness.master,
                "quorum": deps.quorum_fn(),
                "ageSeconds": staleness.age_seconds,
            }
            await self._send(b"pulse", msgspec.json.encode(pulse))
            await trio.sleep_until(next_tick(_PULSE_SECONDS))

    async def _send_problems(self) -> None:
        """Send the caller's problems when they change. Filtering is expensive, so it runs only when needed."""
        recent, seen, sent, recheck_permissions_at = None, None, b"", 0.0
        while True:
            if (newest := await self._deps.recent_status_fn()) is not recent:
                recent, state = newest, (newest.problems, _summary(newest.status))
                if state != seen or trio.current_time() >= recheck_permissions_at:
                    seen, recheck_permissions_at = state, trio.current_time() + RECHECK_SECONDS
                    own = await visible_problems(self._deps, self._call)
                    shown = {"problems": own["problems"], "total": own["total"], "summary": _summary(own["status"])}
                    if (report := msgspec.json.encode(shown)) != sent:
                        await self._send(b"problems", sent := report)
            await trio.sleep(_PROBLEMS_SECONDS)

    async def _watch(self, index: int, path: str, query: str) -> None:
        async def forward(lines: bytes) -> None:
            await self._send(b"watch", *(b'{"index":%d,"event":%b}' % (index, line) for line in lines.splitlines()))

        response = await self._call.api("GET", path, f"watch=true&allowWatchBookmarks=true&{query}")
        try:
            if isinstance(response, StreamResponse):
                await response.run(forward)
                self._scope.cancel()
        except Orchestr8Error as error:
            response = error_response(error)
        if isinstance(response, Response):
            await forward(b'{"type":"ERROR","object":%b}' % response.body.strip())


def _summary(status: Mapping[str, Any] | None) -> dict[str, Any] | None:
    """Return the part of the status that the overview page shows, without constantly changing fields."""
    if not status:
        return None
    backup, nodes, masters = status.get("backup"), status["nodes"], status["masters"]
    return {
        "quorum": status["quorum"],
        "pods": status["pods"],
        "nodes": {"ready": sum(each["ready"] for each in nodes), "all": len(nodes)},
        "masters": {"ready": sum(each["connected"] for each in masters), "all": len(masters)},
        "backupMinutes": backup["ageSeconds"] // 60 if backup and backup["newest"] else None,
        "volumeBackups": (status.get("volumeBackups") or {}).get("states"),
    }
