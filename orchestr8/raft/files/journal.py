"""The write-ahead log. Changes that pysyncobj makes become records, which are flushed in blocks.

A segment file is a sequence of blocks (blocks.py), and each block contains msgpack records:

    entry | truncate from index | term and vote | restart at (index, term) after a snapshot

Each segment starts with a header that repeats the current log position, term and vote, so that old segments can be
deleted whole. Nothing is ever rewritten in place. This module does no I/O: ``recover`` takes bytes and ``take_block``
returns bytes.
"""

from __future__ import annotations

import datetime as dt
import enum
from collections.abc import Sequence
from dataclasses import dataclass
from pathlib import Path
from typing import Any

import msgpack

from orchestr8 import limits
from orchestr8.errors import CorruptState
from orchestr8.raft.files import blocks
from orchestr8.raft.files.blocks import BROKEN
from orchestr8.raft.files.log import LogEntries

FORMAT = 1
PREFIX = "wal-"


class RecordType(enum.IntEnum):
    HEAD = 0
    ENTRY = 1
    CUT = 2
    VOTE = 3
    RESTART = 4


def segment_name(number: int) -> str:
    return f"{PREFIX}{number:016d}"


@dataclass(frozen=True, slots=True)
class Block:
    """Bytes that must be durable before any message that depends on them is sent.

    ``position`` is the number of records up to the end of the block.
    """

    segment: str
    offset: int
    data: bytes
    position: int


class Journal(LogEntries):
    """Implements pysyncobj's journal interface on the in-memory log, and prepares the blocks that persist it."""

    def __init__(self, index: int = 1, term: int = 0) -> None:
        """Start an empty journal, without files, for a log that continues after (index, term)."""
        super().__init__(index, term)
        self.term = term
        self.vote: str | None = None
        self.position = 0  # record count; a held message is sent once durable_position reaches its position
        self.durable_position = 0
        self.durable_index = index
        self.segment = 0  # 0: there is no file yet
        self.offset = 0
        self._closed: list[tuple[int, int, int]] = []  # older segments: number, last log index, size in bytes
        self._pending: list[bytes] = []
        self._bytes_pending = 0
        self._taken: Block | None = None
        self._taken_end = index
        self._taken_head = self._durable_head = self._current_head()

    # -- called by pysyncobj -------------------------------------------------------------------------------
    def add(self, command: bytes, idx: int, term: int) -> None:
        self._append(command, idx, term)
        self._record(RecordType.ENTRY, idx, term, command)

    def deleteEntriesFrom(self, entryFrom: int) -> None:
        """Remove uncommitted entries that conflict with a new leader's. ``entryFrom`` is relative to the base."""
        if entryFrom < 1:
            raise CorruptState("cannot truncate the log below its base")
        index = min(self.base_index + entryFrom, self.last_index + 1)
        self._cut(index)
        self.durable_index = min(self.durable_index, index - 1)
        self._taken_end = min(self._taken_end, index - 1)
        self._record(RecordType.CUT, index)

    def setCurrentTerm(self, term: int, votedForNodeId: str | None) -> None:
        if (term, votedForNodeId) == (self.term, self.vote):
            return
        self.term, self.vote = term, votedForNodeId
        self._record(RecordType.VOTE, term, votedForNodeId)

    def __getitem__(self, item: Any) -> Any:
        return self._log[item]

    def __len__(self) -> int:
        return len(self._log)

    def getCurrentTerm(self) -> int:
        return self.term

    def getVotedForNodeId(self) -> str | None:
        return self.vote

    def getRaftCommitIndex(self) -> int:
        # Only the base is known to be committed; the leader supplies the real commit index. A stored index could be
        # ahead of a log whose last write was torn.
        return self.base_index

    def setRaftCommitIndex(self, raftCommitIndex: int) -> None:
        """Do nothing, see getRaftCommitIndex."""

    def onOneSecondTimer(self) -> None:
        """Do nothing, because nothing waits for a timer."""

    def _destroy(self) -> None:
        """Do nothing, because the driver owns the files."""

    # -- called by the replica ------------------------------------------------------------------------------
    @property
    def is_pristine(self) -> bool:
        """Return whether this journal has never recorded an entry, a term or a vote."""
        return self._current_head() == (1, 0, 0, None)

    def restart_at(self, index: int, term: int) -> None:
        """Restart the log after a snapshot that ends at (index, term). Keep later entries if the log matches there."""
        if self.term_at(index) == term:
            if not self.base_is_known:
                self.compact(index)
            return
        self._restart(index, term)
        self.durable_index = self._taken_end = index  # the snapshot is already durable
        self._record(RecordType.RESTART, index, term)

    # -- flushing -------------------------------------------------------------------------------------------
    @property
    def dirty(self) -> bool:
        return self.position > self.durable_position

    @property
    def segment_is_full(self) -> bool:
        return self.segment == 0 or self.offset >= limits.JOURNAL_SEGMENT_BYTES

    def take_block(self) -> Block:
        """Return all records that are not yet durable as one block.

        Only one block may be in flight. After ``block_flushed`` this returns the next block. If the write failed, it
        returns the same records, plus any new ones, at the same offset.
        """
        self._taken_end, self._taken_head = self.last_index, self._current_head()
        data = blocks.block(self.offset, b"".join(self._pending))
        self._taken = Block(segment_name(self.segment), self.offset, data, self.position)
        return self._taken

    def block_flushed(self) -> None:
        """Mark the last block from ``take_block`` as durable."""
        block = self._taken
        assert block is not None
        self._taken = None
        written = block.position - self.durable_position
        self._bytes_pending -= sum(map(len, self._pending[:written]))
        del self._pending[:written]
        self.offset += len(block.data)
        self.durable_position = block.position
        self.durable_index = self._taken_end
        self._durable_head = self._taken_head

    def next_segment(self) -> tuple[str, bytes]:
        """Return the name and the first bytes of the next segment, for Disk.replace.

        The header describes only the durable part of the log, because pending records are written to the new segment.
        """
        head = msgpack.packb([RecordType.HEAD, FORMAT, self.segment + 1, *self._durable_head])
        return segment_name(self.segment + 1), blocks.block(0, head)

    def segment_created(self, size_bytes: int) -> None:
        """Switch to the next segment, whose first ``size_bytes`` are now durable."""
        if self.segment:
            self._closed.append((self.segment, self._durable_head[0], self.offset))
        self.segment, self.offset = self.segment + 1, size_bytes

    @property
    def bytes_on_disk(self) -> int:
        return self.bytes_closed + self.offset

    @property
    def bytes_closed(self) -> int:
        """Return the total size of the closed segments, which a snapshot may make obsolete."""
        return sum(size for _, _, size in self._closed)

    @property
    def bytes_pending(self) -> int:
        """Return the size of the records that are waiting to be written."""
        return self._bytes_pending

    def take_obsolete_segments(self) -> list[str]:
        """Return the segments that contain no entries above the base.

        The caller must delete the oldest first, so that a crash cannot leave a gap.
        """
        names = []
        while self._closed and self._closed[0][1] <= self.base_index:
            names.append(segment_name(self._closed.pop(0)[0]))
        return names

    # -- internal -------------------------------------------------------------------------------------------
    def _record(self, *values: object) -> None:
        self._pending.append(msgpack.packb(values))
        self._bytes_pending += len(self._pending[-1])
        self.position += 1

    def _current_head(self) -> tuple[int, int, int, str | None]:
        return self.last_index, self._log[-1][2], self.term, self.vote

    def _replay_head(self, number: int, head: list[Any]) -> None:
        _, format_version, written_number, index, term, current_term, vote = head
        if format_version != FORMAT:
            raise CorruptState(
                f"{segment_name(number)} has format {format_version}, but this version reads format {FORMAT}: run "
                "the version that wrote it"
            )
        if number != written_number:
            raise CorruptState(f"{segment_name(number)} was written as {segment_name(written_number)}")
        if self.segment == 0:
            self._restart(index, term)
            self.term, self.vote = current_term, vote
        elif number != self.segment + 1 or self._current_head() != (index, term, current_term, vote):
            raise CorruptState(f"{segment_name(number)} does not continue where the previous segment ends: {BROKEN}")
        if self.segment:
            self._closed.append((self.segment, self.last_index, self.offset))
        self.segment = number

    def _replay(self, record: list[Any]) -> None:
        match record:
            case [RecordType.ENTRY, int(index), int(term), bytes(command)]:
                self._append(command, index, term)
            case [RecordType.CUT, int(index)]:
                self._cut(index)
            case [RecordType.VOTE, int(term), vote]:
                self.term, self.vote = term, vote
            case [RecordType.RESTART, int(index), int(term)]:
                self._restart(index, term)
            case _:
                raise CorruptState(f"{segment_name(self.segment)} contains a record of an unknown type: {BROKEN}")


def last_written(directory: Path) -> dt.datetime | None:
    """Return the modification time of the newest journal file, or None if there is none. This call blocks."""
    times = [path.stat().st_mtime for path in directory.glob(f"{PREFIX}*")]
    return dt.datetime.fromtimestamp(max(times), dt.UTC) if times else None


@dataclass(frozen=True, slots=True)
class RecoveredJournal:
    """A journal that was read from its files.

    If the last write was torn, ``torn`` is the file and the size to truncate it to before appending.
    """

    journal: Journal
    torn: tuple[str, int] | None


def recover(files: Sequence[tuple[str, bytes]]) -> RecoveredJournal:
    """Replay ``files``, the name and content of each segment from oldest to newest. Raises CorruptState."""
    journal = Journal()
    torn = None
    for position, (name, content) in enumerate(files):
        payloads, valid_bytes = blocks.read(name, content)
        if valid_bytes < len(content):
            if position < len(files) - 1 or not payloads:
                raise CorruptState(f"{name} is damaged at byte {valid_bytes}: {BROKEN}")
            torn = (name, valid_bytes)
        if not payloads:
            raise CorruptState(f"{name} is empty: {BROKEN}")
        journal._replay_head(int(name.removeprefix(PREFIX)), _unpack(name, payloads[0])[0])
        for payload in payloads[1:]:
            for record in _unpack(name, payload):
                journal._replay(record)
        journal.offset = valid_bytes
    journal.durable_index = journal.last_index
    journal._durable_head = journal._current_head()
    return RecoveredJournal(journal, torn)


def _unpack(name: str, payload: bytes) -> list[list[Any]]:
    unpacker = msgpack.Unpacker(max_buffer_size=0, raw=False)
    unpacker.feed(payload)
    try:
        return list(unpacker)
    except (ValueError, msgpack.UnpackException) as error:
        raise CorruptState(f"{name} contains a block that cannot be read ({error}): {BROKEN}") from error
