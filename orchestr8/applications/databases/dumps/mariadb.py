"""Translate a dump of MariaDB or MySQL."""

from __future__ import annotations

import re
from collections.abc import Iterable, Iterator, Sequence
from itertools import islice

from orchestr8.applications.databases.dumps.mariadb_lexer import MariadbLexer
from orchestr8.applications.databases.dumps.mariadb_names import database_qualifiers
from orchestr8.applications.databases.dumps.scanner import Statement
from orchestr8.applications.databases.dumps.translation import (
    END_OF_INPUT,
    SEVERAL_DATABASES,
    SqlToken,
    Translator,
    UnusableStatement,
    decode,
    encode,
    replace_spans,
    unquote,
)
from orchestr8.errors import BadRequest

_Change = tuple[int, int, bytes]

_HEAD_TOKENS, _MOST_TOKENS, _MOST_VARIABLES = 10, 500_000, 1_000
_ROWS = re.compile(
    rb"(?i)(?:INSERT|REPLACE)\s++(?:IGNORE\s++)?INTO\s++(?:`[^`]*+`|\w++)\s*+(?:\(`|\([\w\s,]*+\)|VALUES\b)"
)
_DATABASE_OPTIONS = ("character", "charset", "collate", "comment", "default")
_PROGRAMS = ("event", "function", "package", "procedure", "trigger")
_SYSTEM_DATABASES = ("information_schema", "mariadb_schema", "mysql", "oracle_schema", "performance_schema", "sys")
# MariaDB 11.4.5 and later define MySQL's names as aliases of the same collations.
_MYSQL_COLLATION = re.compile(r"utf8mb4_0900_(ai_ci|as_ci|as_cs|bin)")
# MariaDB ignores the conditional comments of MySQL 5.7 and later.
_MYSQL_COMMENT = re.compile(rb"/\*!8\d{4} $")
_ANSI_MODES = {"ansi", "ansi_quotes", "db2", "maxdb", "mssql", "oracle", "postgresql"}
# Since 11.5, a character set without a collation means another one than on the servers that wrote such dumps.
_OLD_DEFAULT_COLLATIONS = b"/*M!110201 SET character_set_collations = '' */; "


class MariadbTranslator(Translator):
    """Leaves out the dump's definers, its database's name and its replication state."""

    def __init__(self, dump: Iterable[bytes], *, skipped: Sequence[str] = ()) -> None:
        self._lexer = MariadbLexer(dump)
        super().__init__(skipped)
        self._used = ""  # the database that USE or CREATE DATABASE has named
        self._variables = {"sql_mode": "", "character_set_client": "utf8mb4"}
        self._client_charset = "utf8mb4"

    def translate(self) -> Iterator[bytes]:
        lexer, line, is_first = self._lexer, 1, True
        for statement, delimiter in lexer.statements():
            if not (text := self._translate_statement(statement)):
                continue
            yield b"\n" * (statement.line - line)
            if is_first and lexer.major_version in (5, 10):
                yield _OLD_DEFAULT_COLLATIONS
            line, is_first = statement.line + text.count(b"\n"), False
            yield text
            yield delimiter
            yield from self._switch_client_charset()
        yield b"\n" * (lexer.line - line)
        yield b"commit%s\n%s\n" % (lexer.delimiter, END_OF_INPUT.encode())  # the dump may have turned autocommit off

    def _tokenize(self, statement: Statement) -> Iterator[SqlToken]:
        return self._lexer.tokenize(statement)

    def _translate_statement(self, statement: Statement) -> bytes:
        """Return what to run instead of the statement, which may be nothing."""
        if _ROWS.match(statement.code):
            return b"" if self._skipped and self._is_skipped(statement) else statement.text
        tokens = list(islice(self._tokenize(statement), _HEAD_TOKENS))
        words = [each.word for each in tokens]
        if not words or words[0] == "delimiter":
            return statement.text if words else b""
        if words[0] not in ("insert", "replace") or not {"values", "value"} & set(words):
            tokens = list(islice(self._tokenize(statement), _MOST_TOKENS))
            words = [each.word for each in tokens]
        match words:
            case ["use", _, *_]:
                self._use(statement, tokens[1].start, tokens[-1].end)
            case ["create", "database" | "schema", *_] | ["create", "or", "replace", "database" | "schema", *_]:
                return self._translate_database(statement, tokens, words)
            case ["grant" | "revoke", *_] | ["create" | "alter" | "drop", "user" | "role", *_]:
                self._warn("left out the source's users and privileges, because the user app owns everything")
            case (
                ["drop", "database" | "schema", *_]
                | ["set", "global", "gtid_slave_pos" | "gtid_purged", *_]
                | ["set", "@", "@", "global", ".", "gtid_purged" | "gtid_slave_pos", *_]
                | ["set", "@", "@", "session", ".", "sql_log_bin", *_]
                | ["set", "sql_log_bin", *_]
                | ["change", "master" | "replication", *_]
                | ["start" | "stop", "slave" | "replica" | "all", *_]
                | ["flush", "privileges"]
            ):
                pass
            case _:
                return self._adapt(statement, tokens, words)
        return b""

    def _use(self, statement: Statement, start: int, end: int) -> None:
        name = unquote(decode(statement.text[start:end]))
        if self._used not in ("", name):
            raise BadRequest(SEVERAL_DATABASES)
        self._used = name

    def _translate_database(self, statement: Statement, tokens: list[SqlToken], words: list[str]) -> bytes:
        """Keep the default character set and collation, which new tables and routines get."""
        options = b""
        for at, word in enumerate(words):
            name = next((_value(statement, each) for each in tokens[at + 1 : at + 3] if each.word != "="), "")
            if word in ("set", "charset", "collate") and re.fullmatch(r"\w+", name, re.ASCII):
                options += encode(f" {'COLLATE' if word == 'collate' else 'CHARACTER SET'} {self._collation(name)}")
        return options and b"ALTER DATABASE" + options

    def _adapt(self, statement: Statement, tokens: list[SqlToken], words: list[str]) -> bytes:
        changes = list(_definer(tokens, words))
        plain = replace_spans(statement.text, changes), replace_spans(statement.code, changes)
        named = Statement(*plain, statement.line)
        if self._skipped and self._is_skipped(named):
            return b""
        self._remember_title(named, statement.line)
        if words[0] == "set":
            changes += self._map_collations(statement, tokens, words)
            text = replace_spans(statement.text, changes)
            self._read_variables(statement, tokens, words)
            return text
        match words:
            case ["alter", "database" | "schema", name, *_] if name not in _DATABASE_OPTIONS:
                changes.append((tokens[2].start, tokens[2].end, b""))
        kind = next((each for each in words[:20] if each in (*_PROGRAMS, "table", "view")), "")
        if kind == "table":
            changes += self._adapt_mysql_table(named, statement, tokens, words)
        changes += self._map_collations(statement, tokens, words)
        changes += self._remove_database(named, statement, tokens, kind if words[0] == "create" else "")
        return replace_spans(statement.text, changes)

    def _remove_database(
        self, named: Statement, statement: Statement, tokens: list[SqlToken], kind: str
    ) -> Iterator[_Change]:
        source = self._used or self._lexer.database
        for at in database_qualifiers(tokens, source):
            name = unquote(tokens[at].word)
            if name.lower() in (source.lower(), "app"):
                if name != "app" or kind not in _PROGRAMS or kind == "trigger":
                    yield tokens[at].start, tokens[at + 1].end, b""
            elif name.lower() in _SYSTEM_DATABASES:
                continue
            elif kind == "trigger":
                raise UnusableStatement(
                    f"the trigger at line {statement.line} uses the database {name}, so it would fail every write. "
                    f"If that is the dump's database, begin the dump with `USE {name};`",
                    self._title(named),
                )
            elif kind in _PROGRAMS:
                self._warn("these will fail where they use another database: {}", self._title(named))
        if kind in _PROGRAMS and source not in ("", "app") and any(each.word == "execute" for each in tokens):
            strings = (statement.text[each.start : each.end] for each in tokens if each.word == "'")
            if any(encode(source) + b"." in each.replace(b"`", b"") for each in strings):
                self._warn("these build SQL with the old database's name, which is now app: {}", self._title(named))

    def _adapt_mysql_table(
        self, named: Statement, statement: Statement, tokens: list[SqlToken], words: list[str]
    ) -> Iterator[_Change]:
        for at, token in enumerate(tokens):
            if token.word == "json" and self._lexer.major_version in (5, 8, 9):
                self._warn("MariaDB compares and sorts JSON as text, unlike MySQL: {}", self._title(named).split()[-1])
            if not (comment := _MYSQL_COMMENT.search(statement.code, max(0, token.start - 9), token.start)):
                continue
            if token.word == "invisible" and comment[0] != b"/*!80000 ":  # which marks an index
                yield comment.start(), comment.end(), b"/*!100303 "
            elif words[at : at + 2] == ["not", "enforced"] or (
                token.word == "srid" and words[at + 1 : at + 2] != ["0"]
            ):
                feature = "a spatial reference system" if token.word == "srid" else "a check that is not enforced"
                raise BadRequest(
                    f"the table at line {statement.line} has {feature}, with which MariaDB would give other results "
                    "than MySQL: remove that clause, or run MySQL from its own image"
                )

    def _map_collations(self, statement: Statement, tokens: list[SqlToken], words: list[str]) -> Iterator[_Change]:
        for at, token in enumerate(tokens):
            if {"collate", "collation_connection"} & set(words[max(0, at - 2) : at]):
                name = _value(statement, token)
                if (mapped := self._collation(name)) != name:
                    yield token.start, token.end, encode(mapped)

    def _collation(self, name: str) -> str:
        if not (found := _MYSQL_COLLATION.fullmatch(name.lower())):
            return name
        mapped = "utf8mb4_nopad_bin" if found[1] == "bin" else f"utf8mb4_uca1400_nopad_{found[1]}"
        self._warn("used MariaDB's equivalents of MySQL's collations: {}", f"{mapped} for {found[0]}")
        return mapped

    def _read_variables(self, statement: Statement, tokens: list[SqlToken], words: list[str]) -> None:
        """Follow the variables that change how the client splits statements. A dump saves and restores them."""
        ends = [*(at for at, word in enumerate(words) if word == ","), len(words)]
        for start, end in zip([0, *ends], ends, strict=False):
            assignment, tail = words[start + 1 : end], tokens[start + 1 : end]
            if assignment[:1] == ["names"] and assignment[1:]:
                self._variables["character_set_client"] = _value(statement, tail[1])
            elif "=" in assignment[:-1]:
                at = assignment.index("=")
                value = _value(statement, tail[-1])
                if assignment[at + 1] == "@":
                    value = self._variables.get(_variable(assignment[at + 1 :]), "")
                if (name := _variable(assignment[:at])) in self._variables or len(self._variables) < _MOST_VARIABLES:
                    self._variables[name] = value[:_MOST_VARIABLES]
        modes = set(self._variables["sql_mode"].lower().split(","))
        self._lexer.has_escapes = "no_backslash_escapes" not in modes
        self._lexer.has_ansi_quotes = bool(modes & _ANSI_MODES)
        self._lexer.set_encoding(self._variables["character_set_client"])

    def _switch_client_charset(self) -> Iterator[bytes]:
        """The client also needs the encoding to find the end of a string. Its command changes three variables."""
        charset = self._variables["character_set_client"].lower()
        wanted = charset if self._lexer.has_wide_characters else "utf8mb4"
        if wanted != self._client_charset:
            self._client_charset = wanted
            names = (b"character_set_client", b"character_set_results", b"collation_connection")
            save = b"SET " + b", ".join(b"@orchestr8_%s = @@%s" % (each, each) for each in names)
            restore = b"SET " + b", ".join(b"%s = @orchestr8_%s" % (each, each) for each in names)
            yield self._lexer.delimiter.join([save, b" /*!\\C %s */" % encode(wanted), restore, b""])


def _definer(tokens: list[SqlToken], words: list[str]) -> Iterator[_Change]:
    head = words[: _HEAD_TOKENS - 2]
    if words[0] in ("create", "alter") and "definer" in head and "table" not in head:
        at = head.index("definer")
        end = next(
            (each for each in range(at + 3, len(words)) if words[each] in (*_PROGRAMS, "aggregate", "sql", "view")), 0
        )
        if words[at + 1 : at + 2] == ["="] and end:
            yield tokens[at].start, tokens[end - 1].end, b""


def _variable(words: list[str]) -> str:
    """Return "@name" for a user's variable, and "name" for the server's."""
    names = [each for each in words if each != ":"]
    return "".join(names) if len(names) == 2 and names[0] == "@" else "".join(names[-1:])


def _value(statement: Statement, token: SqlToken) -> str:
    return decode(statement.text[token.start + 1 : token.end - 1]) if token.word == "'" else unquote(token.word)
