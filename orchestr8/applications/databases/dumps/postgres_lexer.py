"""Split a PostgreSQL dump into statements, rows of COPY and psql's commands."""

from __future__ import annotations

import re
from collections.abc import Iterable, Iterator

from orchestr8.applications.databases.dumps.scanner import INCOMPLETE, Scanner, Statement
from orchestr8.applications.databases.dumps.translation import SqlToken, decode, unquote
from orchestr8.errors import BadRequest

# A repeated group has an upper bound, because the engine keeps a record of each repetition.
_IN_WORD = rb"[\w$\x80-\xff]"
_DOLLAR_QUOTE = rb"\$(?:[A-Za-z_\x80-\xff][\w\x80-\xff]*+)?\$"
_ESCAPED_CONTENTS = re.compile(rb"(?:[^'\\]++|\\.|''){0,1000}", re.DOTALL)
_SPACE = re.compile(rb"\s*+(?:(--[^\n\r]*+)|(/\*)|(\\.*+))?")
_COMMENT_MARK = re.compile(rb"/\*|\*/")
_REST_OF_LINE = re.compile(rb"[^\n\r]*+")
_CREATE = re.compile(rb"(?i)create\b")
_PLAIN_TEXT = re.compile(rb"""(?:[^;'"$\\/-]++|(?<![eE])'[^']*+'|"[^"]*+"|-(?!-)|/(?!\*)){0,1000}""")
_MARKS = rb"""[;'"\\]|--|/\*|(?<!%s)%s""" % (_IN_WORD, _DOLLAR_QUOTE)
_MARK = re.compile(_MARKS)
_MARK_IN_DEFINITION = re.compile(rb"(?i)%s|[()]|(?<!%s)(?:begin|atomic|end)(?!%s)" % (_MARKS, _IN_WORD, _IN_WORD))
_ESCAPE_PREFIX = re.compile(rb"(?<!%s)[eE]'" % _IN_WORD)
_END_OF_ROWS = re.compile(rb"\\\.\r?\n")
_LAST_ROW = re.compile(rb"\n(?=\\\.\r?\n)")
_TOKEN = re.compile(rb"""--[^\n\r]*+|/\*|[eE]?'|"|%s|[\w\x80-\xff]%s*+|\S""" % (_DOLLAR_QUOTE, _IN_WORD))


class PostgresLexer(Scanner):
    def __init__(self, chunks: Iterable[bytes]) -> None:
        super().__init__(chunks, is_postgres=True)
        self.has_standard_strings = True

    def statements(self) -> Iterator[Statement]:
        """Yield each statement, and each line that begins with a backslash."""
        while self.has_more():
            found = self.match(_SPACE)
            assert found is not None
            if found[3]:
                self.position = found.start(3)
                self.take()
                self.position = found.end()
                yield self.take_statement(b"")
                continue
            if found[1]:
                self.read_comment(found[1])
            elif found[2]:
                self._skip_comment()
            self.take()
            if not found.lastindex and self.position < len(self.code):
                self._skip_statement()
                yield self.take_statement(b";")
        self.check_complete()

    def rows(self) -> Iterator[bytes]:
        """Yield the lines after a COPY statement, and then the line that ends them."""
        found = self.match(_REST_OF_LINE)
        if found and found[0].strip() and not found[0].lstrip().startswith(b"--"):
            raise BadRequest(f"line {self.line} would interrupt a COPY: begin its rows on the next line")
        self.skip_past(b"\n")
        self.take()
        while self.has_more():
            if self.match(_END_OF_ROWS):
                yield self.take()
                return
            last = _LAST_ROW.search(self.code, self.position)
            self.position = last.end() if last else len(self.code)
            yield self.take()
        raise BadRequest(INCOMPLETE)

    def tokenize(self, statement: Statement) -> Iterator[SqlToken]:
        code, position = statement.code, 0
        while found := _TOKEN.search(code, position):
            start, position, text = found.start(), found.end(), found[0]
            if text == b"/*":
                depth = 1
                while depth and (mark := _COMMENT_MARK.search(code, position)):
                    depth, position = depth + (1 if mark[0] == b"/*" else -1), mark.end()
            elif text.endswith(b"'") and not text.startswith(b"--"):
                has_escapes = len(text) > 1 or not self.has_standard_strings
                position = _end_of_escaped(code, position) if has_escapes else _end_of_quoted(code, position, text)
                yield SqlToken("'", start, position)
            elif text == b'"':
                position = _end_of_quoted(code, position, text)
                yield SqlToken(decode(statement.text[start:position]), start, position)
            elif text.startswith(b"$") and len(text) > 1:
                position = index + len(text) if (index := code.find(text, position)) >= 0 else len(code)
                yield SqlToken("'", start, position)
            elif not text.startswith(b"--"):
                yield SqlToken(decode(statement.text[start:position].lower()), start, position)

    def value(self, statement: Statement, token: SqlToken) -> str:
        """Return a name, or the contents of a string as pg_dump writes it."""
        if token.word != "'":
            return unquote(token.word)
        text = decode(statement.text[token.start : token.end])
        contents = text.partition("'")[2][:-1].replace("''", "'")
        return contents.replace("\\\\", "\\") if text[0] in "eE" or not self.has_standard_strings else contents

    def _skip_statement(self) -> None:
        """Move past the next semicolon. In a definition, parentheses and BEGIN ATOMIC can hold other statements."""
        if not _CREATE.match(self.code, self.position):
            while True:
                if self.has_standard_strings:
                    self.match(_PLAIN_TEXT)
                if self._skip_quoted(self.search(_MARK)) == b";":
                    return
        depth, is_in_body, previous = 0, False, b""
        while self.has_more():
            found = _MARK_IN_DEFINITION.search(self.code, self.position)
            if self.code[self.position : found.start() if found else None].strip():
                previous = b""
            self.position = found.end() if found else len(self.code)
            if not found or (mark := self._skip_quoted(found)) in (b"--", b"/*"):
                continue
            depth += (mark == b"(") - (mark == b")")
            if depth <= 0:
                if (previous, mark) == (b"begin", b"atomic"):
                    is_in_body = True
                elif mark == b"end" and previous in (b";", b"atomic"):
                    is_in_body = False
                elif mark == b";" and not is_in_body:
                    return
            previous = b"" if mark == b"atomic" and previous != b"begin" else mark
        raise BadRequest(INCOMPLETE)

    def _skip_quoted(self, found: re.Match[bytes]) -> bytes:
        """Move past the quote or comment that the mark opens, if any. Return the mark in lower case."""
        mark = found[0]
        if mark == b"\\":
            self.take()
            raise backslash_command(self.line)
        if mark == b"--":
            self.match(_REST_OF_LINE)
        elif mark == b"/*":
            self._skip_comment()
        elif mark == b"'" and (
            not self.has_standard_strings or (found.start() and _ESCAPE_PREFIX.match(self.code, found.start() - 1))
        ):
            self.skip_escaped(_ESCAPED_CONTENTS, mark)
        elif mark[0] in b"'\"$":
            self.skip_past(mark)
        return mark.lower()

    def _skip_comment(self) -> None:
        depth = 1
        while depth:
            depth += 1 if self.search(_COMMENT_MARK)[0] == b"/*" else -1


def backslash_command(line: int) -> BadRequest:
    return BadRequest(f"line {line} has a backslash command of psql, which an import never runs")


def _end_of_quoted(code: bytes, position: int, quote: bytes) -> int:
    while position := code.find(quote, position) + 1:
        if not code.startswith(quote, position):
            return position
        position += 1
    return len(code)


def _end_of_escaped(code: bytes, position: int) -> int:
    while (found := _ESCAPED_CONTENTS.match(code, position)) and found.end() > position:
        position = found.end()
    return position + 1
