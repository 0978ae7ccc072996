"""Make long inputs from short ones. Coverage does not reward repetition, so Atheris misses quadratic parsers."""

from __future__ import annotations

import random

_PIECE_BYTES = (1, 1, 2, 2, 3, 4, 6, 8, 16, 64)
_SMALL_GROWTHS = (20, 60, 400, 1_500, 5_000)  # enough to overflow a number or the stack, but below any size limit


def stretch(data: bytes, max_bytes: int, rng: random.Random) -> bytes:
    """Repeat a random piece of ``data`` in place, up to a length of at most ``max_bytes``."""
    length = rng.choice((max_bytes, *(len(data) + more for more in _SMALL_GROWTHS)))
    start = rng.randrange(len(data))
    piece = data[start : start + rng.choice(_PIECE_BYTES)]
    return data[:start] + piece * ((min(length, max_bytes) - len(data)) // len(piece)) + data[start:]
