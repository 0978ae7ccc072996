"""Cache the results of pure functions by object content, since pods from one template have identical specs."""

from __future__ import annotations

from collections.abc import Callable
from functools import lru_cache, wraps
from typing import TypeVar

from orchestr8.api.encoding.canonical import LastStruct
from orchestr8.api.fields import ApiStruct

N = TypeVar("N", bound=ApiStruct)
R = TypeVar("R")

_CACHE_SIZE = 512  # results per function
_BYTES_MAX = 8 * 1024  # larger objects rarely repeat
_content = LastStruct().encode


class _ContentKey:
    """Cache key that compares objects by content."""

    __slots__ = ("struct", "text")

    def __init__(self, struct: ApiStruct, text: bytes) -> None:
        self.struct = struct
        self.text = text

    def __hash__(self) -> int:
        return hash(self.text)

    def __eq__(self, other: object) -> bool:
        return isinstance(other, _ContentKey) and self.text == other.text and type(self.struct) is type(other.struct)


def cached_by_content(function: Callable[[N], R]) -> Callable[[N], R]:
    """Cache the results of ``function`` by the content of its argument. Callers must not mutate the results."""

    @lru_cache(_CACHE_SIZE)
    def compute(key: _ContentKey) -> R:
        return function(key.struct)  # type: ignore[arg-type]

    @wraps(function)
    def wrapper(struct: N) -> R:
        text = _content(struct)
        return compute(_ContentKey(struct, text)) if len(text) <= _BYTES_MAX else function(struct)

    return wrapper
