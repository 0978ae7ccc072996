"""A generator of strings that could inject directives into the HAProxy configuration."""

from __future__ import annotations

import random

PIECES = [
    *"'\"\\#$%{}()[],;:&?*!|/ -.=aZ0é😀",
    *("\n", "\r", "\t", "\0", "\x7f", "\u2028", "\ud800", "  ", "''", "\\'", "\\x0a", "\\1", "$1", "%%", "%0a", "%ci"),
    *("${HOME}", '"$PATH"', "%[env(PATH)]", "{env.HOME}", " if TRUE", " }", "-f /etc/passwd", "\n  http-request deny"),
]
WHOLE = ["", "if", "unless", "-m", "--", "-i", "-f", "{", "}", "||", "!", "#", "'", ".if", "a" * 5000, "0.0.0.0"]


def hostile(rng: random.Random) -> str:
    if rng.random() < 0.15:
        return rng.choice(WHOLE)
    return rng.choice(["", "/"]) + "".join(rng.choices(PIECES, k=rng.randint(1, 4)))
