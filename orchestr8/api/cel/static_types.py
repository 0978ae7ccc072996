"""Static types of variables, which let the compiler catch mistakes when an expression is written."""

from __future__ import annotations

from collections.abc import Mapping
from typing import NamedTuple

from orchestr8.api.cel.values import DYN


class Declared(NamedTuple):
    """A static type. An object is a map with fixed ``fields``; ``items`` is the element type of a list or other map.

    Cost estimates use the sizes. ``max_size`` is the largest number of bytes or items, or 0 if it is unknown.
    ``min_bytes`` is the length of the shortest value in JSON.
    """

    type: str = DYN
    fields: Mapping[str, Declared] | None = None
    items: Declared | None = None
    max_size: int = 0
    min_bytes: int = 1


ANYTHING = Declared()
