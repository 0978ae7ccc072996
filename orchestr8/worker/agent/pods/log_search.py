"""Serves ``pod.log_lines``: searches the logs of the selected pods on this node and merges the results.

Only matching lines leave the node. In follow mode, new pods and restarted containers are added as they start. When the
master closes its side of the stream, the logs that are already open are read to their end.
"""

from __future__ import annotations

import contextlib
import datetime as dt
from collections.abc import AsyncIterator, Awaitable, Callable, Iterator, Mapping
from contextlib import AbstractAsyncContextManager
from dataclasses import dataclass

import trio

from orchestr8 import limits
from orchestr8.api.pods.log_lines import (
    LineReader,
    LogLine,
    LogMessage,
    LogNote,
    LogSearch,
    LogSource,
    default_container,
)
from orchestr8.errors import BadRequest, Orchestr8Error
from orchestr8.rpc.log_merge import LogMerger, MergeSource
from orchestr8.rpc.methods import ReplyStream
from orchestr8.rpc.methods.workers import POD_LOG_LINES
from orchestr8.rpc.service import RpcService
from orchestr8.worker.agent.context import AgentContext
from orchestr8.worker.agent.deleted_logs import DeletedLogs, KeptPart
from orchestr8.worker.agent.pods.pod_task import PodTask
from orchestr8.worker.runtime.base import ContainerNotFound, LogOptions

_POLL_SECONDS = 0.25  # for new containers and lines in follow mode, which may cover a hundred logs
_MICROSECOND = 1e-6

_KeptContainers = dict[str, list[KeptPart]]  # the parts of one pod's logs, by container name


@dataclass(frozen=True, slots=True)
class _Log:
    """A log to read. ``tail_lines`` is None for the whole log."""

    source: LogSource
    open: Callable[[LogOptions], AbstractAsyncContextManager[AsyncIterator[bytes]]]
    tail_lines: int | None


def log_search_service(
    context: AgentContext,
    tasks: Mapping[str, PodTask],
    deleted: DeletedLogs,
    wait_for_adoption: Callable[[], Awaitable[None]],
) -> RpcService:
    async def serve(params: LogSearch, stream: ReplyStream[LogMessage]) -> None:
        await wait_for_adoption()
        await _Search(context, tasks, deleted, params, stream).run()

    return RpcService(POD_LOG_LINES.streamed_by(serve))


class _Search:
    def __init__(
        self,
        context: AgentContext,
        tasks: Mapping[str, PodTask],
        deleted: DeletedLogs,
        search: LogSearch,
        stream: ReplyStream[LogMessage],
    ) -> None:
        self._context = context
        self._tasks = tasks
        self._deleted = deleted
        self._search = search
        self._stream = stream
        self._is_wanted = search.pod_filter()
        # If a pod's default container has no log, as after an init container has failed, the other logs are shown.
        self._falls_back = search.deleted and not (search.container or search.all_containers)
        self._merger = LogMerger(hold_seconds=0.0)  # the master does the buffering
        self._known: set[str] = set()  # IDs of containers that are being read, were read, or were skipped

    async def run(self) -> None:
        notes: list[LogNote] = []
        logs = await self._deleted_pod_logs(notes) if self._search.deleted else []
        logs += self._initial_logs(notes)
        await self._announce(*notes)  # even if empty, to signal that this node has started
        async with trio.open_nursery() as nursery:
            for log in logs:
                nursery.start_soon(self._read, log, self._merger.add(is_behind=True))
            nursery.start_soon(self._merger.run, self._send, lambda: self._stream.send(LogMessage(live=True)))
            if self._search.follow:
                await self._follow(nursery)
            self._merger.finish()

    async def _follow(self, nursery: trio.Nursery) -> None:
        following = True
        while following:
            with trio.move_on_after(_POLL_SECONDS):
                async for _ in self._stream:
                    pass
                following = False
            for log in self._new_logs():
                nursery.start_soon(self._read, log, self._merger.add(is_behind=False))

    # -- selecting logs ---------------------------------------------------------------------------------------

    def _containers(self) -> Iterator[tuple[PodTask, str]]:
        """Yield the selected containers of the pods that are assigned to this node."""
        search, assignments = self._search, self._context.assignments()
        if assignments.namespace_uid(search.namespace) not in ("", search.namespace_uid):
            return  # the namespace was deleted and re-created, and this node has not been updated yet
        for task in self._tasks.values():
            pod = task.pod
            is_here = task.name.namespace == search.namespace and not task.is_abandoned
            if is_here and self._is_wanted(task.name.name, pod.metadata.labels):
                default = default_container(pod)
                names = [each.name for each in pod.spec.all_containers if search.wants_container(each.name, default)]
                if self._falls_back and not _started_attempts(task, default):
                    names = [
                        each.name for each in pod.spec.all_containers if _started_attempts(task, each.name)
                    ] or names
                yield from ((task, name) for name in names)

    def _initial_logs(self, notes: list[LogNote]) -> Iterator[_Log]:
        search = self._search
        for task, name in self._containers():
            runs = _started_attempts(task, name)
            self._known.update(runs)
            created = task.pod.metadata.creation_timestamp
            is_new = search.new_since is not None and created is not None and created.timestamp() >= search.new_since
            where = f"container {name!r} in pod {task.name.name!r}"
            if len(runs) > search.previous:
                yield self._log(task, name, runs[-2 if search.previous else -1], None if is_new else search.tail_lines)
            elif search.previous:
                notes.append(LogNote(f"previous terminated {where} not found", BadRequest.code))
            elif not (search.follow or task.is_terminating or task.status.has_finished):
                notes.append(LogNote(f"{where} is waiting to start", BadRequest.code))

    def _new_logs(self) -> list[_Log]:
        runs = {run: (task, name) for task, name in self._containers() for run in _started_attempts(task, name)}
        logs = [self._log(task, name, run, None) for run, (task, name) in runs.items() if run not in self._known]
        self._known = set(runs)
        return logs

    def _log(self, task: PodTask, container: str, container_id: str, tail_lines: int | None) -> _Log:
        source = LogSource(task.name.name, container, self._context.settings.node_name)
        return _Log(source, lambda options: self._context.runtime.logs(container_id, options), tail_lines)

    async def _deleted_pod_logs(self, notes: list[LogNote]) -> list[_Log]:
        await self._stream.send(LogMessage(keeps_whole_logs=True))  # first, because the rest can take a while
        search, node = self._search, self._context.settings.node_name
        kept = await self._deleted.in_namespace(search.namespace_uid)
        readable = {task.name.uid for task, _ in self._containers() if task.observed.containers}
        pods: dict[str, _KeptContainers] = {}
        with_default_log = {run[0].uid for run in kept if run[0].container == run[0].default_container}
        skips_earlier_runs = False
        for run in kept:
            part = run[0]
            is_wanted = part.uid not in readable and self._is_wanted(part.name, part.labels)
            is_fallback = self._falls_back and part.uid not in with_default_log
            if is_wanted and (is_fallback or search.wants_container(part.container, part.default_container)):
                if part.previous == search.previous:
                    pods.setdefault(part.uid, {}).setdefault(part.container, []).extend(run)
                skips_earlier_runs |= part.previous and not search.previous
        if skips_earlier_runs and (search.match or search.level):
            notes.append(LogNote("deleted pods also have logs from before a restart: search them with --previous"))
        chosen = list(reversed(pods.values()))
        if len(chosen) > limits.DELETED_LOGS_READ:
            chosen = [pod for pod in chosen if await self._may_match(pod)] or chosen[:1]
        if len(chosen) > limits.DELETED_LOGS_READ:
            shown = f"showing only the last {limits.DELETED_LOGS_READ} of {len(chosen)} deleted pods on node {node}"
            notes.append(LogNote(f"{shown}: name a pod or narrow the selector to see others"))
        logs = [parts for pod in chosen[: limits.DELETED_LOGS_READ] for parts in pod.values()]
        notes += [
            LogNote(f"the oldest lines of {parts[0].name}/{parts[0].container} were not kept")
            for parts in logs
            if len({part.run for part in parts}) > sum(part.index == 0 for part in parts)
        ]
        return [self._kept_log(parts) for parts in logs]

    async def _may_match(self, pod: _KeptContainers) -> bool:
        """Return whether a deleted pod has a wanted line, so that the others do not count towards the limit."""
        search = self._search
        for parts in pod.values():
            if parts[-1].deleted_at < (search.since or 0.0):
                continue
            if not (search.match or search.level):
                return True
            try:
                if await self._count(self._kept_log(parts), search.since, None):
                    return True
            except Orchestr8Error:
                return True  # reading it again reports the error
        return False

    def _kept_log(self, parts: list[KeptPart]) -> _Log:
        source = LogSource(parts[0].name, parts[0].container, self._context.settings.node_name, deleted=True)
        return _Log(source, lambda _: contextlib.aclosing(self._deleted.read(parts)), self._search.tail_lines)

    # -- reading ----------------------------------------------------------------------------------------------

    async def _read(self, log: _Log, source: MergeSource) -> None:
        await self._announce(log.source)
        try:
            await self._read_lines(log, source)
        except ContainerNotFound:
            pass  # it has just been removed
        except (Orchestr8Error, OSError) as error:
            where = f"{log.source.pod}/{log.source.container}"
            await self._announce(LogNote(f"cannot read the log of {where}: {error}", Orchestr8Error.code))
        finally:
            self._merger.remove(source)

    async def _read_lines(self, log: _Log, source: MergeSource) -> None:
        search, tail_lines, since, skipped = self._search, log.tail_lines, self._search.since, 0
        if (last := search.after.get(f"{log.source.pod}/{log.source.container}")) is not None:
            # The continuation of a long line can start with any timestamp, even an out-of-range one.
            tail_lines, since = None, min(last, self._context.clock.now().timestamp()) + _MICROSECOND
        moment = dt.datetime.fromtimestamp(since, dt.UTC) if since is not None else None
        if tail_lines is not None and (log.source.deleted or (tail_lines and (search.match or search.level))):
            # Counting first reads the log twice, but avoids holding it in memory.
            skipped = max(await self._count(log, since, moment) - tail_lines, 0)
            tail_lines = None
        options = LogOptions(
            follow=search.follow,
            marks_end=True,
            poll_seconds=_POLL_SECONDS,
            tail_lines=tail_lines,
            since=moment,
            timestamps=True,
        )
        reader = LineReader(search, log.source.pod, log.source.container, since)
        async with log.open(options) as chunks:
            async for chunk in chunks:
                lines = reader.feed(chunk)
                await self._merger.put(source, lines[skipped:])
                skipped = max(skipped - len(lines), 0) if chunk else 0
                if not chunk:
                    self._merger.caught_up(source)
        await self._merger.put(source, reader.flush()[skipped:])

    async def _count(self, log: _Log, since: float | None, moment: dt.datetime | None) -> int:
        reader, count = LineReader(self._search, log.source.pod, log.source.container, since), 0
        async with log.open(LogOptions(since=moment, timestamps=True)) as chunks:
            async for chunk in chunks:
                count += len(reader.feed(chunk))
        return count + len(reader.flush())

    async def _send(self, lines: list[LogLine]) -> None:
        await self._stream.send(LogMessage(lines=tuple(lines)))

    async def _announce(self, *events: LogSource | LogNote) -> None:
        await self._stream.send(LogMessage(events=events))


def _started_attempts(task: PodTask, container: str) -> list[str]:
    """Return the IDs of a container's started attempts, oldest first."""
    return [state.id for state in task.observed.logged_attempts(container)]
