"""Serve /orchestr8/v1/logs/namespaces/NAMESPACE: the logs of a pod, a workload or a selector as one stream.

Below it, /requests has the requests that the proxies got for such pods.

The response has one JSON object per line. It is sent over HTTP or a WebSocket, which does not count towards a browser's
limit of six connections per host.
"""

from __future__ import annotations

import datetime as dt
import math
from collections import Counter
from collections.abc import Awaitable, Callable
from contextlib import suppress

import msgspec

from orchestr8 import limits
from orchestr8.api import kinds
from orchestr8.api.access.rules import Attributes
from orchestr8.api.machinery import selectors
from orchestr8.api.network.request_log import RequestSearch, parse_statuses
from orchestr8.api.pods.log_constants import LEVELS, WORKLOAD_KINDS
from orchestr8.api.pods.log_lines import LogSearch
from orchestr8.errors import BadRequest, LimitExceeded, NotFound
from orchestr8.master.apiserver.deps import FeatureDeps
from orchestr8.master.apiserver.messages import AnyResponse, HttpError, Query, Send, SocketResponse, StreamResponse
from orchestr8.master.apiserver.own_routes import Call
from orchestr8.master.apiserver.stale import accepts_stale
from orchestr8.master.apiserver.verbs.streams.logs import write_to_socket
from orchestr8.master.apiserver.verbs.streams.pods import choose_subprotocol
from orchestr8.master.logs import fan_out as merged_logs
from orchestr8.master.logs.requests import RequestReader, selected_services
from orchestr8.store.stored import StoredObject
from orchestr8.store.view import View

JSON_LINES = "application/jsonl"
_SUBPROTOCOL = "logs.orchestr8.io"
_DELETED_PODS_GUESSED = 10
_MATCH_CHARS = 1_000


class LogsRoute:
    """Handles log requests, and limits the total number of streams that clients have open to workers."""

    def __init__(self) -> None:
        self._worker_streams = Counter[str]()

    async def answer(self, deps: FeatureDeps, call: Call) -> AnyResponse:
        if call.rest[:1] != ["namespaces"] or not "".join(call.rest[1:2]) or call.rest[2:] not in ([], ["requests"]):
            raise NotFound("logs are at /orchestr8/v1/logs/namespaces/NAMESPACE[/requests]")
        if call.request.method != "GET":
            raise HttpError(405, "MethodNotAllowed", "logs are read-only: use GET")
        return await (self._answer_requests if call.rest[2:] else self._answer_lines)(deps, call, call.rest[1])

    async def _answer_lines(self, deps: FeatureDeps, call: Call, namespace: str) -> AnyResponse:
        query = call.request.query
        pod = query.text("pod")
        needed = Attributes("get", resource="pods", subresource="log", namespace=namespace, name=pod)
        call.require(needed)
        if not pod:
            call.require(Attributes("list", resource="pods", namespace=namespace))
        search = _parse_search(query, namespace, deps.clock.now())
        found = await _find(call, deps, "Namespace", "", namespace)
        search = msgspec.structs.replace(search, namespace_uid=found.obj.metadata.uid)
        workload = await _workload(call, deps, namespace) if query.text("workload") else None
        if workload is not None:
            search = _restrict_to_workload(search, workload, deps.store.view())
        if pod and not search.deleted:
            await _find(call, deps, "Pod", namespace, pod)
        if (count := len(merged_logs.selected_pods(deps.store.view(), search))) > limits.LOG_PODS:
            raise LimitExceeded(
                f"{count} pods match, but at most {limits.LOG_PODS} can be read at once: narrow the selector"
            )
        if search.tail_lines is None and (shared := query.number("tailShared")) is not None:
            search = msgspec.structs.replace(search, tail_lines=_lines_per_pod(shared, count, search))
        share = merged_logs.StreamShare(call.identity.user, self._worker_streams)
        sees_nodes = call.may(Attributes("list", resource="nodes"))
        fan_out = merged_logs.FanOut(deps, search, workload, share, stays=query.flag("stay"), sees_nodes=sees_nodes)
        return _respond(call, fan_out.run, needed)

    async def _answer_requests(self, deps: FeatureDeps, call: Call, namespace: str) -> AnyResponse:
        query = call.request.query
        needed = Attributes("get", resource="pods", subresource="log", namespace=namespace)
        call.require(needed)
        call.require(Attributes("list", resource="pods", namespace=namespace))
        if query.text("pod"):
            raise BadRequest("requests are not logged by pod: select a workload, or pods by their labels")
        lines = _parse_search(query, namespace, deps.clock.now())
        found = await _find(call, deps, "Namespace", "", namespace)
        if query.text("workload"):
            lines = _restrict_to_workload(lines, await _workload(call, deps, namespace), deps.store.view())
        services = (
            frozenset[str]() if lines.cron_job else selected_services(deps.store.view(), namespace, lines.selector)
        )
        if services == frozenset():
            raise NotFound("no Service selects these pods, so the proxies send them no requests")
        slower_than = query.number("slowerThanMilliseconds")
        search = RequestSearch(
            namespace=namespace,
            namespace_uid=found.obj.metadata.uid,
            services=services,
            statuses=parse_statuses(query.text("status")),
            slower_than_milliseconds=slower_than and min(slower_than, 1000 * limits.SECONDS_MAX),
            since_milliseconds=int(1000 * (lines.since or 0)),
            match=lines.match,
        )
        share = merged_logs.StreamShare(call.identity.user, self._worker_streams)
        sees_nodes = call.may(Attributes("list", resource="nodes"))
        reader = RequestReader(deps, search, share, tail=lines.tail_lines, follow=lines.follow, sees_nodes=sees_nodes)
        return _respond(call, reader.run, needed)


def _respond(call: Call, write: Callable[[Send], Awaitable[None]], needed: Attributes) -> AnyResponse:
    if call.request.upgrade:
        protocol = choose_subprotocol(call.request, (_SUBPROTOCOL,), "logs")
        return call.stream(SocketResponse(lambda socket: write_to_socket(socket, write), protocol), needed)
    return call.stream(StreamResponse(write, content_type=JSON_LINES), needed)


def _parse_search(query: Query, namespace: str, now: dt.datetime) -> LogSearch:
    """Parse the query parameters. Raises BadRequest."""
    if sum(bool(query.text(name)) for name in ("pod", "workload", "selector")) > 1:
        raise BadRequest("at most one of pod, workload and selector may be given")
    if query.text("level") not in ("", *LEVELS):
        raise BadRequest(f"level={query.text('level')[:80]}: must be one of {', '.join(LEVELS)}")
    if len(query.text("match")) > _MATCH_CHARS:
        raise BadRequest(f"match is longer than {_MATCH_CHARS} characters: search for a shorter string")
    return LogSearch(
        namespace=namespace,
        namespace_uid="",
        pod=query.text("pod"),
        selector=str(selectors.parse_labels(query.text("selector"))),
        container=query.text("container"),
        all_containers=query.flag("allContainers"),
        match=query.text("match"),
        level=query.text("level"),
        since=_since(query, now),
        tail_lines=query.number("tailLines"),
        previous=query.flag("previous"),
        deleted=query.flag("deleted"),
        follow=query.flag("follow") and not query.flag("previous"),
    )


def _lines_per_pod(lines: int, pods: int, search: LogSearch) -> int:
    """Divide the client's line budget among the pods. Only workers know how many pods were deleted, so guess."""
    guessed = _DELETED_PODS_GUESSED if search.deleted and not search.pod else 0
    return math.ceil(lines / max(pods + guessed, 1))


def _since(query: Query, now: dt.datetime) -> float | None:
    seconds, text = query.number("sinceSeconds"), query.text("sinceTime")
    if not text:
        return None if seconds is None else max(now.timestamp() - seconds, 0.0)
    if seconds is not None:
        raise BadRequest("at most one of sinceTime and sinceSeconds may be given")
    with suppress(ValueError, OverflowError):
        if (moment := dt.datetime.fromisoformat(text)).tzinfo is not None:
            return min(max(moment.timestamp(), 0.0), now.timestamp() + limits.SECONDS_MAX)
    raise BadRequest(f"sinceTime {text[:80]!r} is not a time such as 2024-01-31T12:00:00Z")


async def _workload(call: Call, deps: FeatureDeps, namespace: str) -> StoredObject:
    text = call.request.query.text("workload")
    given, _, name = text.partition("/")
    kind = next((kinds.by_name(each) for each in WORKLOAD_KINDS if each.lower() == given.lower()), None)
    if kind is None or not name:
        raise BadRequest(f"workload={text[:80]}: must be KIND/NAME, where KIND is one of {', '.join(WORKLOAD_KINDS)}")
    call.require(Attributes("get", kind.group, kind.plural, namespace=namespace, name=name))
    return await _find(call, deps, kind.name, namespace, name)


def _restrict_to_workload(search: LogSearch, workload: StoredObject, view: View) -> LogSearch:
    kind, _, name = workload.key
    if kind == "CronJob":
        jobs = [each.metadata.name for each in view.owned_by(workload.obj.metadata) if each.kind == "Job"]
        return msgspec.structs.replace(search, cron_job=name, owned_jobs=tuple(jobs[-limits.LOG_PODS :]))
    selector = selectors.from_workload(workload.obj.spec.selector)  # type: ignore[attr-defined]
    if not selector.requirements:
        raise BadRequest(f"{kind} {name} selects no pods by label")
    return msgspec.structs.replace(search, selector=str(selector))


async def _find(call: Call, deps: FeatureDeps, kind: str, namespace: str, name: str) -> StoredObject:
    """Return an object, after a read barrier if this master does not have it. Raises NotFound."""
    if deps.store.view().stored(kind, namespace, name) is None and not accepts_stale(call.request):
        await deps.store.read_barrier()
    stored = deps.store.view().stored(kind, namespace, name)
    if stored is None:
        raise NotFound(f'{kinds.by_name(kind).plural} "{name[:253]}" not found')
    return stored
