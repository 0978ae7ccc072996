"""The CEL lexer. Source: the CEL language definition, "Syntax"."""

from __future__ import annotations

import re
from collections.abc import Iterator
from typing import Any, Literal, NamedTuple

from orchestr8.api.cel.values import UINT_MAX, Uint

_DIGITS_MAX = 400
_TOKEN = re.compile(
    r"""
    (?P<space>[ \t\r\n\f]+|//[^\n]*)
  | (?P<raw>(?:[bB]?[rR]|[rR][bB])(?:\"{3}.*?\"{3}|'{3}.*?'{3}|"[^"\r\n]*+"|'[^'\r\n]*+'))
  | (?P<text>[bB]?(?:
        \"{3}(?:\\.|[^\\])*?\"{3} | '{3}(?:\\.|[^\\])*?'{3} | "(?:\\.|[^"\\\r\n])*+" | '(?:\\.|[^'\\\r\n])*+'
    ))
  | (?P<double>\d*+\.\d++(?:[eE][+-]?\d++)?|\d++[eE][+-]?\d++)
  | (?P<integer>(?:0[xX][0-9a-fA-F]++|\d++)[uU]?)
  | (?P<word>[A-Za-z_]\w*+)
  | `(?P<quoted>[\w./ -]++)`
  | (?P<mark>[=!<>]=|&&|\|\||[-+*/%!<>?:.,()\[\]{}])
    """,
    re.VERBOSE | re.DOTALL | re.ASCII,
)
_ESCAPE = re.compile(r"\\([xX][0-9a-fA-F]{2}|u[0-9a-fA-F]{4}|U[0-9a-fA-F]{8}|[0-3][0-7]{2}|.)", re.DOTALL)
_ESCAPED = dict(zip("abfnrtv\\?\"'`", "\a\b\f\n\r\t\v\\?\"'`", strict=True))
_CONSTANTS = {"true": True, "false": False, "null": None}


class CompilationFailed(Exception):
    """An error in an expression, with its character position."""

    def __init__(self, message: str, position: int) -> None:
        super().__init__(message)
        self.position = position


class Token(NamedTuple):
    """A token. A ``quoted`` token is a field name in backticks."""

    kind: Literal["literal", "word", "quoted", "mark", "end"]
    text: str
    position: int
    value: Any = None


def tokens(text: str) -> Iterator[Token]:
    """Yield the tokens, followed by an ``end`` token. Raises CompilationFailed."""
    position = 0
    while position < len(text):
        match = _TOKEN.match(text, position)
        if match is None:
            raise CompilationFailed(f"Syntax error: token recognition error at: {text[position:][:20]!r}", position)
        if match.lastgroup != "space":
            try:
                yield _token(match.lastgroup or "", match[0], position)
            except (ValueError, OverflowError) as error:
                raise CompilationFailed(f"Syntax error: {error}", position) from error
        position = match.end()
    yield Token("end", "<EOF>", position)


def _token(group: str, text: str, position: int) -> Token:
    if group == "mark" or text == "in":
        return Token("mark", text, position)
    if group == "quoted":
        return Token("quoted", text[1:-1], position)
    if group == "word":
        return (
            Token("literal", text, position, _CONSTANTS[text]) if text in _CONSTANTS else Token("word", text, position)
        )
    if group == "double":
        return Token("literal", text, position, float(text))
    return Token("literal", text, position, _integer(text) if group == "integer" else _text(text, group == "raw"))


def _integer(text: str) -> int:
    digits = text.rstrip("uU")
    number = int(digits, 16 if digits[:2].lower() == "0x" else 10) if len(digits) < _DIGITS_MAX else UINT_MAX + 1
    if number > UINT_MAX:
        raise ValueError("invalid int literal")
    return number if digits == text else Uint(number)


def _text(literal: str, is_raw: bool) -> str | bytes:
    quoted = literal.lstrip("bBrR")
    is_bytes = "b" in literal[: -len(quoted)].lower()
    quotes = 3 if quoted[:3] in ('"""', "'''") else 1
    text = quoted[quotes:-quotes]
    if is_bytes:
        text = text.encode().decode("latin-1")  # one character per byte, to match what escapes produce
    if not is_raw:
        text = _ESCAPE.sub(lambda match: _unescaped(match[1], is_bytes), text)
    return text.encode("latin-1") if is_bytes else text


def _unescaped(escape: str, is_bytes: bool) -> str:
    if escape in _ESCAPED:
        return _ESCAPED[escape]
    if len(escape) > 1 and not (is_bytes and escape[0] in "uU"):
        code = int(escape, 8) if escape[0].isdigit() else int(escape[1:], 16)
        if not 0xD800 <= code <= 0xDFFF:
            return chr(code)
    raise ValueError(f"invalid escape sequence \\{escape}: write \\\\ for a backslash")
