"""Split a dump of MariaDB or MySQL into statements, as their client does."""

from __future__ import annotations

import re
from collections.abc import Iterable, Iterator

from orchestr8.applications.databases.dumps.scanner import INCOMPLETE, Scanner, Statement
from orchestr8.applications.databases.dumps.translation import SqlToken, decode
from orchestr8.errors import BadRequest

# A repeated group has an upper bound, because the engine keeps a record of each repetition.
_CONTENTS = {
    b"'": re.compile(rb"(?:[^'\\]++|\\.|''){0,1000}", re.DOTALL),
    b'"': re.compile(rb'(?:[^"\\]++|\\.|""){0,1000}', re.DOTALL),
}
_LINE_COMMENT = rb"(?:#|--(?=\s))[^\n]*+"
# The server runs a comment that begins with /*! and a version. No server has the version 999999.
_COMMENT = rb"/\*(?!M?!(?!999999))"
_SPACE = re.compile(rb"\s*+(?:((?:#|--)[^\n]*+)|(%s))?" % _COMMENT)
_DELIMITER = re.compile(rb"""(?i)delimiter[ \t]++(?:(['"`])(\S{1,16}?)\1|([^\s\\]{1,16}))[^\n]*+""")
_USE = re.compile(rb"(?i)use[ \t]++(?:`[^`\n]*+`|[\w$\x80-\xff-]++)[ \t]*+(?=\r?\n(?!\s*+;))")
_PLAIN_TEXT = re.compile(
    rb"""(?:[^;'"`#/-]++|'[^'\\]*+(?:\\.[^'\\]*+){0,100}'|`[^`]*+`|-(?!-)|/(?!\*)){0,1000}""", re.DOTALL
)
_MARKS = rb"""['"`]|%s|%s""" % (_LINE_COMMENT, _COMMENT)
_TOKEN = re.compile(rb"%s|/\*M?!\d*+|\*/|[\w$\x80-\xff]++|\S" % _MARKS)
_SOURCE = re.compile(rb"-- Host: .{0,300}?    Database: (.*)|-- Server version\s+(\d+)")


class MariadbLexer(Scanner):
    def __init__(self, chunks: Iterable[bytes]) -> None:
        super().__init__(chunks, is_postgres=False)
        self.delimiter = b";"
        self.database = ""  # from the header
        self.major_version = 0  # of the source, if the header has it
        self.has_ansi_quotes = False
        self.has_escapes = True

    def statements(self) -> Iterator[tuple[Statement, bytes]]:
        """Yield each statement with its delimiter. A command of the client has none."""
        while self.has_more():
            found = self.match(_SPACE)
            assert found is not None
            if found[1]:
                self.read_comment(found[1])
                if source := _SOURCE.match(found[1]):
                    self.database = decode(source[1].strip()) if source[1] else self.database
                    self.major_version = int(source[2][:3]) if source[2] else self.major_version
            elif found[2]:
                self.skip_past(b"*/")
            self.take()
            if found.lastindex or self.position == len(self.code):
                continue
            if command := self.match(_DELIMITER):
                self.delimiter = command[2] or command[3]
            if command or self.match(_USE):
                yield self.take_statement(b""), b""
            elif self._skip_statement():
                yield self.take_statement(self.delimiter), self.delimiter
            elif self.has_final_newline:  # the client also runs a last statement without a delimiter
                yield self.take_statement(b""), self.delimiter
            else:
                raise BadRequest(INCOMPLETE)
        self.check_complete()

    def tokenize(self, statement: Statement) -> Iterator[SqlToken]:
        """Yield the tokens, including those inside conditional comments."""
        code, position = statement.code, 0
        while found := _TOKEN.search(code, position):
            start, position, text = found.start(), found.end(), found[0]
            if text in (b"'", b'"', b"`"):
                position = self._end_of_quoted(code, position, text)
                is_name = text == b"`" or (text == b'"' and self.has_ansi_quotes)
                yield SqlToken(decode(statement.text[start:position]) if is_name else "'", start, position)
            elif text == b"/*":
                position = index + 2 if (index := code.find(b"*/", position)) >= 0 else len(code)
            elif not text.startswith((b"#", b"--", b"/*", b"*/")):
                yield SqlToken(decode(statement.text[start:position].lower()), start, position)

    def _has_escapes(self, quote: bytes) -> bool:
        return self.has_escapes and (quote == b"'" or (quote == b'"' and not self.has_ansi_quotes))

    def _skip_statement(self) -> bool:
        """Move past the next delimiter. Return False if the dump ends first."""
        marks = re.compile(b"(" + re.escape(self.delimiter) + b")|" + _MARKS)
        while self.has_more():
            if self.delimiter == b";" and self.has_escapes:
                self.match(_PLAIN_TEXT)
            found = marks.search(self.code, self.position)
            self.position = found.end() if found else len(self.code)
            if not found:
                continue
            if found[1]:
                return True
            if found[0] == b"/*":
                self.skip_past(b"*/")
            elif self._has_escapes(found[0]):
                self.skip_escaped(_CONTENTS[found[0]], found[0])
            elif found[0] in (b"'", b'"', b"`"):
                self.skip_past(found[0])
        return False

    def _end_of_quoted(self, code: bytes, position: int, quote: bytes) -> int:
        if self._has_escapes(quote):
            while (found := _CONTENTS[quote].match(code, position)) and found.end() > position:
                position = found.end()
            return position + 1
        while position := code.find(quote, position) + 1:
            if not code.startswith(quote, position):
                return position
            position += 1
        return len(code)
