"""Wrap messages to the width of the terminal, so that the commands in them can still be pasted.

Pipes and files get the text unchanged, because scripts parse it. A word is never split: the terminal wraps a long URL
or token itself, and it is still copied as one word.
"""

from __future__ import annotations

import os
import re
import sys
from collections.abc import Iterable

import click

from orchestr8.util.terminal_text import visible_length

DEFAULT_WIDTH = 80
_INDENT = "  "
_CONTINUED = " \\"
_MAX_LINE_LENGTH = 10_000  # the text is untrusted, and some of the patterns below take quadratic time
# Masters of every release send advice as plain text, so a command is recognised by the program that it starts with.
_PROGRAMS = (
    r"[\w./~-]*orchestr8|[\w./-]*python[\d.]*|sudo|kubectl|helm|systemctl|journalctl|timedatectl|sysctl|apt|apt-get"
    r"|podman|nft|ip6?tables[\w-]*|ufw|firewall-cmd|modprobe|curl|ssh|scp|echo|df|ip|ss|rm|mv|cp|chmod|chown|mkdir"
    r"|printf|dnf|grubby|sed(?= -i)|docker|eval|export(?= \w+=)"
)
_COMMAND = rf"(?:{_PROGRAMS}) (?!(?:is|was|has|does|did|cannot|can|will|and|on|to|from|failed|needs|runs)\b|\d+\.)"
_QUOTED = r"""'[^']*'|"(?:[^"\\]|\\.)*\""""
_SHELL_WORD = rf"(?:{_QUOTED}|\\.|\S)+"
# The command runs to the end of the line, or to its remark. A comma or full stop continues the sentence.
_FINAL_COMMAND = rf"(?:^ *|(?<=:) +)({_COMMAND}(?:{_QUOTED}|(?![,.] |  # ).)*)"
_PROSE_WORD = rf"(?:`[^`]*`|\({_COMMAND}[^()]*\)|(?<=: ){_COMMAND}(?:{_QUOTED}|(?![,.;] ).)*|\S)+"


def terminal_width(*, err: bool = False) -> int | None:
    """Return the width of stdout or stderr, or None unless it is a terminal that reports its size."""
    stream = sys.stderr if err else sys.stdout
    try:
        return (os.get_terminal_size(stream.fileno()).columns or None) if stream.isatty() else None
    except OSError:
        return None


def echo(text: str = "", *, err: bool = False, label: str = "") -> None:
    """Print a message, wrapped on a terminal. Use ``click.echo`` for data, such as YAML and logs."""
    width = terminal_width(err=err)
    click.echo(wrap(text, width, label=label) if width else label + text, err=err)


def confirm(question: str, *, default: bool = False, err: bool = False) -> None:
    """Ask a yes-or-no question, wrapped on a terminal. Raises click.Abort unless the answer is yes."""
    width = terminal_width(err=err)
    try:
        click.confirm(wrap(question, width - len(" [y/N]: yes")) if width else question, default, abort=True, err=err)
    except click.Abort:
        if not sys.stdin.isatty():
            echo("\nnot confirmed: without a terminal, add --yes", err=True)
        raise


def wrap(text: str, width: int, *, label: str = "") -> str:
    """Wrap each line that is too long. ``label``, such as ``error: ``, precedes the first line."""
    lines = enumerate(text.split("\n"))
    return "\n".join(part for number, line in lines for part in _wrap_line("" if number else label, line, width))


def wrap_words(text: str, width: int, first: str = "", later: str = "") -> list[str]:
    """Wrap prose. ``first`` and ``later`` are the prefixes of the first line and of the other lines."""
    room = width - len(later)
    words: list[str] = []
    for word in re.findall(_PROSE_WORD, text) if len(text) <= _MAX_LINE_LENGTH else [text]:
        words += _split_command(word, room) if visible_length(word) > room else [word]
    return _fill(words, width, first, later)


def truncate(text: str, width: int) -> str:
    """Shorten plain text to ``width`` columns, ending it with an ellipsis."""
    if visible_length(text) <= width:
        return text
    kept = text[: max(0, width - 3)]
    while kept and visible_length(kept) > width - 3:
        kept = kept[:-1]
    return kept + "." * min(3, width)


def _wrap_line(label: str, line: str, width: int) -> list[str]:
    if len(line) > _MAX_LINE_LENGTH or visible_length(label + line) <= width:
        return [label + line]
    if line.lstrip().count("    (") == 1:  # an alternative, which is not part of the command before it
        command, _, alternative = line.rpartition("    (")
        return [*_wrap_line(label, command, width), *wrap_words(f"({alternative}", width, _INDENT, _INDENT)]
    margin = " " * (len(label + line) - len((label + line).lstrip(" ")))
    first, later = label or margin, margin + _INDENT
    if not label and line.startswith(f"{margin}# "):
        return _wrap_remark(line.removeprefix(f"{margin}# "), width, f"{margin}# ")
    commands = re.finditer(_FINAL_COMMAND, line)
    found = next((each for each in commands if line[each.end() :][:4] in ("", "  # ")), None)
    if found and "  # " not in line[: found.start()]:
        prose, command, remark = line[: found.start()], found[1], line[found.end() :].removeprefix("  # ")
    elif "  # " in line.partition("`")[0]:  # only a command has a remark, even if its program is unknown
        before, _, remark = line.partition("  # ")
        end = re.split("['\"]", before)[0].rfind(": ") + 1
        prose, command = before[:end], before[end:]
    else:
        return wrap_words(line, width, first, later)
    indent = later if prose or label else margin
    if visible_length(one_line := f"{first}{prose.strip()}{' ' if prose else ''}{command.strip()}") <= width:
        lines = [one_line]
    else:
        lines = wrap_words(prose, width, first, later) if prose or label else []
        for part in _split_command(command.strip(), width - len(indent)):
            lines.append(indent + part if visible_length(indent + part) <= width else part.lstrip())
    return lines + (_wrap_remark(remark, width, f"{indent}# ") if remark else [])


def _wrap_remark(remark: str, width: int, prefix: str) -> list[str]:
    """Wrap a shell comment. A command in it stays on one line, because a comment cannot be continued."""
    return _fill(re.findall(_PROSE_WORD, remark), width, prefix, prefix)


def _split_command(command: str, width: int) -> list[str]:
    """Split a command between its arguments, ending every line but the last with a backslash."""
    if visible_length(command) <= width:
        return [command]
    *continued, last = _fill(re.findall(_SHELL_WORD, command), width - len(_CONTINUED), "", _INDENT)
    return [*(line + _CONTINUED for line in continued), last]


def _fill(words: Iterable[str], width: int, first: str, later: str) -> list[str]:
    lines, gap = [first], ""
    for word in words:
        fits = visible_length(lines[-1] + gap + word) <= width and not lines[-1].endswith(_CONTINUED)
        if fits or (not gap and visible_length(first) <= len(later)):
            lines[-1] += gap + word
        else:
            lines.append(later + word)
        gap = " "
    return [line.rstrip() for line in lines]
