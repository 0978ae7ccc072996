"""Print the output of an operation (master/operations/output.py)."""

from __future__ import annotations

import textwrap
from collections.abc import Iterable

import click

from orchestr8.api.cluster.drain import NODE_LINE
from orchestr8.api.operation import BUILD_LOG, POD_LOG, RESULT, WARNING
from orchestr8.cli.output import printing
from orchestr8.cli.output.wrapping import echo, terminal_width
from orchestr8.util.terminal_text import sanitized


class OutputPrinter:
    """Prints each line once, although a master repeats the lines after a lost connection."""

    def __init__(self) -> None:
        self._next_number = 0

    def print_lines(self, lines: Iterable[tuple[int, str, str]]) -> None:
        for number, kind, text in lines:
            if number < self._next_number:
                continue
            if number > self._next_number:
                echo(f"({number - self._next_number} lines omitted)", err=True)
            self._next_number = number + 1
            self.print_line(kind, text)

    def print_line(self, kind: str, text: str) -> None:
        if kind in (BUILD_LOG, POD_LOG):
            print_log_line(text, "  | " if kind == POD_LOG else "")
        elif kind == WARNING:
            printing.print_warnings([sanitized(text)])
        else:
            echo(sanitized(text), err=kind not in (RESULT, NODE_LINE))


def print_log_line(text: str, margin: str = "") -> None:
    """Print a line of a log. A long line is wrapped rather than cut, because an error ends with its cause."""
    width = terminal_width(err=True)
    for line in sanitized(click.unstyle(text)).split("\n"):
        rows = textwrap.wrap(line, max(width - len(margin), 1), break_on_hyphens=False) if width else [line]
        click.echo("\n".join(margin + row for row in rows), err=True)
