"""The replicated state machine. The same log produces the same state, byte for byte, on every master.

``apply`` returns Results for any input and never raises, because a master that crashed on an entry would crash on it
again at every start. A transaction is validated as a whole before its first write, so it is atomic, and each write gets
its own revision.

A client whose connection broke cannot know whether its write was applied, so it retries. The state therefore remembers
the results of recent commands by request ID. A retry gets the original result and is not applied again. These results,
including their error messages, are covered by the state's digest. Rewording an error that a command can produce would
make masters of different versions diverge.

A restore stages a complete second state (staging.py) and swaps it in with one command, so it takes effect at the same
index on every master, or not at all. Nothing here uses a clock, randomness or I/O: the proposer chooses uids and
timestamps.
"""

from __future__ import annotations

import sys
from collections.abc import Iterable, Iterator, Sequence

import msgspec

from orchestr8 import limits
from orchestr8.api import kinds
from orchestr8.errors import AlreadyExists, BadRequest, Conflict, Invalid, LimitExceeded, NotFound, Orchestr8Error
from orchestr8.store import snapshot, staging
from orchestr8.store.changes import Change, ChangeHistory
from orchestr8.store.command import (
    ABSENT,
    PRESENT,
    REQUEST_ID_CHARS,
    Command,
    Compare,
    Delete,
    Key,
    LeaderClaim,
    Put,
    RaiseLevel,
    Result,
    StageChunk,
    SwapState,
    Txn,
    decode_batch,
    describe,
)
from orchestr8.store.index import ObjectIndex
from orchestr8.store.results import RecentResults
from orchestr8.store.staging import StagedRestore
from orchestr8.store.stored import DecodedCache, StoredObject, from_put
from orchestr8.store.view import View

# Updates may exceed limits.STORE_BYTES by this much, so that a full store remains usable while objects are deleted.
_UPDATE_HEADROOM_BYTES = limits.STORE_BYTES // 8


class State:
    """The objects, and everything else that the log determines.

    ``revision`` is the revision of the last write. ``claim`` is the latest claim number and ``leader`` the master that
    made the claim. ``level`` is the feature level: all masters support the kinds up to it, so those may be written.
    """

    def __init__(self, level: int = 0) -> None:
        self.level = level
        self.revision = 0
        self.claim = 0
        self.leader = ""
        self._index = ObjectIndex()
        self._history = ChangeHistory(0)
        self._decoded = DecodedCache()
        self._results = RecentResults()
        self._fingerprint_sum = 0
        self._staging: StagedRestore | None = None
        self._view: View | None = None  # cached; the index and history are only replaced together with the revision

    # -- writing --------------------------------------------------------------------------------------

    def apply(self, entry: bytes) -> list[Result]:
        """Return one result per command of the entry, in order, or one BadRequest for an entry that is not a batch."""
        try:
            commands = decode_batch(entry)
        except BadRequest as error:
            return [Result(self.revision, error.code, error.message)]
        return [self._apply_once(command) for command in commands]

    def _apply_once(self, command: Command) -> Result:
        request_id = command.request_id
        first = self._results.get(request_id) if request_id else None
        if first is not None:
            return first
        try:
            result = self._execute(command)
        except Orchestr8Error as error:
            result = Result(self.revision, error.code, error.message)
        if request_id and len(request_id) <= REQUEST_ID_CHARS:
            self._results.add(request_id, result)
        return result

    def _execute(self, command: Command) -> Result:
        match command:
            case Txn():
                return self._transact(command)
            case LeaderClaim():
                return self._claim(command)
            case StageChunk():
                return self._stage(command)
            case SwapState():
                return self._swap(command)
            case RaiseLevel():
                return self._raise_level(command)

    def _claim(self, command: LeaderClaim) -> Result:
        _check_request_id(command)
        self.claim += 1
        self.leader = command.master
        self._staging = None  # the restoring master cannot know whether all of its chunks arrived
        return Result(self.revision, claim=self.claim)

    def _stage(self, command: StageChunk) -> Result:
        _check_request_id(command)
        # Any error aborts the restore, so the staged data never has a gap.
        before, self._staging = self._staging, None
        self._staging = staging.add(before, command, self._decoded, self._index.get)
        return Result(self.revision)

    def _swap(self, command: SwapState) -> Result:
        """Replace the objects with the staged ones.

        The remembered results are kept, because those requests must still not be applied twice.
        """
        _check_request_id(command)
        staged, self._staging = self._staging, None
        if staged is None or staged.restore_id != command.restore_id:
            raise Conflict(f"restore {command.restore_id} was ended by a new leader or another restore: start it again")
        dumped = staged.finish(command)
        self._index, self._fingerprint_sum = staged.index, staged.total
        self.revision, self.level = max(self.revision, dumped.revision), max(self.level, dumped.level)
        self._expire_history()
        return Result(self.revision)

    def _raise_level(self, command: RaiseLevel) -> Result:
        _check_request_id(command)
        self.level = max(self.level, command.level)
        return Result(self.revision)

    def _transact(self, txn: Txn) -> Result:
        _check_request_id(txn)
        if txn.claim not in (0, self.claim):
            raise Conflict(f"claim {txn.claim} is no longer the leader's: master {self.leader!r} holds {self.claim}")
        if len(txn.writes) > limits.TXN_WRITES:
            raise LimitExceeded(f"{len(txn.writes)} writes in one transaction: at most {limits.TXN_WRITES}")
        for compare in txn.compares:
            self._check(compare)
        for key, stored in self._prepare(txn.writes):
            self._write(key, stored, txn)
        return Result(self.revision)

    def _check(self, compare: Compare) -> None:
        stored = self._index.get(*compare.key)
        if compare.revision == ABSENT:
            if stored is not None:
                raise AlreadyExists(f"{self._describe(compare.key)} already exists")
        elif stored is None:
            raise NotFound(f"{self._describe(compare.key)} not found")
        elif compare.revision not in (PRESENT, stored.revision):
            raise Conflict(
                f"{self._describe(compare.key)} was changed at revision {stored.revision}, after {compare.revision}: "
                "read the latest version and try again"
            )

    def _prepare(self, writes: Sequence[Put | Delete]) -> list[tuple[Key, StoredObject | None]]:
        """Decode the writes and check them against the limits, so that any error is raised before the first write."""
        prepared: list[tuple[Key, StoredObject | None]] = []
        size: dict[Key, int] = {}
        count, total = self._index.count, self._index.json_bytes
        creates = grows = False
        for revision, write in enumerate(writes, start=self.revision + 1):
            key = write.key
            if key in size:
                before = size[key]
            else:
                existing = self._index.get(*key)
                before = len(existing.json) if existing is not None else 0
            stored = None
            if isinstance(write, Put):
                stored = self._accept(write, revision)
                creates = creates or before == 0
                grows = grows or stored.obj.metadata.deletion_timestamp is None
            elif before == 0:
                raise NotFound(f"{self._describe(key)} not found")
            after = len(stored.json) if stored is not None else 0
            size[key] = after
            total += after - before
            count += (after > 0) - (before > 0)
            prepared.append((key, stored))
        if creates and count > max(limits.STORE_OBJECTS, self._index.count):
            raise LimitExceeded(f"the store holds {self._index.count} objects, its bound: delete some first")
        if total <= limits.STORE_BYTES:
            return prepared
        bound = self.view().capacity.bytes + (0 if creates else _UPDATE_HEADROOM_BYTES)
        if grows and total > max(bound, self._index.json_bytes):
            raise LimitExceeded(f"the store holds {self._index.json_bytes} of {bound} bytes: delete objects first")
        return prepared

    def _accept(self, put: Put, revision: int) -> StoredObject:
        try:
            return from_put(put.key, put.data, revision, self._decoded, self.level)
        except (msgspec.MsgspecError, ValueError, OverflowError, RecursionError) as error:
            raise Invalid(f"{self._describe(put.key)}: {error}") from error

    def _write(self, key: Key, stored: StoredObject | None, txn: Txn) -> None:
        self.revision += 1
        before = self._index.delete(key) if stored is None else self._index.put(stored)
        for each, sign in ((before, -1), (stored, 1)):
            if each is not None:
                self._fingerprint_sum = snapshot.add_fingerprint(self._fingerprint_sum, each, sign)
        if before is not None:
            self._decoded.retire(before)
        if (version := stored or before) is not None:
            key = version.key  # its strings are shared, and the histories keep tens of thousands of keys
        self._history.append(Change(self.revision, key, before, stored, sys.intern(txn.author), txn.unix_millis))

    def _describe(self, key: Key) -> str:
        """Format an object's name for a message.

        A kind above the feature level is formatted as an unknown one, because all masters must produce identical
        results, whether or not they know it.
        """
        return describe(key) if kinds.level_of(key.kind) <= self.level else f'{key.kind} "{key.name}"'

    @property
    def count(self) -> int:
        """Return the number of objects."""
        return self._index.count

    @property
    def json_bytes(self) -> int:
        """Return the size of all objects, as limits.STORE_BYTES counts it."""
        return self._index.json_bytes

    # -- reading --------------------------------------------------------------------------------------

    def view(self) -> View:
        view = self._view
        if view is None or view.revision != self.revision or view.level != self.level:
            view = self._view = View(self._index, self._history, self.revision, self.level)
        return view

    def since(self, revision: int, at_most: int = limits.HISTORY_CHANGES) -> list[Change]:
        """Return the first changes after ``revision``, oldest first. Raises Expired."""
        return self._history.since(revision, at_most)

    def digest(self) -> str:
        """Return a digest that is the same on all masters that applied the same log.

        This is cheap, because the sum of the objects' fingerprints is maintained incrementally.
        """
        staged = self._staging.digest() if self._staging is not None else b""
        return snapshot.state_digest(
            self.revision, self.claim, self.leader, self._fingerprint_sum, [self._results.encoded], staged, self.level
        )

    # -- snapshots ------------------------------------------------------------------------------------

    def dump(self) -> Iterator[bytes]:
        """Return a point-in-time dump of the state in chunks.

        Later changes do not affect it, so the chunks may be consumed lazily or in a thread.
        """
        if self._staging is None:
            return self._chunks(None)
        return self._chunks((self._staging.restore_id, list(self._staging.chunks)), self._staging.digest())

    def dump_for_backup(self) -> Iterator[bytes]:
        """Return the same chunks as ``dump``, without the data that a restore has staged."""
        return self._chunks(None)

    def _chunks(self, staged: tuple[str, list[bytes]] | None, staged_digest: bytes = b"") -> Iterator[bytes]:
        """Copy the references now, and defer the expensive work until the first chunk is requested."""
        objects, requests = self._index.all_objects(), self._results.split(snapshot.OBJECTS_PER_CHUNK)
        revision, claim, leader, total, level = (
            self.revision,
            self.claim,
            self.leader,
            self._fingerprint_sum,
            self.level,
        )

        def chunks() -> Iterator[bytes]:
            results = (part for _, part in requests)
            state_digest = snapshot.state_digest(revision, claim, leader, total, results, staged_digest, level)
            yield from snapshot.write(
                snapshot.DumpHead(revision, claim, leader, state_digest, level=level), objects, requests, staged
            )

        return chunks()

    @classmethod
    def load(cls, chunks: Iterable[bytes]) -> State:
        """Return the state that ``dump`` wrote. Raises CorruptState for damaged, missing or unexpected chunks."""
        loader = StateLoader()
        for chunk in chunks:
            loader.feed(chunk)
        return loader.finish()

    @classmethod
    def copy_of(cls, view: View, level: int) -> State:
        """Return a scratch state with the latest objects of ``view``. Its digest is not comparable with others."""
        state = cls(level)
        state._index, state.revision, state._history = view.copy_index(), view.revision, ChangeHistory(view.revision)
        return state

    def begin_new_history(self) -> None:
        """Prepare a recovered or restored state to be the initial state of a new log.

        The results of claims are dropped, because their request IDs contain terms that the new log may reuse.
        """
        self._expire_history()
        results, self._results = self._results, RecentResults()
        for request_id, result in results:
            if not result.claim:
                self._results.add(request_id, result)

    def _expire_history(self) -> None:
        """Jump past every revision that a client may hold, so that all watches expire and all clients list again."""
        self.revision += limits.RESTORE_REVISIONS
        self._history = ChangeHistory(self.revision)


class StateLoader:
    """Builds a state chunk by chunk. A chunk takes a few milliseconds, so a running master yields between chunks.

    ``base`` is the state that will be replaced. Objects that are identical in both are shared to save memory.
    """

    def __init__(self, base: State | None = None) -> None:
        self._state = state = State()
        known = base._index.get if base is not None else None
        if base is not None:
            state._decoded = base._decoded
        self._reader = snapshot.DumpReader(
            state._decoded, self._add_object, state._results.add, self._restage, known=known
        )

    def feed(self, chunk: bytes) -> None:
        """Decode the next chunk. Raises CorruptState."""
        self._reader.feed(chunk)

    def finish(self) -> State:
        """Return the state. Raises CorruptState if chunks are missing or the digest does not match."""
        head, state = self._reader.finish(), self._state
        state.revision, state.claim, state.leader, state.level = head.revision, head.claim, head.leader, head.level
        state._history = ChangeHistory(head.revision)
        snapshot.verify(head, state.digest())
        return state

    def _add_object(self, stored: StoredObject) -> None:
        self._state._index.put(stored)
        self._state._fingerprint_sum = snapshot.add_fingerprint(self._state._fingerprint_sum, stored)

    def _restage(self, restore_id: str, chunk: bytes) -> None:
        state = self._state
        stage = StageChunk("", restore_id, len(state._staging.chunks) if state._staging is not None else 0, chunk)
        state._staging = staging.add(state._staging, stage, state._decoded, state._index.get)


def _check_request_id(command: Command) -> None:
    if len(command.request_id) > REQUEST_ID_CHARS:
        raise BadRequest(f"request id of {len(command.request_id)} characters: at most {REQUEST_ID_CHARS}")
