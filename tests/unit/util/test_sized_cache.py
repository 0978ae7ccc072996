"""Tests of the cache that is limited by size."""

from __future__ import annotations

from orchestr8.util.sized_cache import SizedCache


def cached(cache):
    return "".join(key for key in "abcd" if cache.get(key) is not None)


def test_oldest_entries_are_evicted_at_either_limit():
    cache = SizedCache(max_entries=2, max_bytes=100)
    for key in "abc":
        cache.put(key, key.upper(), 10)
    assert (cached(cache), cache.get("c")) == ("bc", "C")
    cache.put("d", "D", 95)
    assert cached(cache) == "d"


def test_replaced_entry_counts_once():
    cache = SizedCache(max_entries=10, max_bytes=100)
    for key in "abbb":
        cache.put(key, key, 50)
    assert cached(cache) == "ab"


def test_value_above_the_limit_is_not_kept():
    cache = SizedCache(max_entries=10, max_bytes=100)
    cache.put("a", "A", 101)
    assert cached(cache) == ""
