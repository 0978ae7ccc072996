"""Splits a Dockerfile into instructions. Pure. Source: BuildKit's frontend/dockerfile/parser."""

from __future__ import annotations

import dataclasses
import difflib
import json
import re
from collections.abc import Iterable, Iterator

from orchestr8.errors import BadRequest

OPTIONS = {
    "ADD": ("chown", "chmod", "link", "exclude", "checksum", "keep-git-dir", "unpack"),
    "COPY": ("chown", "chmod", "link", "exclude", "from", "parents"),
    "FROM": ("platform",),
    "HEALTHCHECK": ("interval", "timeout", "start-period", "start-interval", "retries"),
    "RUN": ("mount", "network", "security", "device"),
    **dict.fromkeys(("ARG", "CMD", "ENTRYPOINT", "ENV", "EXPOSE", "LABEL", "MAINTAINER", "ONBUILD"), ()),
    **dict.fromkeys(("SHELL", "STOPSIGNAL", "USER", "VOLUME", "WORKDIR"), ()),
}
HEREDOC = re.compile(r"\d*<<(-?)\s*([^<\s]+)")
_DIRECTIVE = re.compile(r"\s*#\s*(syntax|escape|check)\s*=\s*(\S.*)", re.IGNORECASE)
_SHELL_WORD = re.compile(r"""(?:<<[ \t]*|"(?:\\.|[^"\\])*+"|'[^']*+'|\\.|\S)++""")


class UnsupportedSyntax(Exception):
    """Docker may accept an instruction, but Podman cannot give the same result. The message includes a way out."""


@dataclasses.dataclass(frozen=True, slots=True)
class Heredoc:
    """A here-document. ``content`` is as written, and ``text`` lacks the tabs that ``<<-`` removes."""

    name: str
    content: str
    text: str
    is_quoted: bool


@dataclasses.dataclass(frozen=True, slots=True)
class Instruction:
    """An instruction. ``text`` is its joined lines, and ``rest`` follows the options."""

    line: int
    text: str
    keyword: str
    options: tuple[tuple[str, str], ...]
    rest: str
    escape: str
    heredocs: tuple[Heredoc, ...] = ()

    def option(self, name: str, default: str = "") -> str:
        return dict(self.options).get(name, default)

    def option_values(self, name: str) -> list[str]:
        return [value for key, value in self.options if key == name]

    def words(self) -> list[str]:
        """Split at spaces outside quotes, and keep the quotes."""
        return _word_pattern(self.escape).findall(self.rest)

    def error(self, problem: str) -> BadRequest:
        return BadRequest(f"Dockerfile line {self.line}: {problem}")


def read_directives(text: str) -> dict[str, str]:
    directives = {}
    for line in text.split("\n"):
        if not (found := _DIRECTIVE.fullmatch(line)):
            break
        directives[found[1].lower()] = found[2].strip()
    return directives


def split_instructions(text: str, escape: str = "\\") -> Iterator[Instruction]:
    """Raises BadRequest for a here-document that does not end."""
    lines, joined, first = enumerate(text.split("\n"), start=1), "", 0
    for number, written in lines:
        line = written.rstrip("\r")
        if not line.strip() or line.lstrip().startswith("#"):
            continue
        first, trimmed = first or number, line.rstrip(" \t")
        if trimmed.endswith(escape) and not trimmed.endswith(escape * 2):
            joined += trimmed[:-1]
            continue
        yield _read_heredocs(_parse_line(first, joined + line, escape), lines)
        joined, first = "", 0
    if joined.strip():
        yield _read_heredocs(_parse_line(first, joined, escape), lines)


def json_list(text: str) -> list[str] | None:
    """Return the arguments in JSON form, or None if they are in shell form. Raises ValueError."""
    try:
        items = json.loads(text) if text.startswith("[") else None
    except (ValueError, RecursionError):
        return None
    if items and not all(isinstance(each, str) for each in items):
        raise ValueError("a JSON array may contain only strings: put each item in double quotes")
    return items


def suggest(word: str, known: Iterable[str]) -> str:
    similar = difflib.get_close_matches(word, list(known), n=1)
    return f" (did you mean {similar[0]}?)" if similar else ""


def parse_bool(name: str, value: str) -> bool:
    if value.lower() not in ("true", "t", "1", "false", "f", "0"):
        raise ValueError(f"{name} must be true or false")
    return value.lower() in ("true", "t", "1")


def _word_pattern(escape: str) -> re.Pattern[str]:
    mark = re.escape(escape)
    return re.compile(rf"""(?:"(?:{mark}.|[^"])*+"?|'[^']*+'?|{mark}.|\S)++""")


def _parse_line(number: int, text: str, escape: str) -> Instruction:
    keyword, rest = [*text.split(maxsplit=1), ""][:2]
    options = []
    while rest.startswith("--") and (found := _word_pattern(escape).match(rest)):
        rest = rest[found.end() :].lstrip()
        if found[0] == "--":
            break
        name, equals, value = _unquote(found[0][2:], escape).partition("=")
        options.append((name, value if equals else "true"))
    return Instruction(number, text.strip(), keyword.upper(), tuple(options), rest.strip(), escape)


def _unquote(word: str, escape: str) -> str:
    return re.sub(rf"""{re.escape(escape)}(.)|"([^"]*)"|'([^']*)'""", r"\1\2\3", word)


def _read_heredocs(instruction: Instruction, lines: Iterator[tuple[int, str]]) -> Instruction:
    inner = _parse_line(0, instruction.rest or "-", "\\") if instruction.keyword == "ONBUILD" else instruction
    if inner.keyword not in ("RUN", "COPY", "ADD"):
        return instruction
    heredocs = []
    for found in filter(None, map(HEREDOC.fullmatch, _SHELL_WORD.findall(inner.rest))):
        name, content, tabs = _unquote(found[2], "\\"), [], "\t" * len(found[1])
        for _, line in lines:
            if line.rstrip("\r").lstrip(tabs) == name:
                break
            content.append(f"{line}\n")
        else:
            raise instruction.error(f"the here-document does not end: add a line with only {name}")
        text = "".join(each.lstrip(tabs) for each in content)
        heredocs.append(Heredoc(name, "".join(content), text, found[2][0] in "'\""))
    return dataclasses.replace(instruction, heredocs=tuple(heredocs))
