"""Show what a function prints, again and again: in place on a terminal, and elsewhere whenever it has changed."""

from __future__ import annotations

import contextlib
import io
import shutil
import sys
import time
from collections.abc import Callable
from typing import NoReturn

import click

from orchestr8.terminal_text import WIPED_SCREEN, visible_length

_PAUSE_SECONDS = 1.0


class _Recording(io.StringIO):
    """Keeps what is printed, with its colours if they are for a terminal."""

    def __init__(self, for_terminal: bool) -> None:
        super().__init__()
        self._for_terminal = for_terminal

    def isatty(self) -> bool:
        return self._for_terminal


def redraw_for_ever(show: Callable[[], None]) -> NoReturn:
    """Call ``show`` every second, until it raises or the user interrupts. Its stderr is part of the picture."""
    on_terminal, shown = sys.stdout.isatty(), ""
    while True:
        recording = _Recording(on_terminal)
        with contextlib.redirect_stdout(recording), contextlib.redirect_stderr(recording):
            show()
        text = recording.getvalue()
        picture = WIPED_SCREEN + _fitted(text, *shutil.get_terminal_size()) if on_terminal else f"{text}\n"
        if picture != shown:
            click.echo(picture, nl=False)  # in one write, so that nothing flickers
        shown = picture
        time.sleep(_PAUSE_SECONDS)


def _fitted(text: str, columns: int, rows: int) -> str:
    """Return the first lines that fit on the screen, because the beginning would scroll away otherwise."""
    lines = text.splitlines()
    for count, line in enumerate(lines):
        rows -= max(1, -(-visible_length(line) // columns))
        if rows < 2:
            return "\n".join([*lines[:count], f"({len(lines) - count} more lines in a larger window)", ""])
    return text
