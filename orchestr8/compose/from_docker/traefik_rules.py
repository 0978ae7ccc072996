"""Parse the expressions of Traefik: a router's rule, and the Docker provider's constraints. Raises ValueError."""

from __future__ import annotations

import re
from collections import deque
from collections.abc import Mapping
from typing import NamedTuple

from orchestr8.applications.objects import host_problem

_TOKEN = re.compile(r'`[^`]*+`|"(?:[^"\\]|\\.)*+"?|\w++|&&|\|\||\S', re.DOTALL)
_EARLY_LINE_END = re.compile(r"\)[ \t]*+\n\s*+\S")  # in Go's syntax, this ends the expression
_PATH = re.compile(r"/(?:[\w.~-]++/)*+[\w.~-]*+", re.ASCII)
_ANY_HOST = re.compile(r"\^?(?:\.[+*]|\{\w+:\.[+*]\})\$?")
_DEPTH_MAX = 20
_ALTERNATIVES_MAX = 500
_CONDITIONS_MAX = 100


class _Call(NamedTuple):
    name: str
    arguments: tuple[str, ...]
    is_negated: bool


_Alternatives = list[list[_Call]]  # the expression holds if all calls of one alternative do


class RequestSet(NamedTuple):
    """The requests for a host ("" for any) whose path equals or starts with ``path``.

    With ``is_approximate``, the rule may match only some of them.
    """

    host: str = ""
    path: str = "/"
    is_prefix: bool = True
    is_approximate: bool = False

    def covers(self, other: RequestSet) -> bool:
        has_path = other.path.startswith(self.path) if self.is_prefix else other[1:3] == self[1:3]
        return has_path and self.host in ("", other.host)


def parse_rule(rule: str, *, allows_lists: bool) -> list[RequestSet]:
    """Only the syntax of Traefik 2 ``allows_lists``, such as Host(`a`, `b`)."""
    found: list[RequestSet] = []
    ends_early = _EARLY_LINE_END.search(rule) is not None
    for calls in _parse(rule):
        hosts: tuple[str, ...] = ()
        paths: tuple[str, ...] = ()
        is_prefix, is_approximate = True, ends_early
        for name, values, is_negated in calls:
            if len(values) > 1 and not allows_lists and name in ("host", "path", "pathprefix"):
                raise ValueError("Traefik 3 ignores a rule with a list of hosts or paths, so join them with ||")
            if is_negated:
                is_approximate = True
            elif (
                name == "host" and not hosts and not any(each != each.strip() or host_problem(each) for each in values)
            ):
                hosts = tuple(each.lower().removesuffix(".") for each in values)
            elif name in ("path", "pathprefix") and not paths and all(map(_PATH.fullmatch, values)):
                paths, is_prefix = values, name == "pathprefix"
            elif name != "hostregexp" or not all(map(_ANY_HOST.fullmatch, values)):
                is_approximate = True
        _check_size(len(found) + (len(hosts) or 1) * (len(paths) or 1))
        found += [RequestSet(host, path, is_prefix, is_approximate) for host in hosts or [""] for path in paths or "/"]
    return found


def meets_constraints(constraints: str, labels: Mapping[str, str]) -> bool:
    alternatives = _parse(constraints) if constraints else [[]]
    is_known = all(call.name == "label" and len(call.arguments) == 2 for calls in alternatives for call in calls)
    if not is_known or _EARLY_LINE_END.search(constraints):
        raise ValueError("only Label(KEY, VALUE) can be translated, on one line")
    return any(
        all((labels.get(key, "") == value) != is_negated for _, (key, value), is_negated in calls)
        for calls in alternatives
    )


def _parse(text: str) -> _Alternatives:
    tokens = deque([*_TOKEN.findall(text), ""])
    found = _parse_operation(tokens, "||", False, 0)
    if tokens[0]:
        raise ValueError(f"{text!r} is not a valid expression")
    return found


def _parse_operation(tokens: deque[str], operator: str, is_negated: bool, depth: int) -> _Alternatives:
    is_union = (operator == "||") != is_negated
    found: _Alternatives = [] if is_union else [[]]
    while True:
        if operator == "||":
            operand = _parse_operation(tokens, "&&", is_negated, depth)
        else:
            operand = _parse_operand(tokens, is_negated, depth)
        _check_size(len(found) + len(operand) if is_union else len(found) * len(operand))
        found = found + operand if is_union else [left + right for left in found for right in operand]
        if max(map(len, found)) > _CONDITIONS_MAX:
            raise ValueError(f"the expression requires more than {_CONDITIONS_MAX} conditions at once")
        if not _accept(tokens, operator):
            return found


def _parse_operand(tokens: deque[str], is_negated: bool, depth: int) -> _Alternatives:
    if depth > _DEPTH_MAX:
        raise ValueError("the expression is nested too deeply")
    if _accept(tokens, "!"):
        return _parse_operand(tokens, not is_negated, depth + 1)
    found: _Alternatives = []
    if _accept(tokens, "("):
        found = _parse_operation(tokens, "||", is_negated, depth + 1)
    elif tokens[0].isalpha():
        name, arguments = tokens.popleft().lower(), list[str]()
        while _accept(tokens, "," if arguments else "(") and len(tokens[0]) > 1 and tokens[0][0] in '`"':
            arguments.append(tokens.popleft()[1:-1])
        found = [[_Call(name, tuple(arguments), is_negated)]] if arguments else []
    if not found or not _accept(tokens, ")"):
        raise ValueError(f"the expression is not valid at {tokens[0] or 'its end'}")
    return found


def _accept(tokens: deque[str], token: str) -> bool:
    return tokens[0] == token and bool(tokens.popleft())


def _check_size(alternatives: int) -> None:
    if alternatives > _ALTERNATIVES_MAX:
        raise ValueError(f"the expression has more than {_ALTERNATIVES_MAX} alternatives")
