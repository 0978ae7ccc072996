"""Find the commands that messages advise, in Python, YAML and the dashboard, and check them against the real parser.

A value that is known only at run time appears as «its expression».
"""

from __future__ import annotations

import ast
import re
import shlex
from collections.abc import Iterator
from typing import Any, NamedTuple

import click
import yaml

from orchestr8.cli.main import VERBS, main
from orchestr8.cli.options.arguments import normalize_arguments, refuse_repeated_options

MAY_ADVISE = re.compile(r"(?<!from )orchestr8[ \n]|program\(\)\} ")
_VALUE = re.compile(r"«[^»]*»|\{\{ .*? \}\}|\{\w*\}")  # also Prometheus's templates and str.format
_START = re.compile(r"(?:(?<![\w/.=-])orchestr8|«(?:\w+\.)?program\(\)») (?=[a-z-])")
_END = r"  | [|&>#(]| <[ <]|(?<![ .])[,.;:](?:\s|$)"
_WORDS = re.compile(rf"""(?:«[^»]*»|'[^'\n]*'|"[^"\n]*"|\$\([^)]*\)|(?!{_END})[^`)\n"'])*""")
_JS_VALUE = r"\$\{((?:[^{}]|\{[^{}]*\})*)\}"
_JS_TOKEN = re.compile(rf"""//.*|/\*[\s\S]*?\*/|"((?:[^"\\\n]|\\.)*)"|`((?:{_JS_VALUE}|[^`\n])*)`""")
_SENTENCE = re.compile(r"(?:is|was|does|on|turns) ")  # orchestr8 is its subject
_ADVISES = re.compile(r"(?i)(?:\b(?:run|with|use|see|try|then|or)|[:;]) `(?:sudo )?$|(?:^|\()`$")
# By convention, values with these names are `-n NAMESPACE`, or end with it.
_SCOPE = re.compile(r" ?«(?:where|scope|scopeOption\([^»]*|[^»]*(?:-n |scopeOption)[^»]*)»")
_WITH_SCOPE = re.compile(r"«[^»]*(?:argument|named\(|\.typed|subject\.words)")
_NAMESPACED = re.compile(
    r"(?:annotate|attach|cp|database|debug|delete|deploy|describe|edit|exec|expose|get|history|label|logs|patch|revert"
    r"|port-forward|rollback|rollout|run|scale|set|source|timeline|wait|why|volume(?! class| purge| list$| list )"
    r"|create(?! namespace))\b"
)
_CLUSTER_SCOPED = re.compile(r"[ ,](?:nodes?|pv|namespace|clustersettings|storageclass(?:es)?|\w+configurations)\b")


class Message(NamedTuple):
    """A string in the source. A help text is written without knowing the user's objects."""

    line: int
    text: str
    is_help: bool = False


def python_messages(source: str) -> Iterator[Message]:
    """Yield every string, except for the docstrings that are not help texts."""
    pending: list[tuple[ast.AST, bool, dict[str, str]]] = [(ast.parse(source), False, {})]
    while pending:
        node, is_help, known = pending.pop()
        if isinstance(node, ast.FunctionDef | ast.AsyncFunctionDef):
            known = known | dict(_local_strings(node))
        match node:
            case ast.Expr(value=ast.Constant()) | ast.Compare() | ast.Call(func=ast.Attribute(attr="startswith")):
                continue
            case ast.Constant(value=str()) | ast.JoinedStr():
                yield Message(node.lineno, text := render(node, known), is_help or "\b" in text)
                continue
            case ast.FunctionDef(decorator_list=[ast.Call(func=ast.Attribute(attr="command" | "group")), *_]):
                yield Message(node.lineno, re.sub(r"(?<!\n)\n(?!\s)", " ", ast.get_docstring(node) or ""), True)
            case ast.keyword(arg="help" | "epilog"):
                is_help = True
        pending += ((child, is_help, known) for child in ast.iter_child_nodes(node))


def _local_strings(function: ast.AST) -> Iterator[tuple[str, str]]:
    for node in ast.walk(function):
        match node:
            case ast.Assign(targets=[ast.Name(id=name)], value=ast.JoinedStr()):
                yield f"«{name}»", render(node.value, {})


def render(node: ast.expr, known: dict[str, str]) -> str:
    if isinstance(node, ast.JoinedStr):
        return "".join(render(each, known) for each in node.values)
    if isinstance(node, ast.Constant):
        return node.value
    text = f"«{ast.unparse(node.value)}{':' + render(node.format_spec, {}) if node.format_spec else ''}»"
    return known.get(text, text)


def script_messages(source: str) -> Iterator[Message]:
    for found in _JS_TOKEN.finditer(source):
        if "orchestr8 " in (text := found[1] or found[2] or ""):
            text = re.sub(_JS_VALUE, r"«\1»", text).replace('\\"', '"')
            yield Message(source.count("\n", 0, found.start()) + 1, text)


def yaml_messages(source: str) -> Iterator[Message]:
    for token in yaml.scan(source):
        if isinstance(token, yaml.ScalarToken):
            yield Message(token.start_mark.line + 1, token.value)


def command_spans(text: str) -> Iterator[tuple[int, int]]:
    """Yield the start and the end of each orchestr8 command."""
    for start in _START.finditer(text):
        words = _WORDS.match(text, start.end())
        is_set_apart = re.search(r"(?:^ *|`|: |sudo |&& |\n +)$", text[: start.start()])
        if (is_set_apart and not _SENTENCE.match(words[0])) or words[0].split()[0] in VERBS:
            yield start.start(), words.end()


def check_message(message: Message) -> Iterator[tuple[str, str]]:
    """Yield the arguments of each command, and its fault or ""."""
    text = re.sub(r"\\\n *", "", message.text)
    for start, end in command_spans(text):
        before, line, after = text[:start], text[_START.match(text, start).end() : end].strip(), text[end:]
        is_advice = not after.startswith("`") or "«" in line or (_ADVISES.search(before) and not message.is_help)
        try:
            if re.match("[.,;:]", after):
                raise click.UsageError("punctuation follows the command")
            if (parsed := _parse(line, is_complete=bool(is_advice))) and is_advice and not message.is_help:
                _check_known_values(line, before + after, *parsed)
        except click.UsageError as error:
            yield line, error.format_message()
        else:
            yield line, ""


def _parse(line: str, *, is_complete: bool) -> tuple[click.Command, dict[str, Any]] | None:
    """Return the command and its values, unless it is chosen at run time. A mere mention may leave values out."""
    line = re.sub(r"( --[\w-]+)«»", r"\1", _VALUE.sub("«»", _SCOPE.sub(" -n «»", line)))  # optional further options
    words = list(normalize_arguments(main, shlex.split(line)))
    refuse_repeated_options(main, words)
    context = click.Context(main, **main.context_settings)
    while True:
        try:
            values, words, given = context.command.make_parser(context).parse_args(words)
        except click.BadOptionUsage:
            if is_complete:
                raise
            return None
        if not (words and isinstance(context.command, click.Group)):
            break
        if "«" in words[0] or words[0].isupper() or words[0] == "kubectl":
            return None
        name, command, words = context.command.resolve_command(context, words)
        context = click.Context(command, context, name, **command.context_settings)
    if words:
        raise click.UsageError(f"unexpected words: {' '.join(words)}")
    if any("--help" in each.opts for each in given):
        return None
    values = {name: value for name, value in values.items() if value and isinstance(value, str | bool | list | tuple)}
    for parameter in context.command.params:
        value = values.get(parameter.name)
        if is_complete and parameter.required and value is None:
            raise click.MissingParameter(ctx=context, param=parameter)
        is_literal = isinstance(value, str) and "«" not in value and not value.isupper()
        if is_literal and isinstance(parameter.type, click.Choice | click.types.IntParamType):
            parameter.type.convert(value, parameter, context)
    return context.command, values


def _check_known_values(line: str, prose: str, command: click.Command, values: dict[str, Any]) -> None:
    literal = _VALUE.sub("", line)
    placeholders = re.findall(r"\b[A-Z]{3,}\b(?!=)", literal)
    for placeholder in placeholders:
        if re.search(rf"«(?:\w+\.)*{placeholder.lower()}(?:[._]name)?»", prose):
            raise click.UsageError(f"the message knows the value of {placeholder}")
    has_scope = "namespace" in values or re.search(r" -A\b", line) or _WITH_SCOPE.search(line)
    has_scope = has_scope or any("all namespaces." in each.help for each in command.params if each.name == "namespace")
    is_template = placeholders and literal == line and "CLAIM" not in line  # about no particular object
    is_about_project = line.startswith("compose ") and "«" in line + prose and "--undo" not in line
    if (_NAMESPACED.match(line) or is_about_project) and not (
        has_scope or is_template or _CLUSTER_SCOPED.search(literal)
    ):
        raise click.UsageError("-n is missing")
