"""A bounded collection of history entries, ordered by store revision. Pure."""

from __future__ import annotations

import datetime as dt
from array import array
from bisect import bisect_left, insort
from collections import Counter
from collections.abc import Iterable, Iterator, Sequence
from dataclasses import dataclass

import msgspec

from orchestr8 import limits
from orchestr8.applications.boundary import MEMBER_KINDS
from orchestr8.master.history.entry import HistoryEntry
from orchestr8.master.history.pages import PagedEntries
from orchestr8.master.history.revision_index import RevisionIndex
from orchestr8.store.command import Key

MAX_REVISION = 2**63 - 1
_FULL_SHARE = 0.9
_SETTLED_MILLIS = 300_000
_SPARED_MAX = 1_000  # in each namespace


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
    A rewind needs the versions that had *settled*, by lasting five minutes. Their entries go last, so a flood of
    changes evicts its own. Among them, the large and short-lived go first, so a slow flood does too.
    """

    def __init__(self, bounds: Bounds) -> None:
        self.size_bytes = 0
        self._count = 0
        self._bounds = bounds
        self._entries = PagedEntries()
        self._by_key = RevisionIndex()  # the values are the sizes of the entries
        self._by_owner = RevisionIndex()  # the values are the hashes of the entries' keys
        self._by_namespace: dict[str, array[int]] = {}
        self._bytes_by_namespace: Counter[str] = Counter()
        self._settled: dict[int, float] = {}  # the lifetime of the replaced version, for each byte of the entry
        self._evicted_until = dt.datetime.fromtimestamp(0, dt.UTC)

    def __iter__(self) -> Iterator[HistoryEntry]:
        return self.between(-1, MAX_REVISION)

    @property
    def is_full(self) -> bool:
        """Return whether entries may have been evicted for lack of space rather than by age."""
        bounds = self._bounds
        return self._count >= _FULL_SHARE * bounds.entries or self.size_bytes >= _FULL_SHARE * bounds.size_bytes

    @property
    def complete_since(self) -> dt.datetime:
        """Return the time since which a full ledger has evicted nothing for lack of space."""
        pending = (self._entries[self._next_to_evict(each, _FULL_SHARE / 2)].time for each in self._by_namespace)
        return max(self._evicted_until, *pending)

    def between(self, after: int, until: int, *, newest_first: bool = False) -> Iterator[HistoryEntry]:
        """Return the entries in a range. Later changes do not affect the iterator."""
        return self._entries.between(after, until, newest_first=newest_first)

    def of(self, key: Key) -> list[HistoryEntry]:
        """Return the entries of one object, oldest first."""
        entries = (self._entries[revision] for revision in self._by_key.revisions(hash(key)))
        return [entry for entry in entries if entry.key == key]

    def in_namespace(self, namespace: str) -> Iterator[HistoryEntry]:
        """Return the entries of a namespace, newest first. The ledger may change during iteration."""
        return (self._entries[each] for each in self._by_namespace.get(namespace, ())[::-1] if each in self._entries)

    def linked(self, entry: HistoryEntry) -> HistoryEntry:
        """Return a new entry with the time of its predecessor."""
        revisions = self._by_key.revisions(hash(entry.key)) if entry.key.kind in MEMBER_KINDS else ()
        return msgspec.structs.replace(
            entry, previous_millis=self._entries[revisions[-1]].unix_millis if revisions else 0
        )

    def of_hashes(self, key_hashes: Iterable[int], after: int, until: int) -> Iterator[HistoryEntry]:
        """Return the entries of several objects in a range, newest first. The ledger may change during iteration."""
        revisions = sorted((each for key in key_hashes for each in self._by_key.revisions(key)), reverse=True)
        return (self._entries[each] for each in revisions if after < each <= until and each in self._entries)

    def owned_by(self, owner_hash: int) -> set[int]:
        """Return the hashes of the keys that have entries with this owner. The keys themselves are compressed."""
        return set(self._by_owner.values(owner_hash))

    def add(self, entry: HistoryEntry) -> None:
        """Add an entry whose revision is not present."""
        revision, size_bytes, bounds = entry.revision, entry.size_bytes, self._bounds
        key_hash, namespace = hash(entry.key), entry.key.namespace
        self._entries.add(entry, size_bytes)
        self._by_key.add(key_hash, revision, size_bytes)
        if entry.owner is not None:
            self._by_owner.add(hash(entry.owner), revision, key_hash)
        insort(self._by_namespace.setdefault(namespace, array("q")), revision)
        self._bytes_by_namespace[namespace] += size_bytes
        self._count += 1
        self.size_bytes += size_bytes
        lifetime_millis = min(entry.unix_millis - entry.previous_millis, 1000 * limits.REWIND_SECONDS)
        if entry.before and entry.key.kind in MEMBER_KINDS and lifetime_millis >= _SETTLED_MILLIS:
            self._settled[revision] = lifetime_millis / size_bytes
        sizes = self._by_key.values(key_hash)
        while len(sizes) > bounds.entries_per_object or sum(sizes) > bounds.bytes_per_object:
            self._remove(self._least_needed(self._by_key.revisions(key_hash)))
            sizes = self._by_key.values(key_hash)
        while self._count > bounds.entries or self.size_bytes > bounds.size_bytes:
            if (evicted := self._next_to_evict(namespace, 0.5)) in self._settled:
                self._evicted_until = max(self._evicted_until, self._entries[evicted].time)
            self._remove(evicted)

    def merge(self, entries: Iterable[HistoryEntry]) -> None:
        """Add entries of any age. Existing entries are left unchanged."""
        for entry in entries:
            if entry.revision not in self._entries:
                self.add(entry)

    def expire_some(self, before_unix_millis: int) -> bool:
        """Remove up to a page of entries that are older than the given time, and return whether there were any."""
        expired = self._entries.some_older_than(before_unix_millis)
        for entry in expired:
            self._remove(entry.revision)
        return bool(expired)

    def _next_to_evict(self, namespace: str, share: float) -> int:
        own, bounds = self._by_namespace.get(namespace) or array("q"), self._bounds
        is_over_share = (
            len(own) > share * bounds.entries or self._bytes_by_namespace[namespace] > share * bounds.size_bytes
        )
        if is_over_share:
            return self._least_needed(own)
        if (oldest := self._entries.first_revision) not in self._settled:
            return oldest
        return self._least_needed(self._by_namespace[self._bytes_by_namespace.most_common(1)[0][0]])

    def _least_needed(self, revisions: Sequence[int]) -> int:
        """Prefer the oldest revision that ends no settled version. The newest ones stay, for `revert`."""
        candidates = revisions[: min(len(revisions) - 1, _SPARED_MAX)]
        for each in candidates:
            if each not in self._settled:
                return each
        older = candidates[: len(revisions) - len(revisions) // 10]
        return min(older, key=self._settled.__getitem__, default=revisions[0])

    def _remove(self, revision: int) -> None:
        entry = self._entries.pop(revision)
        namespace, size_bytes = entry.key.namespace, entry.size_bytes
        self._by_key.remove(hash(entry.key), revision)
        if entry.owner is not None:
            self._by_owner.remove(hash(entry.owner), revision)
        self._settled.pop(revision, None)
        self._count -= 1
        self.size_bytes -= size_bytes
        self._bytes_by_namespace[namespace] -= size_bytes
        siblings = self._by_namespace[namespace]
        del siblings[bisect_left(siblings, revision)]
        if not siblings:
            del self._by_namespace[namespace], self._bytes_by_namespace[namespace]


def retention_cutoff_millis(now: dt.datetime) -> int:
    """Return the time before which entries have expired, whether or not they have been removed yet."""
    return int(1000 * (now.timestamp() - limits.REVISIONS_KEEP_SECONDS))
