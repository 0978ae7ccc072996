"""Caches upstream answers for their TTL (RFC 2308 for negative answers). Pure.

The cache is bounded in both entries and bytes.
"""

from __future__ import annotations

import dns.flags
import dns.message
import dns.rcode
import dns.rdatatype
import dns.rrset
import msgspec

from orchestr8 import limits
from orchestr8.worker.dns.answers import DnsAnswer

_TTL_SECONDS_MAX = 3_600
_NEGATIVE_TTL_SECONDS_MAX = 300

CacheKey = tuple[str, int, bool]  # name, record type, whether DNSSEC signatures were requested


class _Entry(msgspec.Struct, frozen=True):
    answer: DnsAnswer
    since: float
    ttl_seconds: int
    size_bytes: int


class DnsCache:
    """An LRU cache of DNS answers. ``now`` is always in monotonic seconds."""

    def __init__(self, entries: int = limits.DNS_CACHE_ENTRIES, size_bytes: int = limits.DNS_CACHE_BYTES) -> None:
        self.size_bytes = 0
        self._entries_max = entries
        self._size_bytes_max = size_bytes
        self._entries: dict[CacheKey, _Entry] = {}

    def __len__(self) -> int:
        return len(self._entries)

    def get(self, key: CacheKey, now: float) -> DnsAnswer | None:
        """Return the cached answer with each record's remaining TTL, or None."""
        entry = self._entries.pop(key, None)
        if entry is None:
            return None
        age = int(now - entry.since)
        if age >= entry.ttl_seconds:
            self.size_bytes -= entry.size_bytes
            return None
        self._entries[key] = entry  # marks the entry as most recently used
        return _aged(entry.answer, age)

    def put(self, key: CacheKey, answer: DnsAnswer, size_bytes: int, now: float) -> None:
        ttl = ttl_seconds(answer)
        if ttl <= 0 or size_bytes > self._size_bytes_max:
            return
        self._drop(key)
        self._entries[key] = _Entry(answer, now, ttl, size_bytes)
        self.size_bytes += size_bytes
        while len(self._entries) > self._entries_max or self.size_bytes > self._size_bytes_max:
            self._drop(next(iter(self._entries)))

    def clear(self) -> None:
        self._entries.clear()
        self.size_bytes = 0

    def _drop(self, key: CacheKey) -> None:
        entry = self._entries.pop(key, None)
        if entry is not None:
            self.size_bytes -= entry.size_bytes


def ttl_seconds(answer: DnsAnswer) -> int:
    """Return how long an answer may be cached. A negative answer without an SOA record is not cached (0)."""
    if answer.rcode not in (dns.rcode.NOERROR, dns.rcode.NXDOMAIN):
        return 0
    if answer.rcode == dns.rcode.NXDOMAIN or not answer.answer:
        soas = [rrset for rrset in answer.authority if rrset.rdtype == dns.rdatatype.SOA]
        return min((min(soa.ttl, soa[0].minimum, _NEGATIVE_TTL_SECONDS_MAX) for soa in soas), default=0)
    sections = (*answer.answer, *answer.authority, *answer.additional)
    return min(min(rrset.ttl for rrset in sections), _TTL_SECONDS_MAX)


def from_message(message: dns.message.Message) -> DnsAnswer:
    """Return an upstream answer without its EDNS data, which is hop-by-hop."""
    answer = DnsAnswer(message.rcode())
    answer.answer, answer.authority = list(message.answer), list(message.authority)
    answer.additional = list(message.additional)
    return answer


def _aged(answer: DnsAnswer, seconds: int) -> DnsAnswer:
    aged = DnsAnswer(answer.rcode)
    aged.answer, aged.authority, aged.additional = (
        [_with_reduced_ttl(rrset, seconds) for rrset in section]
        for section in (answer.answer, answer.authority, answer.additional)
    )
    return aged


def _with_reduced_ttl(rrset: dns.rrset.RRset, seconds: int) -> dns.rrset.RRset:
    copy = rrset.copy()
    assert isinstance(copy, dns.rrset.RRset)
    copy.ttl = max(0, rrset.ttl - seconds)
    return copy
