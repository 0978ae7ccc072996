"""Cache what pure functions compute of objects: many pods come of one template and have the same content."""

from __future__ import annotations

from collections.abc import Callable
from functools import lru_cache, wraps
from typing import TypeVar

from orchestr8.api.canonical import LastStruct
from orchestr8.api.fields import ApiStruct

N = TypeVar("N", bound=ApiStruct)
R = TypeVar("R")

_MOST = 512  # answers of each function
_BYTES_MAX = 8 * 1024  # a longer object is seldom one of many
_content = LastStruct().encode


class _Same:
    """Wrap an object so that it equals every object of equal content."""

    __slots__ = ("struct", "text")

    def __init__(self, struct: ApiStruct, text: bytes) -> None:
        self.struct = struct
        self.text = text

    def __hash__(self) -> int:
        return hash(self.text)

    def __eq__(self, other: object) -> bool:
        return isinstance(other, _Same) and self.text == other.text and type(self.struct) is type(other.struct)


def cached_by_content(function: Callable[[N], R]) -> Callable[[N], R]:
    """Cache the results of ``function`` by the content of its argument. Results are shared: nobody may change them."""

    @lru_cache(_MOST)
    def answer(same: _Same) -> R:
        return function(same.struct)  # type: ignore[arg-type]

    @wraps(function)
    def ask(struct: N) -> R:
        text = _content(struct)
        return answer(_Same(struct, text)) if len(text) <= _BYTES_MAX else function(struct)

    return ask
