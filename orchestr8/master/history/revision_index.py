"""A compact index from the hash of a key to its revisions. Pure.

A dict of lists would need several hundred bytes for each key. This index stores three integers for each revision in a
fixed number of arrays. Python seeds its hashes randomly, so users cannot choose names that share an array.
"""

from __future__ import annotations

from array import array
from bisect import bisect_left
from collections import defaultdict
from itertools import compress

_BUCKETS = 2_048
_ROW = 3  # the revision, the key's hash and the value


class RevisionIndex:
    """Stores one integer value for each revision of each key. Results are ordered by revision."""

    def __init__(self) -> None:
        self._buckets: defaultdict[int, array[int]] = defaultdict(lambda: array("q"))

    def revisions(self, key_hash: int) -> list[int]:
        return self._column(key_hash, 0)

    def values(self, key_hash: int) -> list[int]:
        return self._column(key_hash, 2)

    def add(self, key_hash: int, revision: int, value: int) -> None:
        rows = self._buckets[key_hash % _BUCKETS]
        offset = _offset(rows, revision)
        rows[offset:offset] = array("q", (revision, key_hash, value))

    def remove(self, key_hash: int, revision: int) -> None:
        rows = self._buckets[key_hash % _BUCKETS]
        offset = _offset(rows, revision)
        del rows[offset : offset + _ROW]

    def _column(self, key_hash: int, column: int) -> list[int]:
        rows = self._buckets.get(key_hash % _BUCKETS, ())
        cells, hashes = rows[column::_ROW], rows[1::_ROW]
        if hashes == array("q", (key_hash,)) * len(hashes):  # a busy object usually has its array to itself
            return list(cells)
        return list(compress(cells, map(key_hash.__eq__, hashes)))


def _offset(rows: array[int], revision: int) -> int:
    return _ROW * bisect_left(range(0, len(rows), _ROW), revision, key=rows.__getitem__)
