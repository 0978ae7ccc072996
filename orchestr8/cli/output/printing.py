"""Print tables, JSON, YAML and progress.

Results go to stdout and messages to stderr. Colours and updating lines are used only on a terminal; elsewhere, each
update is printed on its own line.
"""

from __future__ import annotations

import datetime as dt
import json
import re
import sys
from collections.abc import Iterable, Sequence
from typing import Any

import click

from orchestr8.cli.deps import command_deps
from orchestr8.cli.output.problem_list import print_problem
from orchestr8.cli.output.wrapping import DEFAULT_WIDTH, echo, terminal_width, truncate, wrap, wrap_words
from orchestr8.util.terminal_text import WIPED_LINE, sanitized, styled, visible_length

_GAP = "   "
_NARROW_GAP = "  "
_MIN_WIDTH = 3
_MIN_WRAPPED_WIDTH = 30
_GOOD = {"Running", "Ready", "Active", "Completed", "Succeeded", "True", "Bound"}
_WAITING = {"Pending", "ContainerCreating", "Terminating", "PodInitializing", "SchedulingDisabled", "Unknown"}
_ESCAPED = r"[\x7f-\x9f\u2028-\u202e\u2066-\u2069]"  # json.dumps already escapes characters below U+0020
_BAD = ("Error", "BackOff", "NotReady", "Failed", "Invalid", "OOMKilled", "Evicted", "Lost")
_DIFFERENCE_COLOURS = {"+": "green", "-": "red", "@": "cyan"}
_UNITS = (("day", 86_400), ("hour", 3600), ("minute", 60), ("second", 1))


class TextTable:
    """A table with a header. Later rows keep the earlier column widths, so that a watch stays aligned.

    If it is too wide for the terminal, its last column is wrapped, or its widest columns move below each row.
    """

    def __init__(
        self, columns: Sequence[str], *, header: bool = True, as_written: bool = False, fit: bool = True
    ) -> None:
        """Set the columns. ``as_written`` keeps their case. Without ``fit``, a row is one line, as in kubectl."""
        self._titles = columns
        self._columns = list(columns) if as_written else [column.upper() for column in columns]
        self._header = header
        self._limit = (terminal_width() if fit else None) or sys.maxsize
        self._widths: list[int] = []
        self._gap = _GAP
        self._inline = list(range(len(columns)))

    def show(self, rows: Iterable[Sequence[Any]]) -> None:
        cells = [[_cell(value) for value in row] for row in rows]
        first = not self._widths
        headers = [self._columns] if first and self._header else []
        self._widths = [
            max([width, *(len(row[index]) for row in (*headers, *cells))])
            for index, width in enumerate(self._widths or [_MIN_WIDTH] * len(self._columns))
        ]
        if first and self._room_for_last_column() < self._widths[-1]:
            self._narrow(cells)
        color = sys.stdout.isatty()
        out = [self._line(row, True, color) for row in headers]
        moved = [index for index in range(len(self._columns)) if index not in self._inline]
        shared = [index for index in moved if len(cells) > 1 and len({row[index] for row in cells}) == 1]
        separate = [index for index in moved if index not in shared]
        for row in cells:
            out += [self._line(row, False, color), *self._lines_below(row, separate)]
        if shared:
            out += self._lines_below(cells[0], shared, " (all rows)")
        if out:
            click.echo("\n".join(out))

    def _room_for_last_column(self) -> int:
        return self._limit - sum(self._widths[index] + len(self._gap) for index in self._inline[:-1])

    def _narrow(self, cells: list[list[str]]) -> None:
        self._gap = _NARROW_GAP
        while len(self._inline) > 1:
            last = self._inline[-1]
            wrapped_width = max([_MIN_WRAPPED_WIDTH, *(len(word) for row in cells for word in row[last].split())])
            if min(self._widths[last], wrapped_width) <= self._room_for_last_column():
                return
            self._inline.remove(max(reversed(self._inline[1:]), key=self._widths.__getitem__))

    def _line(self, row: list[str], is_header: bool, color: bool) -> str:
        last, room = row[self._inline[-1]], self._room_for_last_column()
        if visible_length(last) > room >= _MIN_WRAPPED_WIDTH:
            last = ("\n" + " " * (self._limit - room)).join(wrap_words(last, room))
        padded = [*(row[index].ljust(self._widths[index]) for index in self._inline[:-1]), last]
        if color and is_header:
            padded = [styled(text, "bold") for text in padded]
        elif color:
            padded = [_colored(text) for text in padded]
        return self._gap.join(padded).rstrip()

    def _lines_below(self, row: list[str], indexes: list[int], note: str = "") -> list[str]:
        moved = [f"{self._titles[index]}{note}: {row[index]}" for index in indexes if row[index]]
        return [wrap("  " + "; ".join(moved), self._limit)] if moved else []


def table_rows(table: dict[str, Any], *, wide: bool, with_namespace: bool) -> tuple[list[str], list[list[Any]]]:
    """Return the columns and rows of a server-side ``Table``.

    Columns with a priority above 0 appear only with -o wide.
    """
    indexes = [
        index for index, column in enumerate(table["columnDefinitions"]) if wide or not column.get("priority", 0)
    ]
    columns = [table["columnDefinitions"][index]["name"] for index in indexes]
    cells = (row["cells"] for row in table.get("rows") or ())
    rows = [["" if row[index] is None else row[index] for index in indexes] for row in cells]
    if with_namespace:
        columns.insert(0, "Namespace")
        for row, source in zip(rows, table.get("rows") or (), strict=True):
            row.insert(0, source.get("object", {}).get("metadata", {}).get("namespace", ""))
    return columns, rows


def show_json(document: Any) -> None:
    text = json.dumps(document, indent=4, sort_keys=True, ensure_ascii=False)
    click.echo(re.sub(_ESCAPED, lambda match: f"\\u{ord(match[0]):04x}", text))


def show_yaml(document: Any) -> None:
    from orchestr8.manifests import yaml_values

    click.echo(yaml_values.dump(document), nl=False)


def show_object(document: Any, output_format: str, *, with_managers: bool = False) -> None:
    """Print an object as JSON or YAML. Like kubectl, omit managedFields unless requested."""
    visible = document if with_managers else without_managers(document)
    show_json(visible) if output_format == "json" else show_yaml(visible)


def without_managers(document: Any) -> Any:
    if not isinstance(document, dict):
        return document
    if isinstance(document.get("items"), list):
        document = {**document, "items": [without_managers(item) for item in document["items"]]}
    metadata = document.get("metadata")
    if not isinstance(metadata, dict) or "managedFields" not in metadata:
        return document
    return {**document, "metadata": {name: value for name, value in metadata.items() if name != "managedFields"}}


def print_difference(before: str, after: str, before_name: str, after_name: str) -> None:
    """Print a unified diff of two texts."""
    import difflib

    for line in difflib.unified_diff(before.splitlines(), after.splitlines(), before_name, after_name, lineterm=""):
        colour = _DIFFERENCE_COLOURS.get(line[:1])
        click.echo(styled(sanitized(line), colour) if colour else sanitized(line))


def print_warnings(texts: Iterable[str]) -> None:
    for text in texts:
        print_problem("warning", text)


def age_of(timestamp: str) -> str:
    """Return the age of an API timestamp."""
    return format_age(command_deps().clock.now().timestamp() - dt.datetime.fromisoformat(timestamp).timestamp())


def format_age(seconds: float) -> str:
    """Format an age like kubectl, with two units for small values."""
    total = max(0, int(seconds))
    if total < 120:
        return f"{total}s"
    minutes, hours, days = total // 60, total // 3600, total // 86_400
    if minutes < 10:
        return f"{minutes}m{total % 60}s" if total % 60 else f"{minutes}m"
    if hours < 3:
        return f"{minutes}m"
    if hours < 8:
        return f"{hours}h{minutes % 60}m" if minutes % 60 else f"{hours}h"
    if hours < 48:
        return f"{hours}h"
    if days < 8:
        return f"{days}d{hours % 24}h" if hours % 24 else f"{days}d"
    if days < 730:
        return f"{days}d"
    return f"{days // 365}y{days % 365}d" if days < 2920 and days % 365 else f"{days // 365}y"


class ProgressLine:
    """A progress message on stderr that appears once a command has waited for a second.

    On a terminal it is one line that is updated and finally erased. Elsewhere each update is a new line, except
    that a growing size is shown only now and then.
    """

    _DELAY_SECONDS, _SIZE_SECONDS = 1.0, 5.0
    _SIZES = re.compile(r"[\d.]+ (?:[KMGT]i)?B\b")

    def __init__(self) -> None:
        self._clock = command_deps().clock
        self._since = self._clock.monotonic_seconds()
        self._terminal = sys.stderr.isatty()
        self._shown, self._shown_at = "", 0.0

    def __enter__(self) -> ProgressLine:
        return self

    def __exit__(self, *_: object) -> None:
        if self._terminal and self._shown:
            click.echo(WIPED_LINE, err=True, nl=False)

    def print_line(self, text: str, *, err: bool = False) -> None:
        """Print a permanent line above the progress line."""
        echo(text, err=err)

    def update(self, text: str, reason: str = "") -> None:
        """Show the progress and the reason for a delay. If both do not fit, the reason gets most of the line."""
        waited = self._clock.monotonic_seconds() - self._since
        if waited < self._DELAY_SECONDS:
            return
        if self._terminal:
            # Only one row can be erased, so the line must not wrap. Some terminals wrap at the last column.
            clock = f"  {int(waited)} s"
            room = (terminal_width(err=True) or DEFAULT_WIDTH) - len(clock) - 1
            text, reason = (" ".join(sanitized(each).split()) for each in (text, reason))
            if reason:
                text = f"{truncate(text, max(room // 3, room - visible_length(reason) - 4))}; {reason}"
            click.echo(f"{WIPED_LINE}{truncate(f'  {text}', room)}{clock}", err=True, nl=False)
            self._shown = text
        elif (line := " ".join((f"{text}; {reason}" if reason else text).split())) != self._shown:
            is_same_step = self._SIZES.split(line) == self._SIZES.split(self._shown)
            if not is_same_step or waited - self._shown_at >= self._SIZE_SECONDS:
                click.echo(f"  {line}", err=True)
                self._shown, self._shown_at = line, waited


def _cell(value: Any) -> str:
    """Return a cell's text without control characters, even for a pipe, because ``less`` may display it."""
    return "<none>" if value is None else sanitized(str(value).replace("\n", " "))


def _colored(text: str) -> str:
    word = text.strip().partition(",")[0]
    if word in _GOOD:
        return styled(text, "green")
    if word in _WAITING:
        return styled(text, "yellow")
    if any(bad in word for bad in _BAD) and " " not in word:
        return styled(text, "red")
    return text


def format_count(number: int, noun: str) -> str:
    """Return ``one host`` or ``3 hosts``."""
    return f"one {noun}" if number == 1 else f"{number} {noun}s"


def format_duration(seconds: float) -> str:
    """Return a duration such as ``one hour`` or ``90 minutes``, in the largest unit without a remainder."""
    total = int(seconds)
    name, size = next((unit for unit in _UNITS if total >= unit[1] and total % unit[1] == 0), _UNITS[-1])
    return format_count(total // size, name)
