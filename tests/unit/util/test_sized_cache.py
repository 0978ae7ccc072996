"""Tests of the cache that is limited by size."""

from __future__ import annotations

import gc
import tracemalloc

import pytest

from orchestr8 import limits
from orchestr8.api import kinds
from orchestr8.api.meta import ObjectMeta
from orchestr8.api.pods.docker_options import DOCKER_OPTIONS, docker_options
from orchestr8.pki import user_certificates
from orchestr8.util.sized_cache import SizedCache, cached_by_size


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


def test_decorated_function_runs_again_only_for_evicted_and_oversized_arguments():
    calls = []

    @cached_by_size(10, 4, lambda _, text: len(text))
    def repeat(text, *, times=1):
        calls.append(text)
        return text * times

    for text in ("aa", "aa", "large", "large", "aa", "bbb", "aa"):
        assert repeat(text) == text
    assert calls == ["aa", "large", "large", "bbb", "aa"]
    assert repeat("aa", times=2) == "aaaa"


@pytest.mark.parametrize(
    "use",
    [
        user_certificates.authorities,
        lambda text: user_certificates.key_pair(b"", text.encode()),
        lambda text: docker_options(ObjectMeta(annotations={DOCKER_OPTIONS: text})),
        lambda text: kinds.by_name(f"{text}.example.com"),
    ],
    ids=["authorities", "key pair", "Docker options", "custom kind"],
)
def test_large_user_input_does_not_accumulate_in_caches(use):
    tracemalloc.start()
    try:
        for index in range(100):
            use(f"X{index}" + "x" * limits.MIB)
        gc.collect()
        held_bytes, _ = tracemalloc.get_traced_memory()
    finally:
        tracemalloc.stop()
    assert held_bytes < 64 * limits.MIB
