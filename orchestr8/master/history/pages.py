"""Keep history entries in compressed pages, ordered by revision. Pure.

The history is large and rarely read. Neighbouring entries are mostly versions of similar objects, so a page needs a
small fraction of the memory of its decoded entries. Only the most recently used pages are open (decoded).
"""

from __future__ import annotations

import zlib
from array import array
from bisect import bisect_left, bisect_right, insort
from collections import OrderedDict
from collections.abc import Iterator
from operator import attrgetter

import msgspec

from orchestr8 import limits
from orchestr8.master.history.entry import HistoryEntry

_PAGE_BYTES = 128 * limits.KIB
_MAX_COMPRESSED_BYTES = 512 * limits.KIB  # compressing more would block the event loop for over 20 ms
_OPEN_PAGES = 4
_COMPRESSION_LEVEL = 4  # the lowest at which zlib searches for the long matches between versions of an object

_Entries = dict[int, HistoryEntry]
_decoder = msgspec.msgpack.Decoder(_Entries)
_start = attrgetter("start")


class _Page:
    """The entries from revision ``start`` up to the next page.

    ``packed`` is empty if the page must be packed again when it is closed. It may contain removed entries, whose total
    size is ``removed_bytes``.
    """

    __slots__ = ("oldest_millis", "packed", "removed_bytes", "revisions", "size_bytes", "start")

    def __init__(self, entries: list[HistoryEntry]) -> None:
        self.start = entries[0].revision
        self.revisions = array("q", [entry.revision for entry in entries])
        self.size_bytes = sum(entry.size_bytes for entry in entries)
        self.oldest_millis = min(entry.unix_millis for entry in entries)
        self.packed = b""
        self.removed_bytes = 0


class PagedEntries:
    """A sorted map from revisions to entries."""

    def __init__(self) -> None:
        self._pages: list[_Page] = []
        self._open_pages: OrderedDict[_Page, _Entries] = OrderedDict()

    def __contains__(self, revision: int) -> bool:
        revisions = self._pages[self._position(revision)].revisions if self._pages else ()
        return bisect_left(revisions, revision) < bisect_right(revisions, revision)

    def __getitem__(self, revision: int) -> HistoryEntry:
        return self._open(self._pages[self._position(revision)])[revision]

    @property
    def first_revision(self) -> int:
        return self._pages[0].revisions[0]

    def between(self, after: int, until: int, *, newest_first: bool = False) -> Iterator[HistoryEntry]:
        """Return the entries in a range. Later changes do not affect the iterator, so a thread may consume it."""
        step = -1 if newest_first else 1
        pages = self._pages[self._position(after) : self._position(until) + 1][::step]
        copies = [(page.revisions[::step], page.packed or dict(self._open_pages[page])) for page in pages]

        def iterate() -> Iterator[HistoryEntry]:
            for revisions, content in copies:
                entries = _unpack(content) if isinstance(content, bytes) else content
                yield from (entries[revision] for revision in revisions if after < revision <= until)

        return iterate()

    def some_older_than(self, unix_millis: int) -> list[HistoryEntry]:
        """Return the entries that are older than the given time, from the first page that has any."""
        for page in self._pages:
            if page.oldest_millis < unix_millis:
                entries = self._open(page).values()
                page.oldest_millis = min(entry.unix_millis for entry in entries)
                if older := [entry for entry in entries if entry.unix_millis < unix_millis]:
                    return older
        return []

    def add(self, entry: HistoryEntry, size_bytes: int) -> None:
        """Add an entry whose revision is not present."""
        revision, position = entry.revision, self._position(entry.revision)
        if not self._pages or revision < (page := self._pages[position]).start:
            self._insert_page(0, [entry])
        elif page.size_bytes + size_bytes <= _PAGE_BYTES:
            self._open(page)[revision] = entry
            insort(page.revisions, revision)
            page.size_bytes += size_bytes
            page.oldest_millis, page.packed = min(page.oldest_millis, entry.unix_millis), b""
        elif revision > page.revisions[-1]:
            self._close(page)
            self._insert_page(position + 1, [entry])
        else:  # split the full page at the new entry
            entries = [self[each] for each in page.revisions]
            split = bisect_left(page.revisions, revision)
            del self._pages[position], self._open_pages[page]
            for part in filter(None, (entries[split:], [entry], entries[:split])):
                self._insert_page(position, part)

    def pop(self, revision: int) -> HistoryEntry:
        position = self._position(revision)
        page = self._pages[position]
        entry = self._open(page).pop(revision)
        del page.revisions[bisect_left(page.revisions, revision)]
        size_bytes = entry.size_bytes
        page.size_bytes -= size_bytes
        page.removed_bytes += size_bytes
        if not page.revisions:
            del self._pages[position], self._open_pages[page]
        elif 2 * page.removed_bytes > page.size_bytes:
            page.packed = b""
        return entry

    def _position(self, revision: int) -> int:
        return max(0, bisect_right(self._pages, revision, key=_start) - 1)

    def _insert_page(self, position: int, entries: list[HistoryEntry]) -> None:
        self._pages.insert(position, page := _Page(entries))
        self._keep_open(page, {entry.revision: entry for entry in entries})

    def _open(self, page: _Page) -> _Entries:
        if page in self._open_pages:
            self._open_pages.move_to_end(page)
        else:
            unpacked = _unpack(page.packed)
            self._keep_open(page, {revision: unpacked[revision] for revision in page.revisions})
        return self._open_pages[page]

    def _keep_open(self, page: _Page, entries: _Entries) -> None:
        self._open_pages[page] = entries
        if len(self._open_pages) > _OPEN_PAGES:
            self._close(next(iter(self._open_pages)))

    def _close(self, page: _Page) -> None:
        entries = self._open_pages.pop(page, None)
        if not page.packed:
            level = _COMPRESSION_LEVEL if page.size_bytes <= _MAX_COMPRESSED_BYTES else zlib.Z_NO_COMPRESSION
            page.packed, page.removed_bytes = zlib.compress(msgspec.msgpack.encode(entries), level), 0


def _unpack(packed: bytes) -> _Entries:
    return _decoder.decode(zlib.decompress(packed))
