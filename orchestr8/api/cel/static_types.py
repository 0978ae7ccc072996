"""Static types of variables, which let the compiler catch mistakes when an expression is written."""

from __future__ import annotations

from collections.abc import Mapping
from typing import NamedTuple

from orchestr8.api.cel.values import DYN


class Declared(NamedTuple):
    """A static type. An object is a map with fixed ``fields``; ``items`` is the element type of a list or other map."""

    type: str = DYN
    fields: Mapping[str, Declared] | None = None
    items: Declared | None = None


ANYTHING = Declared()
