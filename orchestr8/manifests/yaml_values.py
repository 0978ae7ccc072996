"""Read and write YAML as kubectl does, so that a manifest means the same to both tools. Pure.

kubectl's library supports YAML 1.1's plain scalars (``yes``, ``off``, ``0644``) and YAML 1.2's octal numbers
(``0o644``), but not base-60 numbers, so ``8:30`` is a string. Only JSON values are produced. Sources: go-yaml 2
(resolve.go) and kubectl's own output (``tests/integration/manifests/test_yaml_by_kubectl.py``).

Values are built from libyaml's events rather than its composed nodes. Composing recurses in C and would crash the
process on very deeply nested input, and aliases could expand a few bytes to gigabytes.
"""

from __future__ import annotations

import math
import re
import struct
from collections.abc import Callable, Iterator
from dataclasses import dataclass
from itertools import islice
from typing import Any

import yaml

from orchestr8.api.encoding import base64_text

_BAD_INDENT = "inconsistent indentation, or the preceding value needs quotes"
_UNCLOSED = "a bracket is not closed, or a comma is missing"
_TAB = "a tab is not allowed here: YAML requires spaces"
_EXPLANATIONS = {
    "mapping values are not allowed in this context": (
        "unexpected colon: quote the value that contains it, or check the indentation of this line and the one above"
    ),
    "did not find expected key": _BAD_INDENT,
    "did not find expected '-' indicator": _BAD_INDENT,
    "did not find expected ',' or ']'": _UNCLOSED,
    "did not find expected ',' or '}'": _UNCLOSED,
    "could not find expected ':'": "a key has no colon, or a continuation line is not indented",
    "found unexpected end of stream": "a quotation mark is not closed",
    "found unknown escape character": "\\ starts an escape sequence inside double quotes: use single quotes",
    "found a tab character that violates indentation": _TAB,
}
_AT_BEGINNING = "found character that cannot start any token"
_AFTER_BEGINNING = "did not find expected alphabetic or numeric character"  # in an alias or anchor name
_TOO_DEEP = "exceeded maximum nesting depth"  # libyaml reads ahead of our own depth check


def explain_error(text: str, error: yaml.MarkedYAMLError, depth: int) -> tuple[int, str]:
    """Return the line number and a readable description of the error. ``depth`` is the nesting limit."""
    problem, mark = error.problem or "invalid YAML", error.problem_mark
    if mark is None:
        return 1, problem
    line = mark.line + 1
    if problem == _TOO_DEEP:
        return line, f"nested deeper than {depth} levels"
    if problem in (_AT_BEGINNING, _AFTER_BEGINNING):
        character = text[mark.index - (problem == _AFTER_BEGINNING)]
        return line, _TAB if character == "\t" else f"a value that starts with {character} must be quoted"
    if "is not closed" in _EXPLANATIONS.get(problem, "") and error.context_mark is not None:
        line = error.context_mark.line + 1
    return line, _EXPLANATIONS.get(problem, problem)


_CORE = "tag:yaml.org,2002:"
_WORDS: dict[str, Any] = {
    **dict.fromkeys(("y", "Y", "yes", "Yes", "YES", "true", "True", "TRUE", "on", "On", "ON"), True),
    **dict.fromkeys(("n", "N", "no", "No", "NO", "false", "False", "FALSE", "off", "Off", "OFF"), False),
    **dict.fromkeys(("", "~", "null", "Null", "NULL"), None),
    **dict.fromkeys((".nan", ".NaN", ".NAN"), math.nan),
    **dict.fromkeys((".inf", ".Inf", ".INF", "+.inf", "+.Inf", "+.INF"), math.inf),
    **dict.fromkeys(("-.inf", "-.Inf", "-.INF"), -math.inf),
}
_INTEGER = re.compile(r"([-+]?)(?:0[xX]([0-9a-fA-F]+)|0[bB]([01]+)|0[oO]?([0-7]+)|(0|[1-9][0-9]*))")
_DIGITS = 4_000  # Python's int() rejects strings that are much longer
_BASES = (16, 2, 8, 10)
# A match holds the GIL, so these patterns must not backtrack in a word of megabytes.
_FLOAT = re.compile(r"[-+]?(\.[0-9]++|[0-9]++(\.[0-9]*+)?)([eE][-+]?[0-9]++)?")
_FLOAT_WITHOUT_ZERO = re.compile(r"\.[0-9][0-9_]*+(?<!_)([eE][-+]?[0-9]++)?")
_ONE_LINE = 1 << 30  # characters
_INT64, _UINT64 = 2**63, 2**64
_REPEATED_CHARS, _VALUE_CHARS = 16 * 1024 * 1024, 16  # each value costs _VALUE_CHARS in addition to its text
# Nested merges copy the same keys at every level, so the number of values does not bound their cost.
_MERGED_KEYS = 100_000
_FLOAT_KEY_VALUES = 4  # converting a float to a key takes as long as parsing this many values
# libyaml compares each directive with all earlier ones, without releasing the GIL.
_TAG_DIRECTIVES, _TAG_DIRECTIVE = 100, re.compile("%TAG[ \t]+!")
_TAG_CHARS = 256  # libyaml copies a directive's prefix into every tag that uses it
Pairs = list[tuple[str, Any, int]]  # key, value, line


class YamlError(ValueError):
    """Raised for text that cannot be read as YAML. ``line`` is counted from 1."""

    def __init__(self, line: int, problem: str) -> None:
        super().__init__(problem)
        self.line = line


class YamlTooLarge(YamlError):
    """Raised for text that exceeds a limit on the whole file."""


@dataclass(slots=True)
class ParseBudget:
    """The limits on all documents of one or more files, and how much of them has been used.

    Values and keys count again each time that an alias or a merge repeats them. The methods raise YamlTooLarge.
    """

    max_values: float = math.inf
    max_repeated_chars: int = _REPEATED_CHARS
    max_containers: float = math.inf
    values: int = 0
    containers: int = 0
    repeated_chars: int = 0
    merged_keys: int = 0

    def add_values(self, count: int, line: int) -> None:
        self.values += count
        if self.values > self.max_values:
            raise YamlTooLarge(line, f"the text exceeds the limit of {self.max_values} YAML values: split it up")

    def add_container(self, line: int) -> None:
        self.containers += 1
        if self.containers > self.max_containers:
            raise YamlTooLarge(line, f"the text exceeds the limit of {self.max_containers} lists and maps: split it up")

    def add_repeated(self, chars: int, line: int) -> None:
        self.repeated_chars += chars
        if self.repeated_chars > self.max_repeated_chars:
            limit = f"{self.max_repeated_chars >> 20} MiB"
            raise YamlTooLarge(line, f"aliases expand to more than {limit}: check them for mistakes")

    def add_merged(self, keys: int, line: int) -> None:
        self.add_values(keys, line)
        self.merged_keys += keys
        if self.merged_keys > _MERGED_KEYS:
            raise YamlTooLarge(line, f"<< exceeds the limit of {_MERGED_KEYS} merged keys: use fewer nested merges")


def documents(
    text: str,
    *,
    depth: int,
    values: float,
    aliases: bool = True,
    object_of: Callable[[Pairs], dict[str, Any]],
    usage: ParseBudget | None = None,
) -> Iterator[tuple[int, Any]]:
    """Yield the line number and value of each document. Raises YamlError.

    ``depth`` and ``values`` limit a document's nesting and number of values, after aliases are expanded. ``object_of``
    builds an object from its pairs and handles duplicate keys. ``usage`` is shared between the parts of a file that
    is parsed incrementally.
    """
    if (directive := next(islice(_TAG_DIRECTIVE.finditer(text), _TAG_DIRECTIVES, None), None)) is not None:
        line = text.count("\n", 0, directive.start()) + 1
        raise YamlTooLarge(line, f"the text exceeds the limit of {_TAG_DIRECTIVES} %TAG directives: remove them")
    try:
        events = yaml.parse(text, Loader=yaml.CSafeLoader)
        yield from _Reader(events, depth, values, aliases, object_of, usage or ParseBudget()).documents()
    except yaml.MarkedYAMLError as error:
        raise YamlError(*explain_error(text, error, depth)) from error
    except yaml.reader.ReaderError as error:
        line = text.count("\n", 0, text.find(chr(error.character))) + 1 if isinstance(error.character, int) else 1
        raise YamlError(line, f"the character U+{error.character:04X} is not allowed in YAML") from error


def resolve_word(word: str) -> Any:
    """Return the value of an unquoted scalar: None, a bool, an int, a float or a string."""
    if word in _WORDS:
        return _WORDS[word]
    if word[0] == ".":
        return float(word) if _FLOAT_WITHOUT_ZERO.fullmatch(word) and "__" not in word else word
    if word[0] not in "+-0123456789":
        return word
    digits = word.replace("_", "")
    if digits.startswith(("0b-", "0b+")):  # kubectl also reads a sign after this prefix
        digits = f"{digits[2]}0b{digits[3:]}"
    if len(digits) <= _DIGITS and (integer := _INTEGER.fullmatch(digits)):
        sign, *digits_by_base = integer.groups()
        number, base = next((text, base) for text, base in zip(digits_by_base, _BASES, strict=True) if text is not None)
        whole = int(number, base) * (-1 if sign == "-" else 1)
        if -_INT64 <= whole < (_INT64 if sign else _UINT64):
            return whole
    value = float(digits) if _FLOAT.fullmatch(digits) else math.inf
    return value if math.isfinite(value) else word


def json_number(value: float) -> float:
    """Return a number as kubectl would send it: whole numbers are integers if they fit in 64 bits."""
    if isinstance(value, int):
        return value if -_INT64 <= value < _INT64 else float(value)
    return int(value) if value.is_integer() and -_INT64 < value < _INT64 else value


def dump(value: Any) -> str:
    """Write unambiguous YAML that is easy to edit. Multi-line strings are written as blocks."""
    text: str = yaml.dump(
        value, Dumper=_Dumper, sort_keys=True, default_flow_style=False, allow_unicode=True, width=_ONE_LINE
    )
    return text


class _Dumper(yaml.CSafeDumper):
    """Dumper that also quotes strings that only kubectl would misread, such as ``y``, ``1e3`` and ``0o644``."""

    def resolve(self, kind: Any, value: Any, implicit: Any) -> Any:
        tag = super().resolve(kind, value, implicit)  # type: ignore[no-untyped-call]
        if (
            tag == f"{_CORE}str"
            and kind is yaml.ScalarNode
            and implicit[0]
            and not isinstance(resolve_word(value), str)
        ):
            return f"{_CORE}null"  # any tag other than str forces quoting
        return tag

    def ignore_aliases(self, data: Any) -> bool:
        return True


def _represent_text(dumper: _Dumper, value: str) -> yaml.ScalarNode:
    is_plain = dumper.resolve(yaml.ScalarNode, value, (True, False)) == f"{_CORE}str"
    return dumper.represent_scalar(f"{_CORE}str", value, style="|" if "\n" in value else None if is_plain else '"')


_Dumper.add_representer(str, _represent_text)


class _Reader:
    def __init__(
        self,
        events: Iterator[Any],
        depth: int,
        values: float,
        aliases: bool,
        object_of: Callable[[Pairs], dict[str, Any]],
        usage: ParseBudget,
    ) -> None:
        self._events = events
        self._depth, self._values, self._aliases = depth, values, aliases
        self._object_of = object_of
        self._usage = usage
        self._anchors: dict[str, tuple[Any, int, int, int]] = {}  # the value, and its values, characters and levels
        self._counted = self._chars = 0
        self._deepest = 0  # the depth of the deepest list or object in the current value

    def documents(self) -> Iterator[tuple[int, Any]]:
        line = 1
        try:
            for event in self._events:
                if isinstance(event, yaml.DocumentStartEvent):
                    self._anchors.clear()
                    self._counted, line = 0, _line(event)
                    first = next(self._events)
                    yield _line(first), self._value(first, 1)
        except UnicodeDecodeError as error:  # libyaml does not check it fully, and PyYAML gives no position
            raise YamlError(line, "a tag in this document has %-escapes that are not UTF-8: remove the tag") from error

    def _value(self, event: Any, depth: int) -> Any:
        if isinstance(event, yaml.AliasEvent):
            return self._expand_alias(event, depth)
        before, chars_before, deepest_before = self._counted, self._chars, self._deepest
        self._deepest = depth
        self._count(event, 1)
        if event.tag is not None and len(event.tag) > _TAG_CHARS:
            raise YamlError(_line(event), f"a tag is longer than {_TAG_CHARS} characters: remove it")
        if isinstance(event, yaml.ScalarEvent):
            value = _scalar(event)
            self._chars += len(event.value)
            self._deepest = depth - 1
        elif depth > self._depth:
            raise YamlError(_line(event), f"nested deeper than {self._depth} levels")
        elif isinstance(event, yaml.SequenceStartEvent):
            self._usage.add_container(_line(event))
            value = []
            while not isinstance(item := next(self._events), yaml.SequenceEndEvent):
                value.append(self._value(item, depth + 1))
        else:
            self._usage.add_container(_line(event))
            value = self._mapping(depth)
        if event.anchor:
            levels = self._deepest - depth + 1
            self._anchors[event.anchor] = value, self._counted - before, self._chars - chars_before, levels
        self._deepest = max(self._deepest, deepest_before)
        return value

    def _mapping(self, depth: int) -> dict[str, Any]:
        pairs: Pairs = []
        merged_keys: set[str] = set()  # keys merged by <<, which a later key may override
        valid_from: dict[str, int] = {}  # pairs with this key before this position were overridden
        while not isinstance(key := next(self._events), yaml.MappingEndEvent):
            merges = (
                isinstance(key, yaml.ScalarEvent)
                and key.value == "<<"
                and (key.tag == f"{_CORE}merge" or (key.tag is None and key.implicit[0]))
            )
            line = _line(key)
            key_value = self._value(key, depth + 1)
            if isinstance(key_value, float):
                self._count(key, _FLOAT_KEY_VALUES)
            name = _key(key_value, line)
            value = self._value(next(self._events), depth + 1)
            added = _merged(value, line) if merges else {name: value}
            if merges or name in merged_keys:
                valid_from |= dict.fromkeys(added, len(pairs))
            if merges:
                self._usage.add_merged(len(added), line)
                merged_keys.update(added)
            else:
                merged_keys.discard(name)
            pairs += [(each, item, line) for each, item in added.items()]
        if valid_from:
            pairs = [pair for at, pair in enumerate(pairs) if at >= valid_from.get(pair[0], 0)]
        return self._object_of(pairs)

    def _expand_alias(self, event: Any, depth: int) -> Any:
        if not self._aliases:
            raise YamlError(_line(event), "aliases are not accepted")
        if event.anchor not in self._anchors:
            raise YamlError(
                _line(event), f"*{event.anchor}: the anchor is not defined earlier, or the alias contains itself"
            )
        value, count, chars, levels = self._anchors[event.anchor]
        self._deepest = max(self._deepest, depth - 1 + levels)
        if self._deepest > self._depth:
            raise YamlError(_line(event), f"nested deeper than {self._depth} levels after *{event.anchor} is expanded")
        self._count(event, count)
        self._chars += chars
        self._usage.add_repeated(chars + count * _VALUE_CHARS, _line(event))
        return value

    def _count(self, event: Any, more: int) -> None:
        self._usage.add_values(more, event.start_mark.line + 1)
        self._counted += more
        if self._counted > self._values:
            hint = ": check the aliases for mistakes" if self._aliases else ""
            raise YamlError(_line(event), f"more than {self._values} values{hint}")


def _line(event: Any) -> int:
    return int(event.start_mark.line) + 1


def _scalar(event: Any) -> Any:
    tag, text = event.tag, event.value
    if tag is None:
        value = resolve_word(text) if event.implicit[0] else text
    elif tag == f"{_CORE}binary":
        return _binary(event)
    elif tag in _TAGS:
        value = resolve_word(text)
        if not isinstance(value, _TAGS[tag]) or (isinstance(value, bool) and tag != f"{_CORE}bool"):
            raise YamlError(_line(event), f"{text!r} is not a valid {tag.removeprefix(_CORE)}")
    else:
        return text
    if isinstance(value, float) and not math.isfinite(value):
        raise YamlError(_line(event), f"{text} is not a valid JSON number: quote it if it is a string")
    return json_number(value) if isinstance(value, int | float) and not isinstance(value, bool) else value


_TAGS: dict[str, Any] = {
    f"{_CORE}int": int,
    f"{_CORE}float": int | float,
    f"{_CORE}bool": bool,
    f"{_CORE}null": type(None),
}


def _binary(event: Any) -> str:
    try:
        return base64_text.decode(event.value).decode()
    except ValueError as error:
        raise YamlError(
            _line(event), "the !!binary value is not valid text: put base64-encoded bytes in binaryData or data"
        ) from error


def _merged(value: Any, line: int) -> dict[str, Any]:
    """Return the fields that ``<<`` merges in.

    As in kubectl, they replace earlier fields, and the first of several maps wins.
    """
    fields: dict[str, Any] = {}
    for each in reversed(value) if isinstance(value, list) else [value]:
        if not isinstance(each, dict):
            raise YamlError(line, "<< requires an object or a list of objects")
        fields |= each
    return fields


def _key(value: Any, line: int) -> str:
    if isinstance(value, str):
        return value
    if isinstance(value, bool):
        return "true" if value else "false"
    if isinstance(value, int):
        return str(value)
    if isinstance(value, float):
        return _float_text(value)
    raise YamlError(
        line, "a key must be a string" if value is not None else "a key is missing or null: put it in quotes"
    )


def _float_text(value: float) -> str:
    """Return the shortest text that identifies the number in single precision: the key ``1.10`` becomes ``1.1``."""
    single = struct.pack("f", value)
    digits = next(count for count in range(17) if struct.pack("f", float(f"{value:.{count}e}")) == single)
    exponent = int(f"{value:.{digits}e}".partition("e")[2])
    return f"{value:.{max(digits - exponent, 0)}f}" if -4 <= exponent < 21 else f"{value:.{digits}e}"
