"""Print problems: as short paragraphs on a terminal, and as one line each for scripts."""

from __future__ import annotations

import datetime as dt
import re
from collections.abc import Iterable, Mapping
from typing import TYPE_CHECKING, Any

from orchestr8.cli.deps import command_deps
from orchestr8.cli.output.wrapping import echo, terminal_width
from orchestr8.util.terminal_text import sanitized, styled

if TYPE_CHECKING:
    from orchestr8.problems import Problem

_NEXT_STEP = r"(?<=\.) (?=Next(?:, on [^:]{1,1000})?: )"


def print_problems(problems: Iterable[Problem], now: dt.datetime | None = None, *, err: bool = True) -> None:
    for each in problems:
        print_problem(each.severity, each.text(now), err=err)


def print_reported_problems(response: Mapping[str, Any]) -> None:
    """Print the problems in the cluster status or the list of masters."""
    if response["problems"]:
        import msgspec  # imported late, because most commands never need these

        from orchestr8.problems import Problem, shown

        print_problems(shown(msgspec.convert(response["problems"], list[Problem])), command_deps().clock.now())


def print_problem(severity: str, text: str, *, err: bool = True) -> None:
    """Print a line in the format of ``Problem.text``. On a terminal, the next step gets a line of its own."""
    if terminal_width(err=err):
        text = re.sub(_NEXT_STEP, "\n  ", text)
    echo(sanitized(text), err=err, label=styled(f"{severity}: ", "yellow" if severity == "warning" else "red", "bold"))
