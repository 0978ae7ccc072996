"""The output formats of ``-o``, including jsonpath= and custom-columns=.

The output matches kubectl's, so that scripts work with both programs. Source: Kubernetes, "JSONPath Support" and
"Custom columns".
"""

from __future__ import annotations

import json
import re
from collections.abc import Iterator, Sequence
from pathlib import Path
from typing import TYPE_CHECKING, Any, NamedTuple

import click

from orchestr8.cli.output import printing
from orchestr8.errors import BadRequest

if TYPE_CHECKING:
    from orchestr8.api.machinery import jsonpath

_WITH_TEMPLATE = ("jsonpath", "jsonpath-as-json", "custom-columns")
_FROM_FILE = {"jsonpath-file": "jsonpath", "custom-columns-file": "custom-columns"}
_ACTION = r"\{((?:[^{}'\"]|'(?:[^'\\]|\\.)*'|\"(?:[^\"\\]|\\.)*\")*)\}"

Document = dict[str, Any]
Part = tuple[bool, str]  # (whether it is plain text, the text or the expression between the braces)


class OutputFormat(NamedTuple):
    """The value of ``-o``. ``name`` is "" for tables, and ``template`` is for jsonpath and custom-columns.

    ``with_managers`` keeps metadata.managedFields in JSON and YAML.
    """

    name: str = ""
    template: str = ""
    with_managers: bool = False

    @property
    def is_whole(self) -> bool:
        """Return whether the format needs whole objects rather than server-side tables."""
        return self.name not in ("", "wide", "name")

    def show(self, document: Any, *, header: bool = True) -> None:
        """Print one object or a List."""
        if self.name in ("json", "yaml"):
            printing.show_object(document, self.name, with_managers=self.with_managers)
        elif self.name == "custom-columns":
            columns = [_parse_column(text) for text in self.template.split(",")]
            items = document.get("items", [document])
            table = printing.TextTable([name for name, _ in columns], header=header, as_written=True, fit=False)
            table.show([[",".join(map(_cell, path.find(item))) or None for _, path in columns] for item in items])
        elif self.name == "jsonpath-as-json":
            click.echo(json.dumps(list(_values_at(self.template, document)), indent=4, ensure_ascii=False))
        else:
            click.echo("".join(render_template(self.template, document)), nl=False)


class OutputFormatType(click.ParamType):  # type: ignore[type-arg]
    """The click type of ``-o``. ``names`` are the command's formats other than jsonpath and custom-columns."""

    name = "output_format"

    def __init__(self, names: Sequence[str] = ("json", "yaml", "name")) -> None:
        self._names = names

    def get_metavar(self, param: click.Parameter, ctx: click.Context | None = None) -> str:
        return f"[{'|'.join([*self._names, *(f'{name}=' for name in ('jsonpath', 'custom-columns'))])}]"

    def convert(self, value: Any, param: click.Parameter | None, ctx: click.Context | None) -> OutputFormat:
        if isinstance(value, OutputFormat):
            return value
        name, _, template = str(value).partition("=")
        if name in self._names and not template:
            return OutputFormat(name)
        if name in _FROM_FILE and template:
            try:
                name, template = _FROM_FILE[name], Path(template).read_text().rstrip("\n")
            except OSError as error:
                self.fail(f"{template}: {error.strerror}", param, ctx)
            if name == "custom-columns":
                heads, paths = ([*line.split()] for line in [*template.splitlines(), "", ""][:2])
                template = ",".join(f"{head}:{path}" for head, path in zip(heads, paths, strict=False))
        if name in _WITH_TEMPLATE:
            example = "NAME:.metadata.name,NODE:.spec.nodeName" if name == "custom-columns" else "{.metadata.name}"
            if not template:
                self.fail(f"{name} requires a template: -o {name}='{example}'", param, ctx)
            return OutputFormat(name, template)
        if name.startswith("go-template"):
            self.fail("Go templates are only supported by kubectl: use -o jsonpath='{.metadata.name}'", param, ctx)
        formats = [*self._names, *(f"{each}=..." for each in _WITH_TEMPLATE)]
        return self.fail(f"{name!r} is not one of {', '.join(formats)}", param, ctx)


def render_template(template: str, document: Any) -> Iterator[str]:
    """Render a JSONPath template for a document. Raises BadRequest."""
    yield from _render_parts(_parse_template(template if "{" in template else f"{{{template}}}"), document)


def _values_at(template: str, document: Any) -> Iterator[Any]:
    for is_text, part in _parse_template(template):
        if not is_text:
            yield from parse_path(part).find(document)


def parse_path(text: str) -> jsonpath.JsonPath:
    """Parse a path written as ``.metadata.name``, ``metadata.name``, ``{.metadata.name}`` or ``$.x``."""
    from orchestr8.api.machinery import jsonpath  # imported late: tables do not need it

    bare = text.strip().removeprefix("{").removesuffix("}").strip().removeprefix("@").removeprefix("$")
    return jsonpath.parse(bare if not bare or bare[0] in ".[" else f".{bare}")


def _parse_template(template: str) -> list[Part]:
    parts: list[Part] = []
    at = 0
    for action in re.finditer(_ACTION, template):
        parts.append((True, template[at : action.start()]))
        inside = action[1].strip()
        quoted = len(inside) > 1 and inside[0] == inside[-1] and inside[0] in "'\""
        parts.append((True, _unescaped(inside[1:-1])) if quoted else (False, inside))
        at = action.end()
    parts.append((True, template[at:]))
    if any("{" in text or "}" in text for is_text, text in parts[::2] if is_text):
        raise BadRequest(f"{template!r}: unbalanced braces")
    return parts


def _render_parts(parts: Sequence[Part], document: Any) -> Iterator[str]:
    index = 0
    while index < len(parts):
        is_text, part = parts[index]
        index += 1
        if is_text:
            yield part
        elif part.startswith("range "):
            end = _find_range_end(parts, index)
            for item in parse_path(part.removeprefix("range ")).find(document):
                yield from _render_parts(parts[index:end], item)
            index = end + 1
        elif part == "end":
            raise BadRequest("{end} without a matching {range}")
        else:
            yield " ".join(map(_format_value, parse_path(part).find(document)))


def _find_range_end(parts: Sequence[Part], start: int) -> int:
    depth = 1
    for index in range(start, len(parts)):
        is_text, part = parts[index]
        depth += 0 if is_text else 1 if part.startswith("range ") else -1 if part == "end" else 0
        if not depth:
            return index
    raise BadRequest("{range} without a matching {end}")


def _parse_column(text: str) -> tuple[str, jsonpath.JsonPath]:
    name, colon, path = text.partition(":")
    if not colon or not path:
        raise BadRequest(f"custom-columns: {text!r}: expected NAME:PATH, such as NODE:.spec.nodeName")
    return name, parse_path(path)


def _format_value(value: Any) -> str:
    return value if isinstance(value, str) else json.dumps(value, separators=(",", ":"), ensure_ascii=False)


def _cell(value: Any) -> str:
    """Format a value as Go does, without quotes and commas."""
    if isinstance(value, dict):
        return "map[" + " ".join(f"{key}:{_cell(item)}" for key, item in sorted(value.items())) + "]"
    if isinstance(value, list):
        return "[" + " ".join(map(_cell, value)) + "]"
    return "<nil>" if value is None else _format_value(value)


def _unescaped(text: str) -> str:
    return re.sub(r"\\(.)", lambda match: {"n": "\n", "t": "\t", "r": "\r"}.get(match[1], match[1]), text)
