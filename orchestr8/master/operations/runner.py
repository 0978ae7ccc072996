"""The leader's one task for long work: it runs each job that the stored state calls for, until it is no longer needed.

A job keeps nothing in memory that it cannot derive again, so a new leader simply starts the same jobs.
"""

from __future__ import annotations

import dataclasses
from collections.abc import Awaitable, Callable, Hashable, Iterable, Sequence
from contextlib import AbstractAsyncContextManager, suppress
from typing import NamedTuple

import trio

from orchestr8.api.operation import OperationSpec
from orchestr8.error_boundary import raising, run_with_restarts
from orchestr8.errors import Expired, Orchestr8Error
from orchestr8.logs import get_logger
from orchestr8.master.apiserver.deps import ApiDeps
from orchestr8.master.apiserver.fairness.executor import run_fairly
from orchestr8.master.operations.automatic import AutomaticRecord, remove_interrupted_records
from orchestr8.master.operations.progress import Progress
from orchestr8.master.operations.turns import TurnLimit, Turns
from orchestr8.master.operations.writes import FencedStore
from orchestr8.master.state.protocols import TransactionProposer
from orchestr8.store.command import Key
from orchestr8.util.retries import Backoff
from orchestr8.util.wakeup import Wakeup, next_tick

_POLL_SECONDS, _BATCH_SECONDS = 5.0, 0.05
_REPORT_EVERY = 20  # identical failures, so that their event does not expire


class LeaderJob(NamedTuple):
    """Work that is needed for as long as its source lists its ``key``.

    ``perform`` is one attempt, which is repeated with ``backoff`` until then. ``report`` receives the message of a
    failure. With ``shown_as``, the job appears as an Operation in ``namespace``.
    """

    key: Hashable
    perform: Callable[[StartedJob], Awaitable[object]]
    namespace: str = ""
    backoff: Backoff = Backoff(1.0, 30.0)
    report: Callable[[str], Awaitable[None]] | None = None
    shown_as: OperationSpec | None = None


class JobSource(NamedTuple):
    """``jobs`` is called periodically, and after a change to one of ``kinds``. ``task`` names the work in the log.

    A source with ``subjects`` has no jobs while the cluster has no object of those kinds, and its code is not loaded.
    """

    task: str
    jobs: Callable[[ApiDeps], Iterable[LeaderJob]]
    kinds: tuple[str, ...] = ()
    subjects: tuple[str, ...] = ()

    def list_jobs(self, deps: ApiDeps) -> Iterable[LeaderJob]:
        is_unused = self.subjects and set(self.subjects).isdisjoint(deps.store.view().kinds())
        return () if is_unused else self.jobs(deps)


class StartedJob:
    """The state of a started job. An attempt that has set ``must_finish`` continues if the job is no longer listed."""

    def __init__(self, job: LeaderJob, turns: Turns) -> None:
        self.job = job
        self.progress = Progress()
        self.failures = 0
        self.must_finish = False
        self.scope = trio.CancelScope()
        self._turns = turns

    def turn(self, *limits: TurnLimit) -> AbstractAsyncContextManager[None]:
        return self._turns.take(self.job.namespace, *limits)


async def run_operations(leadership: TransactionProposer, deps: ApiDeps, sources: Sequence[JobSource]) -> None:
    """Run for one leadership term, until cancelled. Cancellation closes the streams, which stops the nodes' work."""
    deps, turns = dataclasses.replace(deps, store=FencedStore(deps.store, leadership)), Turns()
    await remove_interrupted_records(deps)

    async def follow(source: JobSource) -> None:
        await run_fairly(_SourceRunner(deps, source, turns).run())

    async with trio.open_nursery() as nursery:
        for source in sources:
            nursery.start_soon(run_with_restarts, source.task, follow, source)


class _SourceRunner:
    def __init__(self, deps: ApiDeps, source: JobSource, turns: Turns) -> None:
        self._deps = deps
        self._source = source
        self._turns = turns
        self._changed = Wakeup()
        self._runs: dict[Hashable, StartedJob] = {}

    async def run(self) -> None:
        async with trio.open_nursery() as nursery:
            for kind in self._source.kinds:
                nursery.start_soon(self._watch, Key(kind, "", ""))
            while True:
                jobs = {job.key: job for job in self._source.list_jobs(self._deps)}
                for key, run in self._runs.items():
                    if key not in jobs and not run.must_finish:
                        run.scope.cancel()
                for key, job in jobs.items():
                    if key not in self._runs:
                        self._runs[key] = StartedJob(job, self._turns)
                        nursery.start_soon(self._repeat, self._runs[key])
                    self._runs[key].job = job
                batch_until = trio.current_time() + _BATCH_SECONDS  # so only a burst of changes is delayed
                with trio.move_on_at(next_tick(_POLL_SECONDS)):
                    await self._changed.wait()
                    await trio.sleep_until(batch_until)

    async def _watch(self, topic: Key) -> None:
        while True:
            with suppress(Expired):
                async with self._deps.store.watch(self._deps.store.revision, topic) as changes:
                    self._changed.set()
                    async for _ in changes:
                        self._changed.set()
                        await trio.sleep(_BATCH_SECONDS)  # ``run`` waits this long anyway
            await trio.lowlevel.checkpoint()

    async def _repeat(self, run: StartedJob) -> None:
        job, last_failure = run.job, ""
        record = AutomaticRecord(self._deps, job.namespace, job.shown_as, run.progress) if job.shown_as else None
        with run.scope:
            while True:
                failure = await self._attempt(run, record)
                run.failures = run.failures + 1 if failure else 0
                if failure and (failure != last_failure or run.failures % _REPORT_EVERY == 0):
                    await self._report(run, record, failure)
                last_failure = failure
                if run.must_finish or not failure:  # the attempt has probably ended the need for the job
                    self._changed.set()
                run.must_finish = False
                await trio.sleep(job.backoff.after(run.failures))
        if record is not None:
            await record.close()
        del self._runs[job.key]
        self._changed.set()

    async def _attempt(self, run: StartedJob, record: AutomaticRecord | None) -> str:
        """Return the message of the attempt's failure, or ""."""
        try:
            with raising(Orchestr8Error, self._source.task, job=str(run.job.key)):
                async with trio.open_nursery() as nursery:
                    if record is not None:
                        nursery.start_soon(record.write_progress)
                    result = await run.job.perform(run)
                    nursery.cancel_scope.cancel()
                if record is not None:
                    await record.succeeded(result)
        except Orchestr8Error as error:
            return error.message
        return ""

    async def _report(self, run: StartedJob, record: AutomaticRecord | None, failure: str) -> None:
        get_logger().warning("a job has failed", task=self._source.task, job=str(run.job.key), why=failure)
        with suppress(Orchestr8Error), raising(Orchestr8Error, self._source.task, job=str(run.job.key)):
            if record is not None:
                await record.failed(failure)
            if run.job.report is not None:
                await run.job.report(failure)
