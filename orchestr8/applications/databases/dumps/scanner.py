"""The part of a lexer that both dialects share: reading a dump in blocks of whole lines."""

from __future__ import annotations

import codecs
import re
from collections.abc import Iterable, Iterator
from typing import NamedTuple

from orchestr8 import limits
from orchestr8.errors import BadRequest

INCOMPLETE = "it ends in the middle of a statement: it is cut off, or its last semicolon is missing"
_LARGEST_BYTES = 1024 * limits.MIB  # neither server accepts a larger statement or row
_HEADER_BYTES = 4 * limits.KIB
_HEADER = re.compile(rb"-- (?:(PostgreSQL) database (?:cluster )?dump\r?$|(?:MariaDB|MySQL) dump )")
_TRAILER = re.compile(rb"-- (?:PostgreSQL database (?:cluster )?dump complete|Dump completed)")
_WINDOWS_HEADER = re.compile(rb"^-- (?:PostgreSQL database (?:cluster )?dump|(?:MariaDB|MySQL) dump .*)\r$", re.M)

# In these encodings, the second byte of a character can look like a backslash or a backtick.
_SHIFT_JIS = re.compile(rb"[\x81-\x9f\xe0-\xfc][\x40-\xfc]")
_DOUBLE_BYTE = re.compile(rb"[\x81-\xfe][\x30-\x39\x40-\xfe]")
_WIDE_CHARACTERS = {
    **dict.fromkeys(("sjis", "shiftjis", "shiftjis2004", "cp932", "win932"), _SHIFT_JIS),
    **dict.fromkeys(("big5", "gbk", "gb18030", "uhc", "win936", "win949", "win950"), _DOUBLE_BYTE),
}


class Statement(NamedTuple):
    """``code`` is ``text`` with its wide characters masked. ``line`` is where it begins. Neither has the terminator."""

    text: bytes
    code: bytes
    line: int


class Scanner:
    """A position in a dump. A token never spans two blocks, unless it is a quote or a comment."""

    def __init__(self, chunks: Iterable[bytes], *, is_postgres: bool) -> None:
        self.code = b""  # the present block, with its wide characters masked
        self.position = 0
        self.line = 1  # of the first byte that has not been taken
        self.has_header = False  # a dump program wrote the file
        self.has_final_newline = True
        self._is_postgres = is_postgres
        self._blocks = self._read_blocks(chunks)
        self._block = b""
        self._masked: dict[re.Pattern[bytes], bytes] = {}
        self._wide: re.Pattern[bytes] | None = None
        self._start = 0
        self._held = bytearray()
        self._open_dumps = 0

    @property
    def has_wide_characters(self) -> bool:
        return self._wide is not None

    def set_encoding(self, name: str) -> None:
        self._wide = _WIDE_CHARACTERS.get(re.sub("[-_]", "", name.lower()))
        if self._wide and self._wide not in self._masked:
            self._masked[self._wide] = self._mask(self._block)
        self.code = self._masked[self._wide] if self._wide else self._block

    def has_more(self) -> bool:
        """Move to the next block if the position is at the end of this one."""
        if self.position < len(self.code):
            return True
        self._held += memoryview(self._block)[self._start :]
        self._check_size(len(self._held))
        self._block, self._start, self.position = next(self._blocks, b""), 0, 0
        self.code = self._mask(self._block)
        self._masked = {self._wide: self.code} if self._wide else {}
        return bool(self.code)

    def match(self, pattern: re.Pattern[bytes]) -> re.Match[bytes] | None:
        """Move past the pattern if it begins at the position."""
        if found := pattern.match(self.code, self.position):
            self.position = found.end()
        return found

    def search(self, pattern: re.Pattern[bytes]) -> re.Match[bytes]:
        """Move past the next match."""
        while not (found := pattern.search(self.code, self.position)):
            self._skip_block()
        self.position = found.end()
        return found

    def skip_past(self, text: bytes) -> None:
        while (index := self.code.find(text, self.position)) < 0:
            self._skip_block()
        self.position = index + len(text)

    def skip_escaped(self, contents: re.Pattern[bytes], quote: bytes) -> None:
        """Move past the closing quote, given a pattern for a piece of the string's contents."""
        while self.has_more():
            start = self.position
            self.match(contents)
            if self.position == start:
                self.position += len(quote)
                return
        raise BadRequest(INCOMPLETE)

    def take(self) -> bytes:
        """Return the text from the previous call up to the position."""
        text = self._block[self._start : self.position]
        if self._held:
            self._held += text
            text, self._held = bytes(self._held), bytearray()
        self._start = self.position
        self.line += text.count(b"\n")
        return text

    def take_statement(self, terminator: bytes) -> Statement:
        """Take the text up to the terminator that the position has just passed."""
        line = self.line
        self.position -= len(terminator)
        text = self.take()
        self._start = self.position = self.position + len(terminator)
        return Statement(text, self._mask(text), line)

    def read_comment(self, comment: bytes) -> None:
        """Note a comment between statements. Only its last comment shows that a dump was not cut off there."""
        if header := _HEADER.match(comment):
            if bool(header[1]) != self._is_postgres:
                engine = "postgres" if header[1] else "mariadb"
                raise BadRequest(f"it is for another server: import it into a {engine} database")
            self.has_header = True
            self._open_dumps += 1
        elif self._open_dumps and _TRAILER.match(comment):
            self._open_dumps -= 1

    def check_complete(self) -> None:
        if self._open_dumps:
            raise BadRequest("it is cut off: dump the database again")

    def _skip_block(self) -> None:
        self.position = len(self.code)
        if not self.has_more():
            raise BadRequest(INCOMPLETE)

    def _mask(self, text: bytes) -> bytes:
        return self._wide.sub(b"\xff\xff", text) if self._wide else text

    def _check_size(self, size: int) -> None:
        if size > _LARGEST_BYTES:
            raise BadRequest(f"the statement or row at line {self.line} exceeds the server's limit of 1 GiB")

    def _read_blocks(self, chunks: Iterable[bytes]) -> Iterator[bytes]:
        is_empty, is_from_windows = True, False
        for number, block in enumerate(self._join_lines(chunks)):
            if number == 0:
                if block.startswith((codecs.BOM_UTF16_LE, codecs.BOM_UTF16_BE)):
                    raise BadRequest("it is in UTF-16: convert it to UTF-8")
                block = block.removeprefix(codecs.BOM_UTF8)
                # A dump program ends its own lines with LF, so something has also added a CR to the lines in strings.
                is_from_windows = bool(_WINDOWS_HEADER.search(block, 0, _HEADER_BYTES))
            # After a NUL, psql would lose track of where its lines begin.
            if self._is_postgres and (index := block.find(b"\0")) >= 0:
                line = self.line + self._held.count(b"\n") + block.count(b"\n", 0, index)
                raise BadRequest(f"line {line} is not SQL text: use a dump from pg_dump")
            is_empty = is_empty and block.isspace()
            yield block.replace(b"\r\n", b"\n") if is_from_windows else block
        if is_empty:
            raise BadRequest("it is empty: dump the database again")

    def _join_lines(self, chunks: Iterable[bytes]) -> Iterator[bytes]:
        pending, least = bytearray(), _HEADER_BYTES
        for chunk in chunks:
            end = chunk.rfind(b"\n") + 1
            if end and len(pending) + end >= least:
                pending += memoryview(chunk)[:end]
                block, pending, least = bytes(pending), bytearray(chunk[end:]), 0
                yield block
            else:
                pending += chunk
                self._check_size(len(pending))
        if pending:
            self.has_final_newline = pending.endswith(b"\n")
            yield bytes(pending if self.has_final_newline else pending + b"\n")
