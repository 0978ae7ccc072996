"""Make text harmless for a terminal, which obeys some characters: anybody who may write objects can put them there.

``guard_terminals`` puts one filter below standard output and standard error, so that nothing passes it by; a pipe or
file gets every byte as it is. Colours of ours bear a number that is drawn anew in each process: nobody else can write
them.
"""

from __future__ import annotations

import codecs
import io
import os
import re
import sys
from typing import BinaryIO, TextIO

_NUMBER = int.from_bytes(os.urandom(4), "big") | 1 << 32
_MARK = f"\x1b[{_NUMBER};"
_OWN = re.compile(rf"({re.escape(_MARK)}[0-9;]*[mGHJK])")
_COLOURS = re.compile(r"\x1b\[([0-9;]*m)")
# Control characters, and those that let text appear in another order than it has.
_OBEYED = re.compile(r"\r(?!\n)|[\x00-\x08\x0b\x0c\x0e-\x1f\x7f-\x9f\u202a-\u202e\u2066-\u2069]")
_ENDLESS = re.compile(r"(?<!\S)\S{10000,}")  # a name, for one, may have as many characters as a request
_SHOWN = 200
_SGR = {"bold": "1", "red": "31", "green": "32", "yellow": "33", "cyan": "36"}

WIPED_LINE = f"{_MARK}G{_MARK}K"  # back to the first column, and nothing is left on the line
WIPED_SCREEN = f"{_MARK}H{_MARK}J"


def sanitized(text: str) -> str:
    """Return ``text`` without control characters. Lines, tabs and our own colours stay.

    A single carriage return begins a new line.
    """
    parts = _OWN.split(text)  # text, one of ours, text, ...
    parts[::2] = (_OBEYED.sub(_instead, part) for part in parts[::2])
    return "".join(parts)


def visible_length(text: str) -> int:
    """Return the number of characters without our own colours."""
    return len(_OWN.sub("", text))


def styled(text: str, *styles: str) -> str:
    """Colour a text.

    The styles are bold, red, green, yellow and cyan; click removes them where the output is no terminal.
    """
    codes = ";".join(_SGR[style] for style in styles)
    return f"{_MARK}{codes}m{text}{_MARK}0m"


def with_colours(text: str) -> str:
    """Let the colours of ``text`` pass as ours do: in the output of programs and of our libraries."""
    return _COLOURS.sub(lambda match: _MARK + match[1], text)


def guard_terminals() -> None:
    """Filter everything that this process writes to a terminal from now on."""
    sys.stdout, sys.stderr = _guarded(sys.stdout), _guarded(sys.stderr)


def program_output(stream: TextIO, *, raw: bool = False) -> BinaryIO:
    """Return the stream for the bytes that a container prints.

    With ``raw`` the terminal belongs to the container for the moment, and nothing is filtered.
    """
    stream.flush()
    guard = stream.buffer
    if not isinstance(guard, _Guard):
        return guard
    return guard.terminal if raw else _ProgramOutput(guard)


def _instead(match: re.Match[str]) -> str:
    return "\n" if match[0] == "\r" else "?"


def _cut(match: re.Match[str]) -> str:
    return f"{match[0][:_SHOWN]}...({len(match[0])} characters, whole in a pipe or file)"


def _guarded(stream: TextIO) -> TextIO:
    if stream is None or not stream.isatty() or isinstance(stream.buffer, _Guard):
        return stream
    guard = _Guard(stream.buffer, stream.encoding)
    return io.TextIOWrapper(guard, encoding=stream.encoding, errors="replace", line_buffering=True)  # type: ignore[type-var]


class _Guard(io.BufferedIOBase):
    """Filter what a text stream writes to its terminal."""

    def __init__(self, terminal: BinaryIO, encoding: str) -> None:
        self.terminal = terminal
        self.encoding = encoding
        self._decoder = codecs.getincrementaldecoder(encoding)(errors="replace")

    def write(self, data: bytes | bytearray | memoryview) -> int:  # type: ignore[override]
        self.show(self._decoder.decode(bytes(data)))
        return len(data)

    def show(self, text: str) -> None:
        shown = _ENDLESS.sub(_cut, sanitized(text)).replace(_MARK, "\x1b[")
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
    """Pass a program's output on, with its colours, through the terminal's filter."""

    def __init__(self, guard: _Guard) -> None:
        self._guard = guard
        self._decoder = codecs.getincrementaldecoder("utf-8")(errors="replace")

    def write(self, data: bytes | bytearray | memoryview) -> int:  # type: ignore[override]
        self._guard.show(with_colours(self._decoder.decode(bytes(data))))
        return len(data)

    def flush(self) -> None:
        self._guard.flush()
