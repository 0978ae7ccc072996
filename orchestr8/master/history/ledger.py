"""A bounded collection of history entries, ordered by store revision. Pure."""

from __future__ import annotations

import datetime as dt
from collections import Counter, OrderedDict
from collections.abc import Iterable, Iterator, Sequence
from dataclasses import dataclass
from itertools import takewhile

import msgspec

from orchestr8 import limits
from orchestr8.store.command import Key

CREATED, UPDATED, DELETED = "Created", "Updated", "Deleted"
_FULL_SHARE = 0.9
_ENTRY_BYTES = 100  # approximate size of an entry in the file, excluding its strings


class HistoryEntry(msgspec.Struct, frozen=True, array_like=True, gc=False):
    """The effect of the write at ``revision`` on the object ``key``: either a revision or a note.

    ``author`` is "" for the cluster's own writes. A revision has the object's JSON ``before`` and ``after``, or b"" if
    the object did not exist. ``owner`` is the workload of a pod or Job, and ``node`` is where the event happened. Add
    new fields at the end.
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

    @property
    def time(self) -> dt.datetime:
        return dt.datetime.fromtimestamp(self.unix_millis / 1000, dt.UTC)

    @property
    def size_bytes(self) -> int:
        texts = *self.key, self.reason, self.author, self.message, self.node, self.before, self.after
        return _ENTRY_BYTES + sum(map(len, texts))


@dataclass(frozen=True, slots=True)
class Bounds:
    """The capacity of a ledger. The per-object limits stop a busy object from evicting all others."""

    entries: int
    size_bytes: int
    entries_per_object: int
    bytes_per_object: int


REVISION_BOUNDS = Bounds(
    limits.REVISIONS_KEPT, limits.REVISIONS_BYTES, limits.REVISIONS_PER_OBJECT, limits.REVISIONS_BYTES_PER_OBJECT
)
NOTE_BOUNDS = Bounds(limits.NOTES_KEPT, limits.NOTES_BYTES, limits.NOTES_PER_OBJECT, limits.NOTES_BYTES)


class Ledger:
    """Keeps at most one entry per revision, and evicts the oldest entries when full.

    A namespace that occupies half of a full ledger evicts its own entries, so that it cannot evict all others.
    """

    def __init__(self, bounds: Bounds) -> None:
        self.size_bytes = 0
        self._bounds = bounds
        self._entries: OrderedDict[int, HistoryEntry] = OrderedDict()
        self._by_key: dict[Key, list[HistoryEntry]] = {}
        self._bytes_by_key: Counter[Key] = Counter()
        self._owned: dict[Key, Counter[Key]] = {}
        self._by_namespace: dict[str, OrderedDict[int, HistoryEntry]] = {}
        self._bytes_by_namespace: Counter[str] = Counter()

    def __iter__(self) -> Iterator[HistoryEntry]:
        return iter(self._entries.values())

    def __reversed__(self) -> Iterator[HistoryEntry]:
        return reversed(self._entries.values())

    def __contains__(self, revision: int) -> bool:
        return revision in self._entries

    @property
    def is_full(self) -> bool:
        """Return whether entries may have been evicted for lack of space rather than by age."""
        bounds = self._bounds
        return len(self._entries) >= _FULL_SHARE * bounds.entries or self.size_bytes >= _FULL_SHARE * bounds.size_bytes

    @property
    def complete_since(self) -> dt.datetime:
        """Return the time since which a full ledger has evicted nothing for lack of space."""
        return max(self._next_to_evict(each, _FULL_SHARE / 2).time for each in self._by_namespace)

    def of(self, key: Key) -> Sequence[HistoryEntry]:
        """Return the entries of one object, oldest first."""
        return self._by_key.get(key, ())

    def owned_by(self, owner: Key) -> Iterable[Key]:
        return self._owned.get(owner, ())

    def after(self, revision: int) -> list[HistoryEntry]:
        """Return the entries that are newer than ``revision``, oldest first."""
        return list(takewhile(lambda entry: entry.revision > revision, reversed(self)))[::-1]

    def add(self, entry: HistoryEntry) -> None:
        """Add an entry that is newer than all others."""
        key, size_bytes, bounds = entry.key, entry.size_bytes, self._bounds
        self._entries[entry.revision] = entry
        own = self._by_key.setdefault(key, [])
        own.append(entry)
        self._bytes_by_key[key] += size_bytes
        self._by_namespace.setdefault(key.namespace, OrderedDict())[entry.revision] = entry
        self._bytes_by_namespace[key.namespace] += size_bytes
        self.size_bytes += size_bytes
        if entry.owner is not None:
            self._owned.setdefault(entry.owner, Counter())[key] += 1
        while len(own) > bounds.entries_per_object or self._bytes_by_key[key] > bounds.bytes_per_object:
            self._remove(own[0])
        while len(self._entries) > bounds.entries or self.size_bytes > bounds.size_bytes:
            self._remove(self._next_to_evict(key.namespace, 0.5))

    def merge(self, entries: Iterable[HistoryEntry]) -> None:
        """Add entries of any age. Existing entries are left unchanged."""
        missing = {entry.revision: entry for entry in entries if entry.revision not in self._entries}
        newer = self.after(min(missing)) if missing else []
        for entry in newer:
            self._remove(entry)
        for entry in sorted((*newer, *missing.values()), key=lambda each: each.revision):
            self.add(entry)

    def expire(self, before_unix_millis: int) -> bool:
        """Remove the entries older than the given time, and return whether there were any."""
        expired = [entry for entry in self if entry.unix_millis < before_unix_millis]
        for entry in expired:
            self._remove(entry)
        return bool(expired)

    def _next_to_evict(self, namespace: str, share: float) -> HistoryEntry:
        own, bounds = self._by_namespace.get(namespace) or OrderedDict[int, HistoryEntry](), self._bounds
        is_over_share = (
            len(own) > share * bounds.entries or self._bytes_by_namespace[namespace] > share * bounds.size_bytes
        )
        return next(iter(own.values() if is_over_share else self))

    def _remove(self, entry: HistoryEntry) -> None:
        key, size_bytes = entry.key, entry.size_bytes
        del self._entries[entry.revision]
        self._by_key[key].remove(entry)
        self._bytes_by_key[key] -= size_bytes
        self.size_bytes -= size_bytes
        del self._by_namespace[key.namespace][entry.revision]
        self._bytes_by_namespace[key.namespace] -= size_bytes
        if not self._by_namespace[key.namespace]:
            del self._by_namespace[key.namespace], self._bytes_by_namespace[key.namespace]
        if not self._by_key[key]:
            del self._by_key[key], self._bytes_by_key[key]
        if entry.owner is not None:
            owned = self._owned[entry.owner]
            owned[key] -= 1
            if not owned[key]:
                del owned[key]
            if not owned:
                del self._owned[entry.owner]


def retention_cutoff_millis(now: dt.datetime) -> int:
    """Return the time before which entries have expired, whether or not they have been removed yet."""
    return int(1000 * (now.timestamp() - limits.REVISIONS_KEEP_SECONDS))
