"""Sanitises terminal output, because any user who can write objects can put escape sequences into them.

``guard_terminals`` installs a filter beneath standard output and standard error, so that no output can bypass it.
Output to a pipe or file is not filtered. Our own escape sequences contain a random number that differs in each process,
so untrusted text cannot forge them.
"""

from __future__ import annotations

import codecs
import io
import os
import re
import sys
import unicodedata
from typing import BinaryIO, TextIO

_NUMBER = int.from_bytes(os.urandom(4), "big") | 1 << 32
_MARK = f"\x1b[{_NUMBER};"
_OWN_SEQUENCE = re.compile(rf"({re.escape(_MARK)}[0-9;]*[mGHJK])")
_COLOURS = re.compile(r"\x1b\[([0-9;]*m)")
# Control characters, and the bidirectional overrides that reorder text.
_CONTROL_CHARACTERS = re.compile(r"\r(?!\n)|[\x00-\x08\x0b\x0c\x0e-\x1f\x7f-\x9f\u202a-\u202e\u2066-\u2069]")
_OVERLONG_WORD = re.compile(r"(?<!\S)\S{10000,}")  # a name, for example, can be as long as a whole request
_SHOWN = 200
_SGR = {"bold": "1", "red": "31", "green": "32", "yellow": "33", "cyan": "36"}

WIPED_LINE = f"{_MARK}G{_MARK}K"  # move to the first column and clear the line
WIPED_SCREEN = f"{_MARK}H{_MARK}J"


def sanitized(text: str) -> str:
    """Return ``text`` without control characters. Newlines, tabs and our own colours are preserved.

    A lone carriage return becomes a newline.
    """
    parts = _OWN_SEQUENCE.split(text)  # text, our own sequence, text, ...
    parts[::2] = (_CONTROL_CHARACTERS.sub(_replacement, part) for part in parts[::2])
    return "".join(parts)


def visible_length(text: str) -> int:
    """Return the number of columns that the text occupies on a terminal."""
    plain = _OWN_SEQUENCE.sub("", text)
    if plain.isascii():
        return len(plain)
    return sum(
        2 if unicodedata.east_asian_width(each) in "WF" else 1 for each in plain if not unicodedata.combining(each)
    )


def styled(text: str, *styles: str) -> str:
    """Colour a text.

    The styles are bold, red, green, yellow and cyan. click removes them if the output is not a terminal.
    """
    codes = ";".join(_SGR[style] for style in styles)
    return f"{_MARK}{codes}m{text}{_MARK}0m"


def with_colours(text: str) -> str:
    """Mark the colours in ``text`` as allowed. Use this for the output of containers and of our libraries."""
    return _COLOURS.sub(lambda match: _MARK + match[1], text)


def guard_terminals() -> None:
    """Filter everything that this process writes to a terminal from now on."""
    sys.stdout, sys.stderr = _guarded(sys.stdout), _guarded(sys.stderr)


def program_output(stream: TextIO, *, raw: bool = False) -> BinaryIO:
    """Return the stream for a container's output.

    With ``raw``, the container controls the terminal and nothing is filtered.
    """
    stream.flush()
    guard = stream.buffer
    if not isinstance(guard, _Guard):
        return guard
    return guard.terminal if raw else _ProgramOutput(guard)


def _replacement(match: re.Match[str]) -> str:
    return "\n" if match[0] == "\r" else "?"


def _truncate(match: re.Match[str]) -> str:
    return f"{match[0][:_SHOWN]}...({len(match[0])} characters; redirect the output to see all)"


def _guarded(stream: TextIO) -> TextIO:
    if stream is None or not stream.isatty() or isinstance(stream.buffer, _Guard):
        return stream
    guard = _Guard(stream.buffer, stream.encoding)
    return io.TextIOWrapper(guard, encoding=stream.encoding, errors="replace", line_buffering=True)  # type: ignore[type-var]


class _Guard(io.BufferedIOBase):
    """Filters the output of a text stream to its terminal, and erases a progress line before any other output."""

    _shows_progress = False  # shared, because stdout and stderr write to the same screen

    def __init__(self, terminal: BinaryIO, encoding: str) -> None:
        self.terminal = terminal
        self.encoding = encoding
        self._decoder = codecs.getincrementaldecoder(encoding)(errors="replace")

    def write(self, data: bytes | bytearray | memoryview) -> int:  # type: ignore[override]
        self.show(self._decoder.decode(bytes(data)))
        return len(data)

    def show(self, text: str) -> None:
        if not text:
            return
        is_update = text.startswith(WIPED_LINE)
        if _Guard._shows_progress and not is_update:
            text = WIPED_LINE + text
        _Guard._shows_progress = is_update and text != WIPED_LINE
        shown = _OVERLONG_WORD.sub(_truncate, sanitized(text)).replace(_MARK, "\x1b[")
        self.terminal.write(shown.encode(self.encoding, errors="replace"))

    def flush(self) -> None:
        if not self.terminal.closed:
            self.terminal.flush()

    def writable(self) -> bool:
        return True

    def isatty(self) -> bool:
        return True

    def fileno(self) -> int:
        return self.terminal.fileno()


class _ProgramOutput(io.BufferedIOBase):
    """Passes a program's output through the terminal's filter, preserving its colours."""

    def __init__(self, guard: _Guard) -> None:
        self._guard = guard
        self._decoder = codecs.getincrementaldecoder("utf-8")(errors="replace")

    def write(self, data: bytes | bytearray | memoryview) -> int:  # type: ignore[override]
        self._guard.show(with_colours(self._decoder.decode(bytes(data))))
        return len(data)

    def flush(self) -> None:
        self._guard.flush()
