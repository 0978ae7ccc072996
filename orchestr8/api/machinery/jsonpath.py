"""Evaluate JSONPath expressions on plain values.

Examples: ``.spec.ports[0].name``, ``.metadata.labels['app']``, ``..image``,
``.status.conditions[?(@.type=="Ready")].status``. Templates that embed paths in text are parsed in
cli/output/output_formats.py. Source: Kubernetes, "JSONPath Support".
"""

from __future__ import annotations

import json
import operator
import re
from collections.abc import Callable, Iterator
from functools import lru_cache
from typing import Any

from orchestr8.errors import BadRequest

_FIELD = re.compile(r"\.((?:[^.\[\]\\'\"?()*\s]|\\.)+)")
_KEY = re.compile(r"\[\s*(?:'((?:[^'\\]|\\.)*)'|\"((?:[^\"\\]|\\.)*)\")\s*\]")
_INDEX = re.compile(r"\[\s*(-?[0-9]{1,9})\s*\]")
_SLICE = re.compile(r"\[\s*+(-?[0-9]{1,9})?\s*+:\s*+(-?[0-9]{1,9})?\s*+(?::\s*([1-9][0-9]{0,8})\s*)?\]")
_PART = r"(?:'(?:[^'\\]|\\.)*'|\"(?:[^\"\\]|\\.)*\"|-?[0-9]{1,9})"
_UNION = re.compile(rf"\[\s*({_PART}(?:\s*,\s*{_PART})+)\s*\]")
_DEEP = re.compile(r"\.(?=\.[^\[])|\.\.(?=\[)")  # before a field, the second dot belongs to the field
_ALL = re.compile(r"\.\*|\[\s*\*\s*\]")
_FILTER = re.compile(r"\[\?\(\s*@((?:[^'\"=!<>)\[\]]|\[[^]]*\])*+)(?:(==|!=|<=|>=|<|>)\s*+([^)]++))?\)\]")
_COMPARE: dict[str, Callable[[Any, Any], Any]] = {
    "==": operator.eq,
    "!=": operator.ne,
    "<": operator.lt,
    "<=": operator.le,
    ">": operator.gt,
    ">=": operator.ge,
}
_CACHE_SIZE = 1_024

Step = Callable[[Any], Iterator[Any]] | tuple["JsonPath", ...]  # maps a value to its matches, or a union of paths


class JsonPath:
    """A parsed JSONPath.

    If the path consists only of plain fields, ``fields`` lists their names, so callers can also write to the path.
    """

    def __init__(self, steps: tuple[Step, ...], fields: tuple[str, ...] | None) -> None:
        self._steps = steps
        self.fields = fields

    def find(self, value: Any) -> list[Any]:
        """Return all matching values, in order."""
        return self._evaluate([value])

    def _evaluate(self, values: list[Any]) -> list[Any]:
        for step in self._steps:
            if isinstance(step, tuple):  # a union: all matches of the first path, then of the second
                values = [item for path in step for item in path._evaluate(values)]
            else:
                values = [item for each in values for item in step(each)]
        return values

    def first(self, value: Any) -> Any:
        """Return the first matching value, or None."""
        return next(iter(self.find(value)), None)


@lru_cache(_CACHE_SIZE)
def parse(text: str) -> JsonPath:
    """Parse a path. Raises BadRequest that shows where parsing failed."""
    rest = text.strip().removeprefix("{").removesuffix("}").removeprefix("$")
    steps: list[Step] = []
    fields: list[str] | None = []
    while rest and rest != ".":
        match, build_step = next(
            ((match, build_step) for pattern, build_step in _STEPS if (match := pattern.match(rest)) is not None),
            (None, _field),
        )
        if match is None:
            raise BadRequest(f"{text[:200]!r} is not a valid JSONPath: syntax error at {rest[:40]!r}")
        steps.append(build_step(match))
        name = _name(match) if build_step in (_field, _key) else None
        fields = [*fields, name] if fields is not None and name is not None else None
        rest = rest[match.end() :]
    return JsonPath(tuple(steps), tuple(fields) if fields is not None else None)


def _name(match: re.Match[str]) -> str:
    return re.sub(r"\\(.)", r"\1", next(group for group in match.groups() if group is not None))


def _field(match: re.Match[str]) -> Step:
    name = _name(match)
    return lambda value: iter([value[name]] if isinstance(value, dict) and name in value else [])


def _key(match: re.Match[str]) -> Step:
    """Parse a key in brackets. ``['metadata.name']`` can also mean two nested fields."""
    name = _name(match)
    below = parse("." + name) if re.fullmatch(r"[^.\\]+(\.[^.\\]+)+", name) else None

    def step(value: Any) -> Iterator[Any]:
        if isinstance(value, dict) and name in value:
            return iter([value[name]])
        return iter(below.find(value) if below is not None else [])

    return step


def _index(match: re.Match[str]) -> Step:
    index = int(match[1])
    return lambda value: iter([value[index]] if isinstance(value, list) and -len(value) <= index < len(value) else [])


def _slice(match: re.Match[str]) -> Step:
    part = slice(*(int(group) if group else None for group in match.groups()))
    return lambda value: iter(value[part] if isinstance(value, list) else [])


def _union(match: re.Match[str]) -> Step:
    return tuple(parse(f"[{part}]") for part in re.findall(_PART, match[1]))


def _deep(match: re.Match[str]) -> Step:
    return _descendants


def _descendants(value: Any) -> Iterator[Any]:
    """Yield ``value`` and all its descendants that are non-empty lists or maps."""
    inside = value.values() if isinstance(value, dict) else value if isinstance(value, list) else ()
    if inside:
        yield value
        for each in inside:
            yield from _descendants(each)


def _all(match: re.Match[str]) -> Step:
    return lambda value: iter(value.values() if isinstance(value, dict) else value if isinstance(value, list) else [])


def _filter(match: re.Match[str]) -> Step:
    path, sign, text = parse(match[1]), match[2], match[3]
    operand = _literal(text.rstrip()) if sign else None

    def matches(item: Any) -> bool:
        values = path.find(item)
        if not sign:
            return bool(values)
        try:
            return any(_COMPARE[sign](each, operand) for each in values)
        except TypeError:  # such as a number compared with a string
            return False

    return lambda value: (item for item in value if matches(item)) if isinstance(value, list) else iter([])


def _literal(text: str) -> Any:
    if text[0] == "'" == text[-1]:
        return text[1:-1]
    try:
        return json.loads(text)
    except ValueError:
        raise BadRequest(f"{text[:40]!r} is neither a quoted string nor a number") from None


_STEPS: tuple[tuple[re.Pattern[str], Callable[[re.Match[str]], Step]], ...] = (
    (_ALL, _all),
    (_FIELD, _field),
    (_KEY, _key),
    (_INDEX, _index),
    (_SLICE, _slice),
    (_UNION, _union),
    (_FILTER, _filter),
    (_DEEP, _deep),
)
