"""Translate another server's SQL dump into the input of an import script (dump_scripts.py). Pure.

A dump is untrusted, and psql's backslash commands can run programs or reconnect as the superuser. psql therefore gets
each statement as a hexadecimal constant, so that even a statement that is split wrongly reaches only the server.
The output keeps the dump's line numbers, for the clients' errors.
"""

from __future__ import annotations

import codecs
import re
from collections.abc import Iterable, Iterator

from orchestr8.errors import BadRequest

END_OF_INPUT = "-- end of the import"
_HEADER = re.compile(rb"-- (PostgreSQL database dump\s*$|(MariaDB|MySQL) dump )")
_TRAILERS = (b"-- PostgreSQL database dump complete", b"-- Dump completed")
_SEVERAL_DATABASES = "it has several databases: dump only the one to import"

_TOKEN = re.compile(rb"""--.*|/\*|[eE]?'|\$(?:[A-Za-z_\x80-\xff][\w\x80-\xff]*)?\$|[\w\x80-\xff][\w$\x80-\xff]*|\S""")
_REST_OF_ESCAPE_STRING = re.compile(rb"(?:[^'\\]|\\.|'')*+'", re.DOTALL)
_NAME = rb'(?:"[^"]*"|[\w.\x80-\xff])++'
_COLUMNS = rb'\((?:"[^"]*"|[\w\s,\x80-\xff])*+\)'
_COPY = re.compile(rb"(?i)COPY\s+" + _NAME + rb"\s*+(?:" + _COLUMNS + rb")?\s*FROM\s+stdin\b")
# Owners, privileges, the database itself, and objects that may belong to the superuser. The import is one transaction.
_OMITTED = re.compile(
    rb"(?is)(GRANT|REVOKE|ALTER DEFAULT PRIVILEGES|(RE)?SET SESSION AUTHORIZATION|BEGIN|START|COMMIT|END"
    rb"|(CREATE|ALTER|DROP|COMMENT ON) DATABASE|(DROP|COMMENT ON) EXTENSION"
    rb"|SET (transaction_timeout|default_tablespace))\b"
    rb'|(DROP|COMMENT ON) SCHEMA (IF EXISTS )?"?public"?( IS |;)'
    rb"|ALTER (?!.*\sRENAME\s).*[^,\s]\s+OWNER TO " + _NAME + rb";\Z"
)
_EXTENSION = re.compile(rb'(?i)CREATE EXTENSION IF NOT EXISTS "?(\w+)"?( WITH)?( SCHEMA "?public"?)?( CASCADE)?;')
_DEFINER = re.compile(rb"^((?:/\*!\d+ |CREATE\b)[^`'\"]*)DEFINER=(?:`[^`]*`)+(?:@`[^`]*`)?")


def translate_postgres_dump(dump: Iterable[bytes], extensions: set[str]) -> Iterator[bytes]:
    """Yield psql's input, and add the extensions of the schema public to ``extensions``. Raises BadRequest."""
    splitter = _StatementSplitter()
    is_copying = False
    databases = set()
    for number, line in enumerate(_check_complete(dump), 1):
        if b"\0" in line:  # psql would lose track of where its lines begin
            raise BadRequest(f"line {number} is not SQL text: use a plain, custom or tar dump from pg_dump")
        if is_copying:
            is_copying = line not in (b"\\.\n", b"\\.\r\n")
            yield line
            continue
        if splitter.is_idle and line.startswith((b"\\restrict ", b"\\unrestrict ", b"\\encoding ", b"\\connect ")):
            databases |= {line} if line.startswith(b"\\connect") else set()
            if len(databases) > 1:
                raise BadRequest(_SEVERAL_DATABASES)
            line = b""
        for statement in splitter.split(line, number):
            if is_copying or re.match(rb"(?i)(ROLLBACK|ABORT|PREPARE\s+TRANSACTION)\b", statement):
                raise BadRequest(f"line {number} would interrupt the import's transaction or a COPY: remove it")
            if _OMITTED.match(statement):
                continue
            is_copying = bool(_COPY.match(statement))
            statement = re.sub(rb"(?i)\ACREATE (SCHEMA|EXTENSION) (?!IF )", rb"\g<0>IF NOT EXISTS ", statement)
            if extension := _EXTENSION.match(statement):
                extensions.add(extension[1].decode())
            if sequence := re.match(rb"SELECT pg_catalog\.setval\('([^']+)',", statement):
                statement = b"alter sequence %s restart; %s" % (sequence[1], statement)  # makes setval transactional
            text = f"pg_catalog.decode('{statement.hex()}', 'hex')"
            yield rf"select pg_catalog.convert_from({text}, pg_catalog.pg_client_encoding()) \gexec \\ ".encode()
        yield b"\n"
    if is_copying or not splitter.is_idle:
        raise BadRequest("it ends in the middle of a statement: it is cut off, or its last semicolon is missing")
    yield f"commit;\n\\echo {END_OF_INPUT}\n".encode()


def translate_mariadb_dump(dump: Iterable[bytes]) -> Iterator[bytes]:
    """Yield the dump without its definers, its database's name and its replication state. Raises BadRequest."""
    databases, is_omitting = set(), False
    for line in _check_complete(dump):
        databases |= {line} if line.startswith(b"USE ") else set()
        if len(databases) > 1:
            raise BadRequest(_SEVERAL_DATABASES)
        omitted = rb"USE |(/\*!\d+ )?(CREATE|DROP) DATABASE |SET @@(GLOBAL\.GTID_PURGED|SESSION\.SQL_LOG_BIN)"
        if is_omitting or re.match(omitted, line):
            _, semicolon, rest = line.partition(b";")
            is_omitting = not semicolon and not line.startswith(b"USE ")
            line = rest or b"\n"
        yield _DEFINER.sub(rb"\1", re.sub(rb"\AALTER DATABASE `[^`]*`", b"ALTER DATABASE", line))
    yield f"{END_OF_INPUT}\n".encode()


def _check_complete(dump: Iterable[bytes]) -> Iterator[bytes]:
    """Yield whole lines. Only its last comment shows that a dump was not cut off between two statements."""
    is_empty, awaits_trailer = True, False
    for line in dump:
        if is_empty:
            if line.startswith((codecs.BOM_UTF16_LE, codecs.BOM_UTF16_BE)):
                raise BadRequest("it is in UTF-16: convert it to UTF-8")
            line = line.removeprefix(codecs.BOM_UTF8)
            is_empty = not line.strip()
        if line.startswith(b"-- "):
            awaits_trailer = bool(_HEADER.match(line)) or (awaits_trailer and not line.startswith(_TRAILERS))
        yield line if line.endswith(b"\n") else line + b"\n"
    if is_empty or awaits_trailer:
        raise BadRequest(f"it is {'empty' if is_empty else 'cut off'}: dump the database again")


class _StatementSplitter:
    """Finds the semicolons outside of quotes, comments, parentheses and BEGIN ATOMIC blocks."""

    def __init__(self) -> None:
        self._text = bytearray()
        self._quote = b""
        self._previous = b""
        self._depth = self._blocks = 0

    @property
    def is_idle(self) -> bool:
        return not self._text and not self._quote

    def split(self, line: bytes, number: int) -> Iterator[bytes]:
        """Yield the statements that end in this line, without the comments before them."""
        position, start = 0, 0 if self._text else None
        while match := _TOKEN.search(line, self._skip_quoted(line, position)):
            token, position = match[0].lower(), match.end()
            if token == b"\\":
                raise BadRequest(f"line {number} has a backslash command of psql, which an import never runs")
            if token in (b"'", b"e'", b'"', b"/*") or (token.startswith(b"$") and token != b"$"):
                self._quote = {b"/*": b"*/", b"e'": b"e'"}.get(token, match[0])
            if token.startswith((b"--", b"/*")):
                continue
            start = match.start() if start is None else start
            self._depth += (token == b"(") - (token == b")")
            if (self._previous, token) == (b"begin", b"atomic") or (self._blocks and token in (b"case", b"end")):
                self._blocks += -1 if token == b"end" else 1
            self._previous = token
            if token == b";" and self._depth <= 0 and not self._blocks:
                yield bytes(self._text) + line[start:position]
                self._text, self._depth, start = bytearray(), 0, None
        if start is not None:
            self._text += line[start:]

    def _skip_quoted(self, line: bytes, position: int) -> int:
        if self._quote == b"e'":
            end = match.end() if (match := _REST_OF_ESCAPE_STRING.match(line, position)) else None
        else:
            end = index + len(self._quote) if (index := line.find(self._quote, position)) >= 0 else None
        if end is None:
            return len(line)
        self._quote = b""
        return end
