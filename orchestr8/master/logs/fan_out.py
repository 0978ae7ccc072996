"""Read logs from every worker that runs a selected pod, one stream per node, and merge them by time.

Each worker discovers its own new pods. This master opens a stream when a node gets its first selected pod, and closes
it after the last one. If a node cannot be read, a note is inserted among the lines, and the node is retried for as long
as the client follows.
"""

from __future__ import annotations

import json
import math
from collections import Counter
from collections.abc import Iterable, Iterator, Sequence
from contextlib import contextmanager, suppress
from dataclasses import dataclass, field
from typing import Any

import msgspec
import trio

from orchestr8 import limits
from orchestr8.api.machinery import selectors
from orchestr8.api.pods.log_lines import LogLine, LogMessage, LogNote, LogSearch, LogSource
from orchestr8.api.pods.pod import Pod
from orchestr8.errors import BadRequest, Orchestr8Error, TooManyRequests
from orchestr8.master.apiserver.deps import FeatureDeps
from orchestr8.master.apiserver.messages import ClientGone, Send
from orchestr8.master.apiserver.worker_queries import WorkerResponse, query_worker
from orchestr8.rpc.log_merge import LogMerger, MergeSource
from orchestr8.rpc.methods import TypedStream
from orchestr8.rpc.methods.workers import POD_LOG_LINES
from orchestr8.store.stored import StoredObject
from orchestr8.store.view import View

HOLD_SECONDS = 0.5
_POLL_SECONDS = 0.5
_RETRY_SECONDS = 3.0
_POSITIONS = 1_000  # per node


def selected_pods(view: View, search: LogSearch) -> list[Pod]:
    if search.pod:
        pod = view.get(Pod, search.namespace, search.pod)
        return [] if pod is None else [pod]
    is_wanted = search.pod_filter()
    pods = view.matching(Pod, search.namespace, selectors.parse_labels(search.selector))
    return [pod for pod in pods if is_wanted(pod.metadata.name, pod.metadata.labels)]


def expects_more(view: View, pods: Sequence[Pod], workload: StoredObject | None) -> bool:
    """Return whether to keep following: a pod has not finished, or the workload exists and will create more."""
    if any(not pod.has_finished for pod in pods):
        return True
    return workload is not None and workload.key.kind != "Job" and view.stored(*workload.key) is not None


def _notes_on(pods: Iterable[Pod], search: LogSearch) -> Iterator[LogNote]:
    """Yield notes about the pods that no worker will report on."""
    for pod in pods:
        if search.container and all(each.name != search.container for each in pod.spec.all_containers):
            yield LogNote(
                f"container {search.container[:80]} is not valid for pod {pod.metadata.name}", BadRequest.code
            )
        elif not pod.spec.node_name and not search.follow:
            yield LogNote(f"pod {pod.metadata.name} does not have a host assigned", BadRequest.code)


@dataclass(slots=True)
class _Node:
    """The state of one node's stream. ``wanted_until`` is None while no stream is open.

    ``positions`` has the time of each container's last line, so that a new stream can resume from there.
    """

    wanted_until: trio.Event | None = None
    retry_at: float = -math.inf
    failure: str = ""
    was_read: bool = False
    positions: dict[str, float] = field(default_factory=dict)


@dataclass(frozen=True, slots=True)
class StreamShare:
    """Limits one user's streams to workers. ``open`` counts the streams of all users on this master."""

    user: str
    open: Counter[str]

    @contextmanager
    def one(self, node: str) -> Iterator[None]:
        """Count a stream for the duration of the block. Raises TooManyRequests."""
        own, free = self.open[self.user], limits.LOG_WORKER_STREAMS - self.open.total()
        if own >= limits.LOG_STREAMS_PER_FREE * free:
            reason = f"{self.user} has too many log streams open" if own else "too many log streams are open"
            raise TooManyRequests(f"cannot read from node {node}: {reason} on this master")
        self.open[self.user] += 1
        try:
            yield
        finally:
            self.open[self.user] -= 1
            if not self.open[self.user]:
                del self.open[self.user]


class FanOut:
    """Serves one client. With ``stays``, following continues even when no pods are left.

    A search for deleted pods asks every node. Without ``sees_nodes``, only the nodes of selected pods are named.
    """

    def __init__(
        self,
        deps: FeatureDeps,
        search: LogSearch,
        workload: StoredObject | None,
        worker_streams: StreamShare,
        *,
        stays: bool,
        sees_nodes: bool,
    ) -> None:
        self._deps = deps
        self._search = search
        self._workload = workload
        self._worker_streams = worker_streams
        self._stays = stays
        self._sees_nodes = sees_nodes
        self._pod_nodes: set[str] = set()
        self._hidden_notes: set[LogNote] = set()
        self._started_at = float(int(deps.clock.now().timestamp()))  # same precision as a creationTimestamp
        self._merger = LogMerger(HOLD_SECONDS)
        self._nodes: dict[str, _Node] = {}
        self._out, self._to_send = trio.open_memory_channel[bytes](0)

    async def run(self, send: Send) -> None:
        """Send the whole response. Raises only what ``send`` raises."""
        failure: Exception | None = None
        async with trio.open_nursery() as nursery:
            nursery.start_soon(self._produce)
            try:
                async for data in self._to_send:
                    await send(data)
            except (ClientGone, Orchestr8Error) as error:
                failure = error
                nursery.cancel_scope.cancel()
        if failure is not None:
            raise failure

    async def _produce(self) -> None:
        view = self._deps.store.view()
        pods = selected_pods(view, self._search)
        nodes = _nodes_of(pods)
        self._pod_nodes |= nodes
        if self._search.deleted:
            nodes |= {stored.key.name for stored in view.stored_list("Node")}
        with self._out:
            async with trio.open_nursery() as nursery:
                for name in sorted(nodes):
                    self._open(nursery, name, is_first=True)
                await self._send_events(*_notes_on(pods, self._search))
                nursery.start_soon(self._merger.run, self._send_lines, lambda: self._write([{"type": "live"}]))
                if self._search.follow:
                    await self._follow(nursery)
                self._merger.finish()

    async def _follow(self, nursery: trio.Nursery) -> None:
        revision, nodes, keep_following = -1, set[str](), True
        while True:
            view = self._deps.store.view()
            if view.revision != revision:
                revision, pods = view.revision, selected_pods(view, self._search)
                nodes, keep_following = _nodes_of(pods), self._stays or expects_more(view, pods, self._workload)
                self._pod_nodes |= nodes
            for name in sorted(nodes):
                node = self._nodes.get(name, _Node())
                if node.wanted_until is None and node.retry_at <= trio.current_time():
                    self._open(nursery, name, is_first=False)
            for name, node in self._nodes.items():
                if node.wanted_until is not None and not (keep_following and name in nodes):
                    node.wanted_until.set()
            if not keep_following:
                return
            await trio.sleep(_POLL_SECONDS)

    def _open(self, nursery: trio.Nursery, name: str, *, is_first: bool) -> None:
        node = self._nodes.setdefault(name, _Node())
        node.wanted_until = trio.Event()
        search = self._search
        if not is_first:
            deleted = search.deleted and not node.was_read and bool(node.failure)
            search = msgspec.structs.replace(
                search, new_since=self._started_at, after=dict(node.positions), deleted=deleted
            )
        nursery.start_soon(self._read_node, name, search, node.wanted_until, self._merger.add(is_behind=is_first))

    async def _read_node(self, name: str, search: LogSearch, wanted_until: trio.Event, source: MergeSource) -> None:
        node = self._nodes[name]
        try:
            request = query_worker(self._deps.sessions, name, POD_LOG_LINES, search)
            with self._worker_streams.one(name):
                async with request as answer:
                    async with trio.open_nursery() as nursery:
                        nursery.start_soon(_close_half, answer.stream, wanted_until)
                        error = await self._forward_messages(name, answer, source)
                        nursery.cancel_scope.cancel()
                    if error is not None:
                        raise error
        except Orchestr8Error as failure:
            self._merger.caught_up(source)
            node.retry_at = trio.current_time() + _RETRY_SECONDS
            if node.failure != failure.code:
                node.failure = failure.code
                await self._send_events(LogNote(f"logs are missing: {failure.message}", failure.code, name))
        finally:
            node.wanted_until = None
            self._merger.remove(source)

    async def _forward_messages(
        self, name: str, answer: WorkerResponse[LogMessage], source: MergeSource
    ) -> Orchestr8Error | None:
        """Forward a node's messages, and return the error that ended them, if any."""
        node = self._nodes[name]
        try:
            async for message in answer:
                if node.failure:
                    node.failure = ""
                    await self._send_events(LogNote(f"node {name} is responding again", node=name))
                await self._send_events(*message.events or ())
                for line in message.lines:
                    node.positions[f"{line.pod}/{line.container}"] = line.at
                if len(node.positions) > _POSITIONS:
                    node.positions = dict(sorted(node.positions.items(), key=lambda item: item[1])[-_POSITIONS // 2 :])
                await self._merger.put(source, message.lines)
                if message.live:
                    node.was_read = True
                    self._merger.caught_up(source)
        except Orchestr8Error as error:
            return error
        return None

    async def _send_lines(self, lines: list[LogLine]) -> None:
        await self._write(
            {
                "type": "line",
                "time": line.time,
                "pod": line.pod,
                "container": line.container,
                "level": line.level,
                "text": line.text.decode(errors="surrogateescape"),  # lets a client recover the exact bytes
            }
            for line in lines
        )

    async def _send_events(self, *events: LogSource | LogNote) -> None:
        if shown := [each for event in events if (each := self._without_hidden_node(event)) is not None]:
            await self._write(msgspec.to_builtins(shown))

    def _without_hidden_node(self, event: LogSource | LogNote) -> LogSource | LogNote | None:
        """Return the event as the client may see it. Each kind of failure is reported once, to hide the node count."""
        if self._sees_nodes or not event.node or event.node in self._pod_nodes:
            return event
        if isinstance(event, LogSource):
            return msgspec.structs.replace(event, node="")
        note = LogNote("logs of deleted pods may be missing, because a node could not be read", event.code)
        if not event.code or note in self._hidden_notes:
            return None
        self._hidden_notes.add(note)
        return note

    async def _write(self, objects: Iterable[dict[str, Any]]) -> None:
        await self._out.send("".join(f"{json.dumps(each)}\n" for each in objects).encode())


def _nodes_of(pods: Iterable[Pod]) -> set[str]:
    return {pod.spec.node_name for pod in pods if pod.spec.node_name}


async def _close_half(stream: TypedStream[None, LogMessage], wanted_until: trio.Event) -> None:
    await wanted_until.wait()
    with suppress(Orchestr8Error):  # the reading side gets the same error
        await stream.send_eof()
