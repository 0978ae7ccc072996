"""Generation of a man page for every command from its --help. Source: man(7) and groff_man(7)."""

from __future__ import annotations

import inspect
import re
from collections.abc import Iterable, Iterator

import click

from orchestr8 import __version__
from orchestr8.cli.output.failures import EXIT_CODES
from orchestr8.release import build_info

FIRST_LINE = '.\\" Written by orchestr8 from its commands.\n'

_PROGRAM = "orchestr8"
_SUMMARY_CHARACTERS = 200
_ESCAPES = {"\\": r"\e", "-": r"\-", "'": r"\(aq", '"': r"\(dq", "`": r"\(ga", "~": r"\(ti", "^": r"\(ha"}
_PASSTHROUGH_CODES = "`exec`, `attach`, `run`, `debug` and `kubectl` exit with the code of the program that they ran."
_ENVIRONMENT = {
    "KUBECONFIG": "Colon-separated list of kubeconfig files; default: ~/.kube/config.",
    "EDITOR": "The editor for `orchestr8 edit`.",
    "KUBECTL_EXTERNAL_DIFF": "The diff program for `orchestr8 diff`.",
}


def pages(root: click.Command) -> dict[str, str]:
    """Return the pages by file name, such as orchestr8.1 and orchestr8-rollout-undo.1."""
    return dict(_pages(root.make_context(_PROGRAM, [], resilient_parsing=True)))


def _pages(context: click.Context) -> Iterator[tuple[str, str]]:
    children = list(_subcommand_contexts(context))
    yield f"{_name(context)}.1", FIRST_LINE + "".join(f"{line}\n" for line in _page(context, children))
    for each in children:
        yield from _pages(each)


def _subcommand_contexts(context: click.Context) -> Iterator[click.Context]:
    if isinstance(group := context.command, click.Group):
        for name in group.list_commands(context):
            if command := group.get_command(context, name):
                yield click.Context(command, context, name)


def _page(context: click.Context, children: list[click.Context]) -> Iterator[str]:
    command, name = context.command, _name(context)
    date = build_info.date().partition("T")[0]
    yield f'.TH {name.upper()} 1 {date} "{_PROGRAM} {__version__}" "{_PROGRAM} manual"'
    yield from (".nh", ".ad l", ".SH NAME", _escaped(f"{name} - {_summary(context)}"))
    yield from (".SH SYNOPSIS", f".B {_escaped(context.command_path)}")
    yield _escaped(" ".join(command.collect_usage_pieces(context)))
    yield from (".SH DESCRIPTION", *_paragraphs(command.help or _summary(context)))
    records = (parameter.get_help_record(context) for parameter in command.get_params(context))
    yield from _section("OPTIONS", (record for record in records if record))
    yield from _section("COMMANDS", ((str(each.info_name), _summary(each)) for each in children))
    if command.epilog:
        yield from (".SH EXAMPLES", *_paragraphs(re.sub(r"Examples?:\n", "", command.epilog)))
    if context.parent is None:
        yield from _section("EXIT STATUS", ((str(code), meaning) for code, meaning in EXIT_CODES.items()))
        yield from (".PP", _prose(_PASSTHROUGH_CODES))
        yield from _section("ENVIRONMENT", _ENVIRONMENT.items())
    related = [_name(each) for each in (context.parent, *children) if each]
    yield from (".SH SEE ALSO", ",\n".join(f".BR {_escaped(each)} (1)" for each in related))


def _section(title: str, rows: Iterable[tuple[str, str]]) -> Iterator[str]:
    for number, (term, meaning) in enumerate(rows):
        if not number:
            yield f".SH {title}"
        yield from (".TP", rf"\fB{_escaped(term)}\fR", _prose(meaning) or r"\&")


def _paragraphs(text: str) -> Iterator[str]:
    """Yield the roff lines for a help text. A paragraph that starts with a backspace is not rewrapped."""
    for number, paragraph in enumerate(re.split(r"\n\s*\n", inspect.cleandoc(text).partition("\f")[0])):
        if number:
            yield ".PP"
        if paragraph.startswith("\b"):
            lines = inspect.cleandoc(paragraph.lstrip("\b")).splitlines()
            yield from (".nf", *(_escaped(line.rstrip()) for line in lines), ".fi")
        else:
            yield _prose(paragraph)


def _prose(text: str) -> str:
    """Format a paragraph, with backquoted text in bold."""
    return re.sub(r"\\\(ga(.+?)\\\(ga", r"\\fB\1\\fR", _escaped(" ".join(text.replace("\b", "").split())))


def _escaped(text: str) -> str:
    """Escape a line so that roff neither interprets nor substitutes any of it."""
    escaped = "".join(_ESCAPES.get(char, char if char.isascii() else rf"\[u{ord(char):04X}]") for char in text)
    return rf"\&{escaped}" if escaped.startswith(".") else escaped


def _name(context: click.Context) -> str:
    return "-".join([*([_name(context.parent)] if context.parent else []), str(context.info_name)])


def _summary(context: click.Context) -> str:
    return context.command.get_short_help_str(_SUMMARY_CHARACTERS).removesuffix(".")
