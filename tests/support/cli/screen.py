"""Render a program's output as an 80-column terminal shows it."""

from __future__ import annotations

import pyte

COLUMNS = 80
_ROWS = 400  # includes the rows that would have scrolled away


def screen_rows(output: str) -> list[str]:
    """Return the rows that remain on the screen. Fail if the terminal had to wrap a line, even an erased one."""
    rows = _render(output, COLUMNS)
    assert rows == _render(output, 2 * COLUMNS), "the terminal wrapped a line:\n" + "\n".join(rows)
    return rows


def _render(output: str, columns: int) -> list[str]:
    screen = pyte.Screen(columns, _ROWS)
    pyte.Stream(screen).feed(output.replace("\n", "\r\n"))
    return "\n".join(row.rstrip() for row in screen.display).rstrip().splitlines()
