"""The recent changes of the state. Pure.

``ChangeHistory`` keeps the most recent changes in order, for watches and for reads of earlier revisions. It is a ring
buffer of limits.HISTORY_CHANGES changes, or fewer if the objects that they replaced exceed limits.HISTORY_BYTES. Every
write has its own revision and revisions have no gaps, so a revision's position in the ring can be calculated. A reader
whose revision has left the ring gets Expired and lists again. The history is not part of the state's digest: a replica
that started from a snapshot has a shorter history but the same state.

Only a reader that has fallen far behind needs the older changes, so they are packed into pages and rebuilt on demand.
"""

from __future__ import annotations

import zlib
from array import array
from collections import deque
from itertools import chain, islice

import msgspec

from orchestr8 import limits
from orchestr8.errors import Expired
from orchestr8.store.command import Key
from orchestr8.store.stored import CompressedGroup, StoredObject

_UNPACKED_CHANGES = 1_024  # one transaction, or the writes of a busy second
_PAGE_CHANGES = 128
_rows = msgspec.msgpack.Decoder(list[tuple[Key, str, int]])


class Change(msgspec.Struct, frozen=True, gc=False):
    """One write. ``before`` is None if it created the object, and ``after`` is None if it deleted the object.

    ``author`` and ``unix_millis`` come from its transaction.
    """

    revision: int
    key: Key
    before: StoredObject | None
    after: StoredObject | None
    author: str = ""
    unix_millis: int = 0


class _Page:
    """Consecutive changes from revision ``first``. Each has two slots, for the versions before and after it."""

    def __init__(self, changes: list[Change]) -> None:
        self.first = changes[0].revision
        rows = [(each.key, each.author, each.unix_millis) for each in changes]
        self._rows = zlib.compress(msgspec.msgpack.encode(rows), zlib.Z_BEST_SPEED)
        self._sources: list[StoredObject | CompressedGroup | None] = [
            version for each in changes for version in (each.before, each.after)
        ]
        self._positions = array("H", [0]) * len(self._sources)

    def release(self, revision: int, *, is_after: bool) -> None:
        """Refer to one version of a change by its place in a compressed group, if it has one."""
        slot = 2 * (revision - self.first) + is_after
        if isinstance(source := self._sources[slot], StoredObject):
            self._sources[slot], self._positions[slot] = source.place

    def evict(self, revision: int) -> int:
        """Drop the versions of a change, and return the weight of the version that it replaced."""
        slot = 2 * (revision - self.first)
        before, self._sources[slot], self._sources[slot + 1] = self._sources[slot], None, None
        return before.weights[self._positions[slot]] if isinstance(before, CompressedGroup) else _weight(before)

    def between(self, after: int, until: int) -> list[Change]:
        return [
            Change(self.first + row, key, self._version(key, 2 * row), self._version(key, 2 * row + 1), author, millis)
            for row, (key, author, millis) in enumerate(_rows.decode(zlib.decompress(self._rows)))
            if after < self.first + row <= until
        ]

    def _version(self, key: Key, slot: int) -> StoredObject | None:
        source = self._sources[slot]
        return source.version(key, self._positions[slot]) if isinstance(source, CompressedGroup) else source


class ChangeHistory:
    """The changes from ``oldest + 1`` to ``newest``. ``oldest`` is the earliest revision that can still be read."""

    def __init__(self, revision: int, bound: int = limits.HISTORY_CHANGES) -> None:
        self._pages: deque[_Page] = deque()
        self._changes: deque[Change] = deque()  # the changes after the last page
        self._bound = bound
        self._bytes = 0  # size of the replaced objects, which only the history keeps in memory
        self.oldest = self.newest = revision

    def append(self, change: Change) -> None:
        self._changes.append(change)
        self._bytes += _weight(change.before)
        self.newest = change.revision
        while self.newest - self.oldest > self._bound or self._bytes > limits.HISTORY_BYTES:
            self._evict_oldest()
        if len(self._changes) == _UNPACKED_CHANGES + _PAGE_CHANGES:
            self._pack([self._changes.popleft() for _ in range(_PAGE_CHANGES)])

    def since(self, revision: int, at_most: int = limits.HISTORY_CHANGES) -> list[Change]:
        """Return the first changes after ``revision``, oldest first.

        Raises Expired if some of them are no longer in the history, or if ``revision`` is in the future.
        """
        self._check(revision)
        until = min(revision + at_most, self.newest)
        # iterate from the end, so that a reader that is nearly up to date does not walk the whole ring
        changes = list(islice(reversed(self._changes), self.newest - until, self.newest - revision))
        changes.reverse()
        if len(changes) == until - revision:
            return changes
        pages = (page for page in self._pages if revision - _PAGE_CHANGES < page.first <= until)
        return [*chain.from_iterable(page.between(revision, until) for page in pages), *changes]

    def _check(self, revision: int) -> None:
        if revision > self.newest:
            raise Expired(
                f"revision {revision} is newer than this master's {self.newest}: list again and watch from there"
            )
        if revision < self.oldest:
            raise Expired(
                f"revision {revision} is older than the retained history (which starts at {self.oldest}): list again"
            )

    def _evict_oldest(self) -> None:
        self.oldest += 1
        if not self._pages:
            self._bytes -= _weight(self._changes.popleft().before)
            return
        self._bytes -= self._pages[0].evict(self.oldest)
        if self.oldest == self._pages[0].first + _PAGE_CHANGES - 1:
            self._pages.popleft()

    def _pack(self, changes: list[Change]) -> None:
        """Add a page. A replaced version is freed once both its writing and its replacement have released it."""
        self._pages.append(page := _Page(changes))
        for change in changes:
            if change.before is not None:
                page.release(change.revision, is_after=False)
                if self.oldest < (written := change.before.revision) < change.revision:
                    self._pages[(written - self._pages[0].first) // _PAGE_CHANGES].release(written, is_after=True)


def _weight(version: StoredObject | None) -> int:
    return version.weight if version is not None else 0
