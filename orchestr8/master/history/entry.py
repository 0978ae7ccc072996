"""The unit of the history: the effect of one write."""

from __future__ import annotations

import datetime as dt

import msgspec

from orchestr8.store.command import Key

CREATED, UPDATED, DELETED = "Created", "Updated", "Deleted"
_ENTRY_BYTES = 100  # approximate size of an entry in the file, excluding its strings


class HistoryEntry(msgspec.Struct, frozen=True, array_like=True, gc=False):
    """The effect of the write at ``revision`` on the object ``key``: either a revision or a note.

    ``author`` is "" for the cluster's own writes. A revision has the object's JSON ``before`` and ``after``, or b"" if
    the object did not exist. ``owner`` is the workload of a pod or Job, and ``node`` is where the event happened.
    ``previous_millis`` is the time of the object's previous revision, which may since have been evicted. Add new
    fields at the end.
    """

    revision: int
    unix_millis: int
    key: Key
    reason: str
    author: str = ""
    message: str = ""
    is_warning: bool = False
    is_event: bool = False
    node: str = ""
    owner: Key | None = None
    before: bytes = b""
    after: bytes = b""
    previous_millis: int = 0

    @property
    def time(self) -> dt.datetime:
        return dt.datetime.fromtimestamp(self.unix_millis / 1000, dt.UTC)

    @property
    def size_bytes(self) -> int:
        texts = *self.key, self.reason, self.author, self.message, self.node, self.before, self.after
        return _ENTRY_BYTES + sum(map(len, texts))
