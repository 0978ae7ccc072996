"""Merge the requests that the proxies of all nodes have logged for some Services.

Each node is asked for its last matches, and to follow them it is asked again from where its response ended. A slow
client therefore holds nothing open on a worker.
"""

from __future__ import annotations

import datetime as dt
import json
from collections.abc import Iterator, Mapping
from typing import Any

import msgspec
import trio

from orchestr8.api.cluster.node import Node
from orchestr8.api.cluster.upgrade_gate import Feature, node_versions, require_upgraded
from orchestr8.api.machinery import selectors
from orchestr8.api.network.request_log import REQUESTS_SHOWN_MAX, LoggedRequest, RequestSearch
from orchestr8.api.network.service import Service
from orchestr8.api.pods.log_lines import LogNote
from orchestr8.api.pods.pod import Pod
from orchestr8.api.workloads.daemon_set import DaemonSet
from orchestr8.api.workloads.replicas import Deployment
from orchestr8.api.workloads.stateful import StatefulSet
from orchestr8.errors import Orchestr8Error, Unavailable
from orchestr8.master.apiserver.deps import FeatureDeps
from orchestr8.master.apiserver.messages import Send
from orchestr8.master.apiserver.worker_queries import query_worker
from orchestr8.master.ingress.traffic.gathering import proxy_nodes
from orchestr8.master.logs.fan_out import StreamShare
from orchestr8.master.state.node_absence import is_silent
from orchestr8.rpc.methods.sites import USAGE_REQUESTS
from orchestr8.store.view import View

_POLL_SECONDS = 0.5
_NODE_SECONDS = 20.0
_LINES_PER_WRITE = 500
_EPOCH = dt.datetime.fromtimestamp(0, dt.UTC)


def selected_services(view: View, namespace: str, selector: str) -> frozenset[str] | None:
    """Return the Services that lead to the selected pods, even while there are none. None means all Services."""
    if not selector:
        return None
    wanted = selectors.parse_labels(selector)
    candidates = [labels for labels in _pod_labels(view, namespace) if wanted.matches(labels)]
    return frozenset(
        service.metadata.name
        for service in view.list(Service, namespace)
        if service.spec.selector and any(map(selectors.from_labels(service.spec.selector).matches, candidates))
    )


def _pod_labels(view: View, namespace: str) -> Iterator[Mapping[str, str]]:
    kinds: tuple[type[Deployment | StatefulSet | DaemonSet], ...] = (Deployment, StatefulSet, DaemonSet)
    yield from (each.spec.template.metadata.labels for kind in kinds for each in view.list(kind, namespace))
    yield from (pod.metadata.labels for pod in view.list(Pod, namespace))


class RequestReader:
    """Serves one client. ``tail`` None asks for all requests. Without ``sees_nodes``, no node is named."""

    def __init__(
        self,
        deps: FeatureDeps,
        search: RequestSearch,
        worker_streams: StreamShare,
        *,
        tail: int | None,
        follow: bool,
        sees_nodes: bool,
    ) -> None:
        self._deps = deps
        self._search = search
        self._worker_streams = worker_streams
        self._tail = tail
        self._follow = follow
        self._sees_nodes = sees_nodes
        self._live_since_milliseconds = 0
        self._positions: dict[str, int] = {}
        self._failures: set[LogNote] = set()

    async def run(self, send: Send) -> None:
        """Send the whole response. Raises only what ``send`` raises."""
        view, now = self._deps.store.view(), self._deps.clock.now()
        # A node that no longer runs a proxy may still have requests.
        await self._send_round(
            send, {each.metadata.name for each in view.list(Node) if not is_silent(each)}, self._tail
        )
        await send(b'{"type": "live"}\n')
        if self._tail is not None:  # a node that responds late must not add its whole history
            self._live_since_milliseconds = int(1000 * now.timestamp())
        while self._follow:
            await trio.sleep(_POLL_SECONDS)
            await self._send_round(send, set(), None)

    async def _send_round(self, send: Send, other_nodes: set[str], tail: int | None) -> None:
        proxies = proxy_nodes(self._deps.store.view())
        kept = REQUESTS_SHOWN_MAX + 1 if tail is None else min(tail, REQUESTS_SHOWN_MAX + 1)
        found: list[tuple[LoggedRequest, str]] = []
        failures: set[LogNote] = set()

        async def read(node: str) -> None:
            try:
                found.extend((each, node) for each in await self._read_node(node, kept))
            except Orchestr8Error as error:
                if node in proxies:
                    failures.add(self._describe_failure(node, error))
            found.sort(key=lambda each: each[0].started_milliseconds)
            del found[: max(len(found) - kept, 0)]

        async with trio.open_nursery() as nursery:
            for node in sorted(proxies | other_nodes):
                nursery.start_soon(read, node)
        notes, self._failures = sorted(failures - self._failures, key=lambda note: note.node), failures
        if len(found) > REQUESTS_SHOWN_MAX:
            del found[0]
            notes.append(LogNote(f"only the last {REQUESTS_SHOWN_MAX:,} matching requests are shown"))
        events = [*msgspec.to_builtins(notes), *(self._event(*each) for each in found)]
        for start in range(0, len(events), _LINES_PER_WRITE):
            await send("".join(f"{json.dumps(each)}\n" for each in events[start : start + _LINES_PER_WRITE]).encode())

    async def _read_node(self, name: str, tail: int) -> list[LoggedRequest]:
        node = self._deps.store.view().get(Node, "", name)
        if node is None or is_silent(node):
            raise Unavailable(f"node {name} is not responding")
        require_upgraded(Feature.REQUEST_LOG, node_versions([node]))
        position = self._positions.get(name, 0)
        since = max(self._search.since_milliseconds, 0 if name in self._positions else self._live_since_milliseconds)
        search = msgspec.structs.replace(self._search, tail=tail, after=position, since_milliseconds=since)
        found: list[LoggedRequest] = []
        with trio.move_on_after(_NODE_SECONDS), self._worker_streams.one(name):
            async with query_worker(self._deps.sessions, name, USAGE_REQUESTS, search) as batches:
                async for batch in batches:
                    position = batch.position
                    found += batch.requests[: tail - len(found)]
            self._positions[name] = position
            return found
        raise Unavailable(f"node {name} did not respond within {_NODE_SECONDS:.0f} s")

    def _describe_failure(self, node: str, error: Orchestr8Error) -> LogNote:
        if self._sees_nodes:
            return LogNote(f"requests are missing: {error.message}", error.code, node)
        return LogNote("requests are missing, because the log of a proxy could not be read", error.code)

    def _event(self, request: LoggedRequest, node: str) -> dict[str, Any]:
        started = _EPOCH + dt.timedelta(milliseconds=request.started_milliseconds)
        return {
            "type": "request",
            "time": started.isoformat(timespec="milliseconds").replace("+00:00", "Z"),
            "id": request.id,
            "method": request.method,
            "host": request.host,
            "path": request.path,
            "status": request.status,
            "durationMilliseconds": request.duration_milliseconds,
            "weight": request.weight,
            "node": node if self._sees_nodes else "",
        }
