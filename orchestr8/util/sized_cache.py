"""A cache for values whose size users control, for which a limit on the number of entries would not bound memory."""

from __future__ import annotations

import functools
import threading
from collections import OrderedDict
from collections.abc import Callable, Hashable
from typing import Any, Generic, ParamSpec, TypeVar

K = TypeVar("K", bound=Hashable)
V = TypeVar("V")
P = ParamSpec("P")


class SizedCache(Generic[K, V]):
    """FIFO cache with limits on the number of entries and on their total size."""

    def __init__(self, max_entries: int, max_bytes: int) -> None:
        self._max_entries = max_entries
        self._max_bytes = max_bytes
        self._entries: OrderedDict[K, tuple[V, int]] = OrderedDict()
        self._bytes = 0

    def get(self, key: K) -> V | None:
        entry = self._entries.get(key)
        return None if entry is None else entry[0]

    def put(self, key: K, value: V, size_bytes: int) -> None:
        """Add a value. ``size_bytes`` includes everything that the key keeps in memory."""
        if (replaced := self._entries.pop(key, None)) is not None:
            self._bytes -= replaced[1]
        self._entries[key] = value, size_bytes
        self._bytes += size_bytes
        while len(self._entries) > self._max_entries or self._bytes > self._max_bytes:
            _, (_, evicted_bytes) = self._entries.popitem(last=False)
            self._bytes -= evicted_bytes


def cached_by_size(
    max_entries: int, max_bytes: int, size_of: Callable[..., int]
) -> Callable[[Callable[P, V]], Callable[P, V]]:
    """Return a thread-safe decorator like ``lru_cache``, for a function that never returns None.

    ``size_of`` receives the result and the positional arguments, and estimates the bytes that they keep in memory.
    """

    def decorate(function: Callable[P, V]) -> Callable[P, V]:
        cache, lock = SizedCache[Any, V](max_entries, max_bytes), threading.Lock()

        @functools.wraps(function)
        def wrapper(*args: P.args, **kwargs: P.kwargs) -> V:
            key = (args, *kwargs.items())
            if (result := cache.get(key)) is None:
                result = function(*args, **kwargs)
                if (size_bytes := size_of(result, *args)) <= max_bytes:
                    with lock:
                        cache.put(key, result, size_bytes)
            return result

        return wrapper

    return decorate
