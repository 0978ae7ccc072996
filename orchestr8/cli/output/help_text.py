"""Fit the examples in ``--help`` to the terminal. click wraps only the paragraphs that are not preformatted."""

from __future__ import annotations

import click

from orchestr8.cli.output.wrapping import wrap

_PREFORMATTED = "\b\n"
_RIGHT_MARGIN = 2  # click subtracts this from the terminal's width


class ExampleFormatter(click.HelpFormatter):
    def write_text(self, text: str) -> None:
        width = self.width + _RIGHT_MARGIN - self.current_indent
        super().write_text("\n\n".join(_fit_examples(each, width) for each in text.split("\n\n")))


def _fit_examples(paragraph: str, width: int) -> str:
    """If an example is too wide, move every comment above its command and continue long commands."""
    lines = paragraph.split("\n")
    if not paragraph.startswith(_PREFORMATTED) or max(map(len, lines)) <= width:
        return paragraph
    stacked: list[str] = []
    for line in lines:
        command, _, comment = line.partition("  # ")
        if comment and command.strip() and not stacked[-1].endswith("\\"):
            stacked += [f"{command.removesuffix(command.lstrip())}# {comment}", command.rstrip()]
        else:
            stacked.append(line)
    return wrap("\n".join(stacked), width)
