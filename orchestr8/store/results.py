"""The results of the most recent commands, by request ID. Pure.

They are read only when a client retries, so they stay encoded, which takes a quarter of the memory of a dict. The
encoding is also the input of the state's digest.
"""

from __future__ import annotations

from array import array
from collections.abc import Iterator

import msgspec

from orchestr8 import limits
from orchestr8.store.command import Result

_encoder = msgspec.msgpack.Encoder()
_decoder = msgspec.msgpack.Decoder(tuple[str, Result])


class RecentResults:
    """A queue of limits.REQUEST_IDS_KEPT records, which are numbered consecutively.

    ``encoded`` is the msgpack of each (request ID, result), oldest first. Each record links to the previous one in its
    hash bucket. A search stops at the first evicted record, so eviction need not update the links.
    """

    def __init__(self) -> None:
        self.encoded = bytearray()
        self._capacity = limits.REQUEST_IDS_KEPT
        self._first = self._next = 0
        self._evicted_bytes = 0
        self._newest_in_bucket = array("q", [-1]) * self._capacity
        # Rings that are indexed by a record's number. The offsets include the evicted bytes.
        self._previous_in_bucket = array("q")
        self._offsets = array("q")

    def __iter__(self) -> Iterator[tuple[str, Result]]:
        return map(self._decode, range(self._first, self._next))

    def get(self, request_id: str) -> Result | None:
        wanted, number = _encoder.encode(request_id), self._newest_in_bucket[hash(request_id) % self._capacity]
        while number >= self._first:
            if self.encoded.startswith(wanted, self._start(number) + 1):  # after the header of the pair
                return self._decode(number)[1]
            number = self._previous_in_bucket[number % self._capacity]
        return None

    def add(self, request_id: str, result: Result) -> None:
        """Add the result of a request that is not present, and evict the oldest result if the queue is full."""
        bucket, slot = hash(request_id) % self._capacity, self._next % self._capacity
        if self._next < self._capacity:
            self._previous_in_bucket.append(0)
            self._offsets.append(0)
        else:
            self._first += 1
            size_bytes = self._start(self._first)
            del self.encoded[:size_bytes]
            self._evicted_bytes += size_bytes
        self._previous_in_bucket[slot] = self._newest_in_bucket[bucket]
        self._newest_in_bucket[bucket] = self._next
        self._offsets[slot] = self._evicted_bytes + len(self.encoded)
        self.encoded += _encoder.encode((request_id, result))
        self._next += 1

    def split(self, count: int) -> list[tuple[int, bytes]]:
        """Return a copy of ``encoded`` in parts of up to ``count`` records, each with its number of records."""
        return [
            (min(count, self._next - number), bytes(self.encoded[self._start(number) : self._start(number + count)]))
            for number in range(self._first, self._next, count)
        ]

    def _start(self, number: int) -> int:
        if number >= self._next:
            return len(self.encoded)
        return self._offsets[number % self._capacity] - self._evicted_bytes

    def _decode(self, number: int) -> tuple[str, Result]:
        return _decoder.decode(self.encoded[self._start(number) : self._start(number + 1)])
