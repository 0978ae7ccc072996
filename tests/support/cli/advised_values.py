"""Find the run-time values that a message puts into a command without quoting them for the shell.

A value is safe if it is quoted, a constant, a number or a namespace, whose name is a DNS label. A value with one of the
names in FRAGMENT is several words. It is not quoted as a whole, so the strings that define it are checked instead.
"""

from __future__ import annotations

import ast
import re
from collections.abc import Iterator

from tests.support.cli.advised_commands import Message, command_spans, render

FRAGMENT = r"_?(?:where|scope|typed|verb|included|flag|(?:\w+_)?(?:arguments?|options?|words)|\w+(?:Arguments|Options))"
_SAFE = re.compile(
    rf"""
    (?:shlex\.)?quote\(.*\) | shlex\.join\(.*\) | .*\.map\(quote\)\.join\(.*\) | '\ '\.join\(map\(quote,.*\)
    | (?:\w+\.)*_?[A-Z][A-Z0-9_]+
    | .*:d | Number\(.*\) | Math\..*
    | (?:[\w.\[\]']+[.\[_]|\w+\.get\()?'?namespace'?[\])]? (?:\ or\ cluster\.namespace)?
    | (?:[\w.\[\]]+\.)?(?:{FRAGMENT}|program|named|scopeOption)(?:\(.*\))?
    """,
    re.VERBOSE,
)
_OPTIONS = r"`-(?:«[^»]*»|[^`])*`|(?<=\badd |\buse )--(?:[\w-]+[ =]«[^»]*» ?-*)+"
_PROGRAMS = r"(?:(?:^|(?<=`)|(?<=: ))(?:chmod|chown|journalctl|kubectl|rm|systemctl)|(?<=`)(?:docker|podman|ssh)) "
_OTHER_ADVICE = re.compile(rf"{_OPTIONS}|{_PROGRAMS}(?:«[^»]*»|[^`\n,;:(])*")
_URL_QUOTE = re.compile(r"^from urllib.parse import .*\bquote\b", re.MULTILINE)
_VALUE = re.compile(r"«([^»]*)»")
_JS_CONDITIONAL = re.compile(r".* (?:&&|\?\?|\?) (.*)")


def unquoted_values(message: Message, source: str) -> Iterator[str]:
    """Yield the expression of each unsafe value in the message's commands and advised options."""
    if "«" not in message.text:
        return
    spans = [*command_spans(message.text), *(found.span() for found in _OTHER_ADVICE.finditer(message.text))]
    for found in _VALUE.finditer(message.text):
        is_for_urls = found[1].startswith("quote(") and _URL_QUOTE.search(source)
        if any(start <= found.start() < end for start, end in spans) and (is_for_urls or not _is_safe(found[1])):
            yield found[1]


def unquoted_in_fragments(source: str) -> Iterator[tuple[int, str]]:
    """Yield the line and expression of each unsafe value in a string that a fragment's name stands for."""
    for node in ast.walk(ast.parse(source)):
        match node:
            case ast.FunctionDef(name=name) if re.fullmatch(FRAGMENT, name):
                values = [each.value for each in ast.walk(node) if isinstance(each, ast.Return) and each.value]
            case ast.Assign(targets=[ast.Name(id=name)]) if re.fullmatch(FRAGMENT, name):
                values = [node.value]
            case _:
                continue
        for each in (each for value in values for each in _strings(value)):
            if re.search(r"(?:^| )--?[a-z]", text := render(each, {})):
                yield from ((each.lineno, found) for found in _VALUE.findall(text) if not _is_safe(found))


def _strings(node: ast.AST) -> Iterator[ast.JoinedStr]:
    """Yield the f-strings of an expression. Those in a list are a program's arguments, which no shell reads."""
    if isinstance(node, ast.JoinedStr):
        yield node
    elif not isinstance(node, ast.List | ast.Tuple):
        for child in ast.iter_child_nodes(node):
            yield from _strings(child)


def _is_safe(expression: str) -> bool:
    if conditional := _JS_CONDITIONAL.fullmatch(expression):
        return "`" in conditional[1] and all(map(_is_safe, re.findall(r"\$\{([^}]*)\}", conditional[1])))
    return _SAFE.fullmatch(expression) is not None
