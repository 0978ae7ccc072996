"""The in-memory log, built from journal records as they are written or replayed.

The first entry is the base. It has no command, and carries the index and term of the last compacted entry.
"""

from __future__ import annotations

import bisect

import msgspec

from orchestr8.errors import CorruptState
from orchestr8.raft.files.blocks import BROKEN
from orchestr8.raft.membership.members import Members, decode

# The first byte of an entry is its type.
REGULAR_ENTRY = b"\0"  # a batch of transactions
NO_OP_ENTRY = b"\1"  # no payload; the library appends it when a leader starts its term
MEMBERS_ENTRY = b"\3"  # the new membership
AUDIT_ENTRY = b"\4"  # no payload; every master records the digest of its state at this index

LogEntry = tuple[bytes, int, int]  # command, index, term, in pysyncobj's order
_UNKNOWN_TERM = -1  # the term of the base until a snapshot supplies it


class LogEntries:
    """The entries after the base. ``members`` has the membership at each index."""

    def __init__(self, index: int = 1, term: int = 0) -> None:
        """Start a log that continues after (index, term)."""
        self.bytes_in_memory = 0
        self.members = MembersHistory(Members())
        self._log: list[LogEntry] = [(NO_OP_ENTRY, index, term)]

    @property
    def base_index(self) -> int:
        return self._log[0][1]

    @property
    def last_index(self) -> int:
        return self._log[-1][1]

    @property
    def base_is_known(self) -> bool:
        """Return whether the term of the base is known.

        If it is not, the log is usable only together with the snapshot that covers its start.
        """
        return self._log[0][2] != _UNKNOWN_TERM

    def term_at(self, index: int) -> int | None:
        """Return the term of the entry at ``index``, or None outside the log."""
        position = index - self._log[0][1]
        return self._log[position][2] if 0 <= position < len(self._log) else None

    def command_at(self, index: int) -> bytes | None:
        """Return the command at ``index``, or None at the base and outside the log."""
        position = index - self.base_index
        return self._log[position][0] if 0 < position < len(self._log) else None

    def compaction_index(self, index: int, entries: int, size_bytes: int) -> int:
        """Return the index up to which to compact the log, given a snapshot that ends at ``index``.

        The last ``entries`` entries before ``index`` are kept, or fewer if they exceed ``size_bytes``.
        """
        position = index - self.base_index
        lowest = max(0, position - entries)
        while position > lowest and size_bytes > 0:
            size_bytes -= len(self._log[position][0])
            position -= 1
        return self.base_index + position

    def compact(self, index: int) -> None:
        """Drop the entries up to ``index`` from memory.

        A snapshot covers them, and a peer that still needs them is sent the snapshot instead.
        """
        position = index - self._log[0][1]
        if position > 0:
            self.bytes_in_memory -= sum(len(entry[0]) for entry in self._log[1 : position + 1])
            self._log = [(NO_OP_ENTRY, index, self._log[position][2]), *self._log[position + 1 :]]

    # -- applying records ------------------------------------------------------------------------------------
    def _append(self, command: bytes, index: int, term: int) -> None:
        if index != self.last_index + 1:
            raise CorruptState(f"entry {index} follows entry {self.last_index} of the log: {BROKEN}")
        try:
            self.members.append(index, command)
        except msgspec.MsgspecError as error:
            raise CorruptState(
                f"entry {index} of the log has an invalid list of members ({error}): {BROKEN}"
            ) from error
        self._log.append((command, index, term))
        self.bytes_in_memory += len(command)

    def _cut(self, index: int) -> None:
        """Remove the entries from ``index`` on, which conflict with a newer leader's."""
        position = index - self.base_index
        self.members.truncate(index)
        self.bytes_in_memory -= sum(len(entry[0]) for entry in self._log[max(position, 1) :])
        if position < 1:
            # The previous segment was deleted because a snapshot covers it. That segment ended with entries that were
            # later overwritten, so the log continues from an entry that is no longer in any file.
            self._log = [(NO_OP_ENTRY, index - 1, _UNKNOWN_TERM)]
        else:
            del self._log[position:]

    def _restart(self, index: int, term: int) -> None:
        """Replace everything with a snapshot that ends at (index, term)."""
        self.members.truncate(1)
        self._log = [(NO_OP_ENTRY, index, term)]
        self.bytes_in_memory = 0


class MembersHistory:
    """The membership at each index of a log: a base, and the later entries that changed it."""

    def __init__(self, base: Members) -> None:
        self._indexes = [0]
        self._values = [base]
        self.version = 0  # increases with every change of ``newest``

    @property
    def newest(self) -> Members:
        return self._values[-1]

    @property
    def newest_index(self) -> int:
        """Return the index of the latest membership entry, or of the base if there is no such entry."""
        return self._indexes[-1]

    def append(self, index: int, command: bytes) -> None:
        """Record the new membership if the entry at ``index`` is a membership entry."""
        if command[:1] == MEMBERS_ENTRY:
            self._indexes.append(index)
            self._values.append(decode(command[1:]))
            self.version += 1

    def truncate(self, index: int) -> None:
        """Forget the entries from ``index`` on."""
        while len(self._indexes) > 1 and self._indexes[-1] >= index:
            self._indexes.pop()
            self._values.pop()
            self.version += 1

    def at(self, index: int) -> Members:
        return self._values[max(1, bisect.bisect_right(self._indexes, index)) - 1]

    def set_base(self, index: int, members: Members | None) -> None:
        """Set the base at ``index`` to ``members`` (None keeps the current membership there), and drop older
        entries.
        """
        count = max(1, bisect.bisect_right(self._indexes, index))
        base = self.at(index) if members is None else members
        self._indexes[:count] = [index]
        self._values[:count] = [base]
        self.version += 1
