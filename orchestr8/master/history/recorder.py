"""Follow the store, keep the history in memory and on disk, and fetch from other masters what this one has missed.

No write waits for any of this. The store's own list of recent changes is the queue; what falls out of it before it is
read, or lies before a snapshot that this master was sent, is a gap.
"""

from __future__ import annotations

from collections.abc import Awaitable, Callable
from contextlib import suppress
from typing import Any

import msgspec
import trio

from orchestr8 import limits
from orchestr8.clock import Clock
from orchestr8.errors import CorruptState, Expired, Forbidden, Orchestr8Error, Unavailable
from orchestr8.logs import get_logger
from orchestr8.master.history.file import Batch, Gap, HistoryFile, decoded, encoded
from orchestr8.master.history.ledger import NOTE_BOUNDS, REVISION_BOUNDS, Ledger, oldest_kept_millis
from orchestr8.master.history.notes import note_of
from orchestr8.master.history.revisions import revision_of
from orchestr8.master.protocols import MasterStreams, NodeStore
from orchestr8.raft.files.disk import Disk
from orchestr8.rpc.service import MASTERS, MessageStream, RpcPeer, RpcService
from orchestr8.store.view import Change

_FETCH = "history.entries"
_GATHER_SECONDS = 0.25
_CHANGES_AT_ONCE = 256  # some milliseconds
_WRITE_SECONDS = 1.0  # between two writes; after a crash the log brings back what was not written
_WRITE_AGAIN_SECONDS = 30.0
_EXPIRE_SECONDS = 6 * 3600
_FETCH_SECONDS = 60.0
_FETCH_AGAIN_SECONDS_MAX = 60.0
_GAPS = 16
_SLACK_BYTES = 4 * limits.MIB


class _FetchParams(msgspec.Struct, frozen=True):
    after: int
    until: int


class History:
    """Hold the ``revisions`` and ``notes`` of the writes up to ``revision``, except for those in ``gaps``.

    Without a ``disk`` there is nothing to ``run``: each ``catch_up`` reads what the store still has.
    """

    def __init__(self, store: NodeStore, clock: Clock, disk: Disk | None) -> None:
        self._store = store
        self._clock = clock
        self._file = HistoryFile(disk) if disk is not None else None
        self._loaded = trio.Event()
        self._unwritten = trio.Event()
        self._has_gaps = trio.Event()
        self._writing = trio.Lock()
        self._forget()
        if disk is None:
            self._loaded.set()

    def _forget(self) -> None:
        self.revisions, self.notes = Ledger(REVISION_BOUNDS), Ledger(NOTE_BOUNDS)
        self.revision = 0
        self.gaps: list[Gap] = []
        self._written: int | None = None  # the revision that the file has reached; None: it must be written anew

    async def catch_up(self) -> None:
        """Take in every write that the store has applied so far."""
        await self._loaded.wait()
        goal = self._store.revision
        while self.revision < min(goal, self._store.revision):
            view = self._store.view()
            if self.revision < view.oldest_revision:
                self._add_gap(self.revision, view.oldest_revision)
                self.revision = view.oldest_revision
            for change in view.changes_since(self.revision, _CHANGES_AT_ONCE):
                self._record(change)
            await trio.lowlevel.checkpoint()

    async def run(self, others: MasterStreams) -> None:
        """Keep the history until cancelled."""
        await self._load()
        try:
            async with trio.open_nursery() as nursery:
                nursery.start_soon(self._follow)
                nursery.start_soon(self._keep_written)
                nursery.start_soon(self._expire)
                await self._drop_if_ahead()
                await self._fill_gaps(others)
        finally:
            with trio.move_on_after(_WRITE_SECONDS, shield=True), suppress(OSError):
                await self._write()

    async def reencrypt(self, outdated: Callable[[], Awaitable[list[str]]]) -> None:
        """Write the file anew if it is ``outdated``, so that it needs no older key any more. Raises OSError."""
        await self._loaded.wait()
        async with self._writing:  # a file that is being written may have the older key too
            if await outdated():
                self._write_anew_soon()
        await self._write()

    def service(self) -> RpcService:
        return RpcService(streams={_FETCH: self._serve}, roles=(MASTERS,))

    # -- the store ------------------------------------------------------------------------------------

    async def _follow(self) -> None:
        while True:
            await self.catch_up()
            with suppress(Expired):
                async with self._store.watch(self.revision) as changes:
                    await anext(changes)
            await trio.sleep(_GATHER_SECONDS)

    def _record(self, change: Change) -> None:
        self.revision = change.revision
        if not change.unix_millis:
            return  # a master of an older version proposed it, and nobody knows when or for whom
        try:
            entries = (self.revisions, revision_of(change)), (self.notes, note_of(change))
        except Exception as error:  # noqa: BLE001 - every master reads this write, and would at each start again
            get_logger().error("a write is missing in the history", key=change.key, exc_info=error)
            return
        for ledger, entry in entries:
            if entry is not None:
                ledger.add(entry)
                self._unwritten.set()

    async def _drop_if_ahead(self) -> None:
        """Start afresh if the file tells of writes that the cluster does not have: it is that of an earlier cluster."""
        recorded = self.revision
        while True:
            with suppress(Unavailable):
                if await self._store.read_barrier() < recorded:
                    self._forget()
                    self._unwritten.set()
                    await self.catch_up()
                return
            await trio.sleep(_WRITE_SECONDS)

    async def _expire(self) -> None:
        while True:
            oldest = oldest_kept_millis(self._clock.now())
            if self.revisions.expire(oldest) | self.notes.expire(oldest):
                self._write_anew_soon()
            await trio.sleep(_EXPIRE_SECONDS)

    # -- the disk -------------------------------------------------------------------------------------

    async def _load(self) -> None:
        assert self._file is not None
        unfinished: list[Batch] = []  # of a write that was interrupted; the log or another master brings them again
        try:
            for payload in await self._file.read():
                unfinished.append(last := decoded(payload))
                if last.revision:
                    for batch in unfinished:
                        self.revisions.merge(batch.revisions)
                        self.notes.merge(batch.notes)
                        await trio.lowlevel.checkpoint()
                    self.revision, self.gaps, unfinished = last.revision, last.gaps, []
            self._written = None if unfinished else self.revision
        except (OSError, CorruptState) as error:
            get_logger().warning("the history on this disk is lost; other masters are asked for it", why=str(error))
            self._forget()
        self._loaded.set()

    async def _keep_written(self) -> None:
        while True:
            await self._unwritten.wait()
            try:
                await self._write()
                await trio.sleep(_WRITE_SECONDS)
            except OSError as error:
                get_logger().warning("the history cannot be written, and is in memory only", why=str(error))
                await trio.sleep(_WRITE_AGAIN_SECONDS)

    def _write_anew_soon(self) -> None:
        self._written = None
        self._unwritten.set()

    async def _write(self) -> None:
        async with self._writing:
            if self._file is None or not self._unwritten.is_set():
                return
            self._unwritten = trio.Event()
            written, self._written = self._written, self.revision
            worthwhile_bytes = (self.revisions.size_bytes + self.notes.size_bytes) * 3 // 2 + _SLACK_BYTES
            try:
                if written is None or not 0 < self._file.size_bytes <= worthwhile_bytes:
                    await self._file.replace(self._batch(0, self.revision))
                else:
                    await self._file.append(self._batch(written, self.revision))
            except BaseException:
                self._write_anew_soon()
                raise

    def _batch(self, after: int, until: int) -> Batch:
        revisions, notes = (
            [entry for entry in ledger.after(after) if entry.revision <= until]
            for ledger in (self.revisions, self.notes)
        )
        return Batch(revisions, notes, self.revision, list(self.gaps))

    # -- other masters --------------------------------------------------------------------------------

    def _add_gap(self, after: int, until: int) -> None:
        if len(self.gaps) >= _GAPS:
            after = self.gaps.pop()[0]
        self.gaps.append((after, until))
        self._has_gaps.set()

    async def _fill_gaps(self, others: MasterStreams) -> None:
        """Close each gap when one master had all of it, or when all have given what they had."""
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
                pause_seconds = min(2 * pause_seconds, _FETCH_AGAIN_SECONDS_MAX)

    async def _fetch(self, master: str, gap: Gap, others: MasterStreams) -> bool:
        """Take what the master has of the gap, and return whether that is all there is."""
        after, until = gap
        try:
            async with others.open_stream(master, _FETCH, msgspec.to_builtins(_FetchParams(after, until))) as stream:
                batches = [decoded(payload) async for payload in stream]
        except Forbidden:
            return False  # it runs an older version, which has never heard of the method
        revisions = [entry for batch in batches for entry in batch.revisions]
        notes = [entry for batch in batches for entry in batch.notes]
        if revisions or notes:
            self.revisions.merge(revisions)
            self.notes.merge(notes)
            self._write_anew_soon()
        if batches[-1].revision < until:
            raise Unavailable(f"master {master} has not come so far")
        return not any(start < until and after < end for start, end in batches[-1].gaps)

    async def _serve(self, _peer: RpcPeer, params: Any, stream: MessageStream) -> None:
        wanted = msgspec.convert(params, _FetchParams)
        await self.catch_up()
        for payload in encoded(self._batch(wanted.after, wanted.until)):
            await stream.send(payload)
