"""A helper that renders the table cells of an object."""

from __future__ import annotations

import datetime as dt
from typing import Any

from orchestr8.api import kinds
from orchestr8.api.encoding import codec
from orchestr8.api.machinery.columns import Cell

NOW = dt.datetime(2024, 5, 1, 12, 0, 0, tzinfo=dt.UTC)
MADE = {"name": "x", "creationTimestamp": "2024-05-01T11:55:00Z"}


def cells(kind: str, **fields: Any) -> list[Cell]:
    value = {"metadata": MADE, **fields}
    return kinds.by_name(kind).row(codec.from_builtins(kind, value), NOW)
