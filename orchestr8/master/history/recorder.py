"""Record the history from the store's changes, persist it, and fetch missed entries from other masters.

Writes never wait for the history. The store's list of recent changes serves as the queue. Changes that drop out of that
list before they are read, or that precede a snapshot sent to this master, form a gap.
"""

from __future__ import annotations

from collections.abc import AsyncIterator, Awaitable, Callable, Iterator
from contextlib import suppress

import msgspec
import trio

from orchestr8 import limits
from orchestr8.error_boundary import ErrorBoundary
from orchestr8.errors import CorruptState, Expired, Orchestr8Error, Unavailable
from orchestr8.logs import get_logger
from orchestr8.master.history.entry import DELETED
from orchestr8.master.history.file import Batch, Gap, HistoryFile, decoded, encoded
from orchestr8.master.history.ledger import NOTE_BOUNDS, REVISION_BOUNDS, Ledger, retention_cutoff_millis
from orchestr8.master.history.revisions import revision_of
from orchestr8.master.history.scratch import is_scratch
from orchestr8.master.history.timeline_notes import note_of
from orchestr8.master.state.protocols import MasterStreams, NodeStore
from orchestr8.raft.files.disk import Disk
from orchestr8.rpc.methods import ReplyStream, RpcStream
from orchestr8.rpc.service import MASTERS, RpcService
from orchestr8.store.command import Key
from orchestr8.store.view import Change
from orchestr8.util.clock import Clock
from orchestr8.util.retries import Backoff

_GATHER_SECONDS = 0.25
_CHANGES_AT_ONCE, _BYTES_AT_ONCE = 256, 512 * limits.KIB  # a few milliseconds of work
_WRITE_SECONDS = 1.0  # minimum interval between writes; after a crash, unwritten entries are replayed from the log
_WRITE_RETRY_SECONDS = 30.0
_EXPIRE_SECONDS = 6 * 3600
_FETCH_SECONDS = 60.0
_FETCH_BACKOFF = Backoff(_WRITE_SECONDS, 60.0)
_MAX_GAPS = 16
_SLACK_BYTES = 4 * limits.MIB


class _FetchParams(msgspec.Struct, frozen=True):
    after: int
    until: int


HISTORY_ENTRIES = RpcStream[_FetchParams, None, bytes]("history.entries", MASTERS)


class History:
    """The ``revisions`` and ``notes`` of all writes up to ``revision``, except for those in ``gaps``.

    Without a ``disk`` there is no need to call ``run``: each ``catch_up`` reads the changes that the store still has.
    """

    def __init__(self, store: NodeStore, clock: Clock, disk: Disk | None) -> None:
        self._store = store
        self._clock = clock
        self._file = HistoryFile(disk) if disk is not None else None
        self._loaded = trio.Event()
        self._unwritten = trio.Event()
        self._has_gaps = trio.Event()
        self._writing = trio.Lock()
        self._reset()
        if disk is None:
            self._loaded.set()

    def _reset(self) -> None:
        self.revisions, self.notes = Ledger(REVISION_BOUNDS), Ledger(NOTE_BOUNDS)
        self.revision = 0
        self.gaps: list[Gap] = []
        self._written: int | None = None  # the last revision in the file, or None if it must be rewritten

    async def catch_up(self) -> None:
        """Record every write that the store has applied so far."""
        await self._loaded.wait()
        goal = self._store.revision
        while self.revision < min(goal, self._store.revision):
            view = self._store.view()
            if self.revision < view.oldest_revision:
                self._add_gap(self.revision, view.oldest_revision)
                self.revision = view.oldest_revision
            size_bytes = 0
            for change in view.changes_since(self.revision, _CHANGES_AT_ONCE):
                self._record(change)
                size_bytes += sum(len(each.json) for each in (change.before, change.after) if each is not None)
                if size_bytes > _BYTES_AT_ONCE:
                    break
            await trio.lowlevel.checkpoint()

    async def deleted_version(self, key: Key) -> bytes:
        await self.catch_up()
        entries = self.revisions.of(key)
        return entries[-1].before if entries and entries[-1].reason == DELETED else b""

    async def run(self, others: MasterStreams) -> None:
        """Maintain the history until cancelled."""
        await self._load()
        try:
            async with trio.open_nursery() as nursery:
                nursery.start_soon(self._follow)
                nursery.start_soon(self._write_loop)
                nursery.start_soon(self._expire)
                await self._drop_if_ahead()
                await self._fill_gaps(others)
        finally:
            with trio.move_on_after(_WRITE_SECONDS, shield=True), suppress(OSError):
                await self._write()

    async def reencrypt(self, outdated: Callable[[], Awaitable[list[str]]]) -> None:
        """Rewrite the file if it is ``outdated``, so that it no longer needs an older key. Raises OSError."""
        await self._loaded.wait()
        async with self._writing:  # a write in progress may still be using the older key
            if await outdated():
                self._schedule_rewrite()
        await self._write()

    def service(self) -> RpcService:
        return RpcService(HISTORY_ENTRIES.streamed_by(self._serve))

    # -- the store ------------------------------------------------------------------------------------

    async def _follow(self) -> None:
        while True:
            await self.catch_up()
            with suppress(Expired):
                async with self._store.watch(self.revision) as changes:
                    await self._skip_leases(changes)
            await trio.sleep(_GATHER_SECONDS)

    async def _skip_leases(self, changes: AsyncIterator[list[Change]]) -> None:
        """Wait for a change that may need recording. Lease renewals, the only writes of a quiet cluster, never do."""
        while True:
            batch = await anext(changes)
            if batch[0].revision != self.revision + 1 or any(each.key.kind != "Lease" for each in batch):
                return
            self.revision = batch[-1].revision

    def _record(self, change: Change) -> None:
        self.revision = change.revision
        if not change.unix_millis:
            return  # the log entry has no time and no author
        with ErrorBoundary("recording a write in the history", key=change.key) as boundary:
            revision, note = revision_of(change), note_of(change)
            if (revision or note) and (stored := change.after or change.before) and is_scratch(stored.obj):
                revision, note = None, note if note and note.is_warning else None  # a failed migration matters
            entries = (self.revisions, revision), (self.notes, note)
        if boundary.message:
            return
        for ledger, entry in entries:
            if entry is not None:
                ledger.add(ledger.linked(entry) if entry.before or entry.after else entry)
                self._unwritten.set()

    async def _drop_if_ahead(self) -> None:
        """Discard the history if it is ahead of the cluster, which means that it belongs to an earlier cluster."""
        recorded = self.revision
        while True:
            with suppress(Unavailable):
                if await self._store.read_barrier() < recorded:
                    self._reset()
                    self._unwritten.set()
                    await self.catch_up()
                return
            await trio.sleep(_WRITE_SECONDS)

    async def _expire(self) -> None:
        while True:
            oldest = retention_cutoff_millis(self._clock.settled_now())
            has_expired = False
            while self.revisions.expire_some(oldest) or self.notes.expire_some(oldest):
                has_expired = True
                await trio.lowlevel.checkpoint()
            if has_expired:
                self._schedule_rewrite()
            await trio.sleep(_EXPIRE_SECONDS)

    # -- the disk -------------------------------------------------------------------------------------

    async def _load(self) -> None:
        assert self._file is not None
        try:
            payloads, is_complete = await self._file.read(), True
            # An interrupted write leaves batches without a revision. The log or another master supplies them again.
            while payloads and not decoded(payloads[-1]).revision:
                payloads.pop()
                is_complete = False
            for batch in map(decoded, payloads):
                await self._merge(batch)
                if batch.revision:
                    self.revision, self.gaps = batch.revision, batch.gaps
            self._written = self.revision if is_complete else None
        except (OSError, CorruptState) as error:
            get_logger().warning(
                "cannot read the history file; fetching the history from other masters", why=str(error)
            )
            self._reset()
        self._loaded.set()

    async def _merge(self, batch: Batch) -> None:
        self.revisions.merge(batch.revisions)
        self.notes.merge(batch.notes)
        await trio.lowlevel.checkpoint()

    async def _write_loop(self) -> None:
        while True:
            await self._unwritten.wait()
            try:
                await self._write()
                await trio.sleep(_WRITE_SECONDS)
            except OSError as error:
                get_logger().warning(
                    "cannot write the history file; keeping the history in memory only", why=str(error)
                )
                await trio.sleep(_WRITE_RETRY_SECONDS)

    def _schedule_rewrite(self) -> None:
        self._written = None
        self._unwritten.set()

    async def _write(self) -> None:
        async with self._writing:
            if self._file is None or not self._unwritten.is_set():
                return
            self._unwritten = trio.Event()
            written, self._written = self._written, self.revision
            compact_at_bytes = (self.revisions.size_bytes + self.notes.size_bytes) * 3 // 2 + _SLACK_BYTES
            try:
                if written is None or not 0 < self._file.size_bytes <= compact_at_bytes:
                    await self._file.replace(self._batches(0, self.revision))
                else:
                    await self._file.append(self._batches(written, self.revision))
            except BaseException:
                self._schedule_rewrite()
                raise

    def _batches(self, after: int, until: int) -> Iterator[bytes]:
        revisions, notes = self.revisions.between(after, until), self.notes.between(after, until)
        return encoded(revisions, notes, self.revision, list(self.gaps))

    # -- other masters --------------------------------------------------------------------------------

    def _add_gap(self, after: int, until: int) -> None:
        if len(self.gaps) >= _MAX_GAPS:
            after = self.gaps.pop()[0]
        self.gaps.append((after, until))
        self._has_gaps.set()

    async def _fill_gaps(self, others: MasterStreams) -> None:
        """Fill gaps from other masters. A gap closes once one master had all of it, or all masters have responded."""
        asked: dict[Gap, set[str]] = {}
        pause_seconds = _WRITE_SECONDS
        while True:
            if not self.gaps:
                await self._has_gaps.wait()
                self._has_gaps, pause_seconds = trio.Event(), _WRITE_SECONDS
            asked = {gap: asked.get(gap, set()) for gap in self.gaps}
            for gap, answered in asked.items():
                for master in sorted(set(others.names()) - answered):
                    with suppress(Orchestr8Error, trio.TooSlowError), trio.fail_after(_FETCH_SECONDS):
                        if await self._fetch(master, gap, others):
                            answered.update(others.names())
                            break
                        answered.add(master)
                if answered.issuperset(others.names()) and gap in self.gaps:
                    self.gaps.remove(gap)
            if self.gaps:
                await trio.sleep(pause_seconds)
                pause_seconds = _FETCH_BACKOFF.following(pause_seconds)

    async def _fetch(self, master: str, gap: Gap, others: MasterStreams) -> bool:
        """Fetch the master's entries for the gap, and return whether they cover it completely."""
        after, until = gap
        batch, has_merged = Batch([], []), False
        try:
            async with HISTORY_ENTRIES.open_on(others, master, _FetchParams(after, until)) as stream:
                async for payload in stream:
                    batch = decoded(payload)
                    has_merged |= bool(batch.revisions or batch.notes)
                    await self._merge(batch)
        finally:
            if has_merged:
                self._schedule_rewrite()
        if batch.revision < until:
            raise Unavailable(f"master {master} has not reached this revision yet")
        return not any(start < until and after < end for start, end in batch.gaps)

    async def _serve(self, wanted: _FetchParams, stream: ReplyStream[bytes]) -> None:
        await self.catch_up()
        for payload in self._batches(wanted.after, wanted.until):
            await stream.send(payload)
