"""Serve /orchestr8/v1/live: all that a browser follows, as one stream of server-sent events.

Each parameter ``watch`` is the path of a list, with its selectors and the resourceVersion to go on from. It becomes an
ordinary watch with the caller's rights. A browser that wants something else opens the stream anew, at any master.

    event: watch      {"index": 0, "event": {"type": ..., "object": ...}}   a refusal is of the type ERROR
    event: problems   {"problems", "total", "summary"}, as /orchestr8/v1/problems has them, whenever they differ
    event: pulse      {"time", "revision", "master", "quorum", "ageSeconds"}, so that silence means something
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
from orchestr8.master.apiserver.verbs.problems import visible_problems
from orchestr8.wakeup import next_tick

_LIST_IN_A_GROUP = re.compile(r"/apis/[a-z0-9][a-z0-9.-]*/[a-z0-9]+(/namespaces/[a-z0-9-]+)?/[a-z0-9-]+")
_PULSE_SECONDS = 2.0
_PROBLEMS_SECONDS = 0.25  # how often it looks whether the shared list is a new one


async def answer(deps: ApiDeps, call: Call) -> AnyResponse:
    """Return the stream. Raises BadRequest for too many watches, and for a path that is not that of a list."""
    if call.rest or call.request.method != "GET":
        raise NotFound(NO_SUCH_RESOURCE)
    watches = [each.partition("?")[::2] for each in call.request.query.values("watch")]
    if len(watches) > limits.LIVE_WATCHES:
        raise BadRequest(f"one browser may follow {limits.LIVE_WATCHES} lists at once: close some tabs")
    for path, _ in watches:
        if _LIST_IN_A_GROUP.fullmatch(path) and is_custom_path(path):
            continue  # its kind may be gone by now, which is to end this watch and not the others
        target = resource_target(path)
        if target is None or target.name:
            raise BadRequest(f"watch={path}: give the path of a list, such as /api/v1/pods")

    async def run(send: Send) -> None:
        await _Stream(deps, call, send).run(watches)

    stream = StreamResponse(run, content_type="text/event-stream", headers=(("cache-control", "no-store"),))
    return call.stream(stream, None)


class _Stream:
    """Writes to one browser until a part of it ends. The browser then comes again, and is checked again."""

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
                nursery.start_soon(self._pulse)
                nursery.start_soon(self._problems)
                for index, (path, query) in enumerate(watches):
                    nursery.start_soon(self._watch, index, path, query)

    async def _send(self, name: bytes, *values: bytes) -> None:
        async with self._sending:
            try:
                await self._send_bytes(b"".join(b"event: %b\ndata: %b\n\n" % (name, value) for value in values))
            except ClientGone:
                self._scope.cancel()

    async def _pulse(self) -> None:
        deps = self._deps
        while True:
            standing = deps.staleness_fn()
            pulse = {
                "time": deps.clock.now(),
                "revision": deps.store.revision,
                "master": standing.master,
                "quorum": deps.quorum_fn(),
                "ageSeconds": standing.age_seconds,
            }
            await self._send(b"pulse", msgspec.json.encode(pulse))
            await trio.sleep_until(next_tick(_PULSE_SECONDS))

    async def _problems(self) -> None:
        """Send the caller's problems when they differ. To filter them costs, so that waits for a reason."""
        recent, seen, sent, check_rights_at = None, None, b"", 0.0
        while True:
            if (newest := await self._deps.recent_status_fn()) is not recent:
                recent, state = newest, (newest.problems, _summary(newest.status))
                if state != seen or trio.current_time() >= check_rights_at:
                    seen, check_rights_at = state, trio.current_time() + RECHECK_SECONDS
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
    """Return as much of the status as the first page shows, without what changes all the time."""
    if not status:
        return None
    backup, nodes, masters = status.get("backup"), status["nodes"], status["masters"]
    return {
        "quorum": status["quorum"],
        "pods": status["pods"],
        "nodes": {"ready": sum(each["ready"] for each in nodes), "all": len(nodes)},
        "masters": {"ready": sum(each["connected"] for each in masters), "all": len(masters)},
        "backupMinutes": backup["ageSeconds"] // 60 if backup and backup["newest"] else None,
    }
