"""Sync each source while this master is the leader, at the source's interval and on request."""

from __future__ import annotations

import contextlib
import dataclasses
from collections.abc import Callable, Mapping, Sequence
from dataclasses import dataclass, field

import msgspec
import trio

from orchestr8 import limits
from orchestr8.error_boundary import ErrorBoundary, raising
from orchestr8.errors import Conflict, Orchestr8Error
from orchestr8.logs import get_logger
from orchestr8.master.apiserver.deps import ApiDeps
from orchestr8.master.apiserver.record_changes import wait_records_changed
from orchestr8.master.operations.writes import FencedStore
from orchestr8.master.sources import git, record, sync
from orchestr8.master.sources.branches import record_branches, record_outcomes, release_if_new
from orchestr8.master.sources.reader import AccessLost, SourceReader
from orchestr8.master.sources.record import Source, SourceFailure, SourceStatus
from orchestr8.master.sources.sealed_errors import with_sealed_error
from orchestr8.master.sources.turns import ShareTurn, SyncTurns
from orchestr8.master.state.protocols import TransactionProposer
from orchestr8.master.state.record_keys import SOURCE_PREFIX
from orchestr8.util.clock import to_seconds
from orchestr8.util.retries import Backoff

_SEE_LOG = "journalctl -u orchestr8-master  # on the leader"


@dataclass(slots=True)
class _Task:
    scope: trio.CancelScope = field(default_factory=trio.CancelScope)
    woken: trio.Event = field(default_factory=trio.Event)


async def run_sources(
    leadership: TransactionProposer, deps: ApiDeps, read_commit: git.ReadCommit, ranges: Sequence[str]
) -> None:
    """Run one task per source until cancelled. A task stops immediately if its source is removed or replaced,
    and starts again if the owner's groups change.

    ``ranges`` are the pod and Service CIDRs.
    """
    tasks: dict[str, _Task] = {}  # by source ID
    readers: dict[str, SourceReader] = {}
    turns = SyncTurns()

    async def follow(source: Source, task: _Task, runner: _Runner) -> None:
        with task.scope:
            while True:
                async with turns.take(source.namespace) as share_turn:
                    await runner.run_once(share_turn)
                await trio.sleep(limits.SOURCE_PAUSE_SECONDS)
                task.woken = trio.Event()
                with trio.move_on_after(
                    (runner.backoff_seconds or source.spec.every_seconds) - limits.SOURCE_PAUSE_SECONDS
                ):
                    if not _is_sync_requested(record.read(deps.store.view(), source.key)):
                        await task.woken.wait()

    async with trio.open_nursery() as nursery:
        nursery.start_soon(record_outcomes, _fenced(leadership, deps))
        while True:
            view = deps.store.view()
            sources = {each.id: each for each in record.all_sources(view)}
            owners = {each.id: each.owner for each in sources.values()}
            for removed in [each for each in tasks if owners.get(each) != readers[each].source.owner]:
                tasks.pop(removed).scope.cancel()
                del readers[removed]
            for source in sources.values():
                if source.id not in tasks:
                    reader = readers[source.id] = SourceReader(deps, source, read_commit, ranges)
                    runner = _Runner(leadership, deps, reader, readers)
                    nursery.start_soon(follow, source, tasks.setdefault(source.id, _Task()), runner)
                elif _is_sync_requested(source):
                    tasks[source.id].woken.set()
            await wait_records_changed(deps.store, view.revision, SOURCE_PREFIX)


def _fenced(leadership: TransactionProposer, deps: ApiDeps) -> ApiDeps:
    return dataclasses.replace(deps, store=FencedStore(deps.store, leadership))


def _is_sync_requested(source: Source | None) -> bool:
    return source is not None and source.requested > source.status.answered


class _Runner:
    """Syncs one source and writes its status. ``backoff_seconds`` is 0 unless the last sync had an unexpected error."""

    def __init__(
        self, leadership: TransactionProposer, deps: ApiDeps, reader: SourceReader, readers: Mapping[str, SourceReader]
    ) -> None:
        self.backoff_seconds = 0.0
        self._leadership = leadership
        self._deps = deps
        self._source = reader.source
        self._reader = reader
        self._synchronizer = sync.Synchronizer(deps, reader, readers)

    async def run_once(self, share_turn: ShareTurn) -> None:
        """Sync the source. Users control repositories, so a bug triggered here must not crash leader after leader."""
        source = self._current()
        if source is None:
            return
        try:
            with raising(Orchestr8Error, "a sync", source=source.full_name):
                await self._report(source, await self._sync(source, share_turn))
            self.backoff_seconds = 0.0
        except Orchestr8Error as error:
            get_logger().warning("source sync failed", source=source.full_name, why=error.message)
            backoff = Backoff(limits.SOURCE_RETRY_SECONDS, limits.SOURCE_RETRY_SECONDS_MAX)
            self.backoff_seconds = backoff.following(self.backoff_seconds)
            with ErrorBoundary("a source's status", None, source=source.full_name):  # the write may be what failed
                await self._report(source, self._failed(SourceFailure(error.message, _SEE_LOG)))

    async def _sync(self, source: Source, share_turn: ShareTurn) -> SourceStatus:
        try:
            if source.application is not None:
                commit = await self._reader.newest_object_id()
                await release_if_new(_fenced(self._leadership, self._deps), source, commit)
                await record_branches(_fenced(self._leadership, self._deps), source, self._reader.matching_branches)
                return msgspec.structs.replace(source.status, error="", remedy="")
            return await self._synchronizer.run(source.status, lambda status: self._save(lambda _: status), share_turn)
        except SourceFailure as failure:
            return self._failed(failure)

    async def _report(self, source: Source, status: SourceStatus) -> None:
        status = with_sealed_error(self._deps.store.view(), source, status)
        since = (status.failing_since or to_seconds(self._deps.clock.now())) if status.error else None
        answered = min(source.requested, source.status.answered + 1)
        with contextlib.suppress(Orchestr8Error):  # the next sync gets the same result and retries the write
            await self._save(lambda _: msgspec.structs.replace(status, failing_since=since, answered=answered))

    def _failed(self, failure: SourceFailure) -> SourceStatus:
        status = (self._current() or self._source).status
        stopped = isinstance(failure, AccessLost)
        remedy = record.application_remedy(failure.remedy) if self._source.application else failure.remedy
        return msgspec.structs.replace(status, error=failure.cause, remedy=remedy, stopped=stopped)

    def _current(self) -> Source | None:
        source = record.read(self._deps.store.view(), self._source.key)
        return source if source is not None and source.id == self._source.id else None

    async def _save(self, change: Callable[[SourceStatus], SourceStatus]) -> None:
        """Write the status if it has changed. Retry on conflict, since a sync request may update the record too."""
        while (source := self._current()) is not None:
            status = change(source.status)
            if status == source.status:
                return
            changed = msgspec.structs.replace(source, status=status)
            with contextlib.suppress(Conflict):
                await self._leadership.propose(record.write(self._deps.store.view(), changed, self._deps.names.uid()))
                return
            await trio.sleep(0.1)
