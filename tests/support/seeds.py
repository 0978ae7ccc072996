"""The seeds of all random tests. They are fixed, unless ``O8_SEED`` moves them to another start."""

from __future__ import annotations

import os

FIRST_SEED = int(os.environ.get("O8_SEED") or 0)


def seeds(count: int) -> range:
    return range(FIRST_SEED, FIRST_SEED + count)
