"""Periodic redrawing of a function's output: in place on a terminal, and elsewhere whenever it changes."""

from __future__ import annotations

import contextlib
import io
import shutil
import sys
import time
from collections.abc import Callable
from typing import NoReturn, TextIO

import click

from orchestr8.util.terminal_text import WIPED_SCREEN, visible_length

_PAUSE_SECONDS = 1.0


class _Recording(io.StringIO):
    """A buffer for captured output, which is coloured and wrapped if the real output is a terminal."""

    def __init__(self, real: TextIO) -> None:
        super().__init__()
        self._real = real

    def isatty(self) -> bool:
        return self._real.isatty()

    def fileno(self) -> int:
        return self._real.fileno()


def redraw_forever(show: Callable[[], None]) -> NoReturn:
    """Call ``show`` every second until it raises or the user interrupts. Its stderr is captured too."""
    on_terminal, shown = sys.stdout.isatty(), ""
    while True:
        recording = _Recording(sys.stdout)
        with contextlib.redirect_stdout(recording), contextlib.redirect_stderr(recording):
            show()
        text = recording.getvalue()
        frame = WIPED_SCREEN + _fit_to_screen(text, *shutil.get_terminal_size()) if on_terminal else f"{text}\n"
        if frame != shown:
            click.echo(frame, nl=False)  # a single write avoids flicker
        shown = frame
        time.sleep(_PAUSE_SECONDS)


def _fit_to_screen(text: str, columns: int, rows: int) -> str:
    """Truncate the text to fit the screen, so that its first lines do not scroll away."""
    lines = text.splitlines()
    for count, line in enumerate(lines):
        rows -= max(1, -(-visible_length(line) // columns))
        if rows < 2:
            return "\n".join([*lines[:count], f"({len(lines) - count} more lines; enlarge the window to see them)", ""])
    return text
