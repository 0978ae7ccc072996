"""Describe what is known of a variable before it has a value, so that mistakes are found when they are written."""

from __future__ import annotations

from collections.abc import Mapping
from typing import NamedTuple

from orchestr8.api.cel.values import DYN


class Declared(NamedTuple):
    """Hold a type. An object is a map with ``fields`` and no others; ``items`` are those of a list or any other map."""

    type: str = DYN
    fields: Mapping[str, Declared] | None = None
    items: Declared | None = None


ANYTHING = Declared()
