"""Translate a PostgreSQL dump."""

from __future__ import annotations

import re
from collections.abc import Iterable, Iterator, Sequence
from itertools import islice

from orchestr8 import limits
from orchestr8.applications.databases.dumps import providers
from orchestr8.applications.databases.dumps.postgres_lexer import PostgresLexer, backslash_command
from orchestr8.applications.databases.dumps.postgres_settings import (
    DEFAULT_PATH,
    NOT_COPIED,
    Setting,
    TargetDatabase,
    completed_path,
    quote_name,
    sorts_alike,
)
from orchestr8.applications.databases.dumps.postgres_words import (
    changes_only_owner,
    indexes_of,
    is_cleanup,
    qualified_names,
    subject_of,
)
from orchestr8.applications.databases.dumps.psql_input import as_constant, ignoring, newlines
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

REFUSED_SETTING = "the import could not set "  # the start of a warning from the server
_LARGEST_BYTES = 500 * limits.MIB  # twice as many digits must fit in the server's limit of 1 GiB
_HEAD_TOKENS, _MOST_TOKENS, _MOST_PREPARED = 12, 2_000, 200
_PLAIN_DEFINITION = re.compile(rb"CREATE (?:TABLE|VIEW|INDEX|SEQUENCE) |COPY ")  # only its name matters
_INSERT = re.compile(rb'(?i)INSERT\s+INTO\s+"?(\w*)')
_CONNECT = re.compile(rb"""\\c(?:onnect)? +(?:-reuse-previous=on +)?(?:"dbname='(.*)'"\s*$|("[^"]*"|\S+))""")
_NAME = rb'(?:"[^"]*+"|[\w.$\x80-\xff]){1,300}'
_COPY = re.compile(
    rb"(?i)COPY\s++" + _NAME + rb'\s*+(?:\((?:"[^"]*+"|[\w\s,$\x80-\xff]){0,200000}\))?\s*+FROM\s++stdin\b'
)
_QUALIFIER = re.compile(rb"\b(\w++)\"?\.")
_SCHEMA_TO_PREPARE, _ROLE_TO_PREPARE = re.compile(r"[\w-]{1,63}", re.ASCII), re.compile(r"[\w@. -]{1,63}", re.ASCII)
_MISSING = "undefined_table or undefined_object or undefined_function or undefined_column or invalid_schema_name"
# The whole dump may be buffered when the client leaves. The node then kills the script, and this fails the transaction.
_UNLESS_INTERRUPTED = "\\set is_wanted `kill -0 $IMPORT_SCRIPT && echo 1 || echo 0`\nselect 1 / :is_wanted; "
_LEFT_OUT = "left out what belongs to the hosting provider or needs a superuser: {}"


class PostgresTranslator(Translator):
    def __init__(
        self, dump: Iterable[bytes], target: TargetDatabase, *, replace: bool, skipped: Sequence[str] = ()
    ) -> None:
        self._lexer = PostgresLexer(dump)
        super().__init__(skipped)
        self._target, self._replace = target, replace
        self._connected: list[str] = []
        self._source: str | None = None  # the connection in which the first object was created
        self._locales: dict[str, str] = {}  # of each database that the dump creates
        self._settings: list[Setting] = []
        self._extensions: dict[str, str] = {}  # the schema of each
        self._absent_schemas = dict.fromkeys(providers.SCHEMAS, "")  # the extension of each
        self._absent_publications: set[str] = set()
        self._owners: dict[tuple[str, str], str] = {}  # of each table, or "" if the dump does not say
        self._database_owners: set[str] = set()
        self._roles: dict[str, None] = {}
        self._parameters: dict[str, None] = {}
        self._forced: set[tuple[str, str]] = set()  # tables whose row security also applies to their owner
        self._has_roles = False
        self._is_cleaning = True  # before the first object, where pg_dump --clean drops all of them

    def script_arguments(self) -> list[str]:
        extensions = [f"{name}:{schema}" for name, schema in self._extensions.items()]
        return [",".join(islice(each, _MOST_PREPARED)) for each in (extensions, self._roles, self._parameters)]

    def translate(self) -> Iterator[bytes]:
        lexer, line = self._lexer, 1
        for statement in lexer.statements():
            if statement.code.startswith(b"\\"):
                self._read_command(statement)
                continue
            if len(statement.text) > _LARGEST_BYTES:
                raise BadRequest(f"the statement at line {statement.line} exceeds 500 MiB: dump without --inserts")
            text = self._translate_statement(statement)
            if text:
                yield from newlines(lexer.line - line)
                line = lexer.line
                yield from as_constant(text)
            if _COPY.match(statement.code):
                if text == statement.text:  # otherwise psql would take the rows for commands
                    yield b"\n"
                    yield from lexer.rows()
                    line = lexer.line
                else:
                    self._discard_rows(statement)
        if self._is_cleaning and self._has_roles:
            raise BadRequest("it has only roles, which are not imported: use the dump with the schema and the data")
        yield from newlines(lexer.line - line)
        for text in self._final_statements():
            yield from as_constant(text)
        yield f"\n{_UNLESS_INTERRUPTED}commit;\n\\echo {END_OF_INPUT}\n".encode()

    def _tokenize(self, statement: Statement) -> Iterator[SqlToken]:
        return self._lexer.tokenize(statement)

    def _read_command(self, command: Statement) -> None:
        if found := _CONNECT.match(command.text):
            self._connected = [*self._connected[-_MOST_PREPARED:], unquote(decode(found[1] or found[2] or b""))]
        elif not command.code.startswith((b"\\restrict ", b"\\unrestrict ", b"\\encoding ")):
            raise backslash_command(command.line)

    def _translate_statement(self, statement: Statement) -> bytes:
        """Return what to run instead of the statement, which may be nothing."""
        if self._skipped and self._is_skipped(statement):
            return b""
        if (insert := _INSERT.match(statement.code)) and decode(insert[1]) not in self._absent_schemas:
            self._begin_objects()
            return statement.text
        most = _HEAD_TOKENS if _PLAIN_DEFINITION.match(statement.code) else _MOST_TOKENS
        tokens = list(islice(self._tokenize(statement), most))
        words = [each.word for each in tokens]
        self._remember_title(statement, self._lexer.line)
        if not words or self._read_environment(statement, tokens, words):
            return b""
        if words[0] in ("set", "reset") or words[:4] == ["select", "pg_catalog", ".", "set_config"]:
            return statement.text
        if self._is_cleaning and self._lexer.has_header and is_cleanup(words):
            is_superusers = words[1] in ("event", "extension", "schema", "subscription")
            return b"" if is_superusers else ignoring(statement.text, _MISSING)
        self._begin_objects()
        if self._is_left_out(statement, tokens, words):
            return b""
        return self._adapt(statement, tokens, words)

    def _begin_objects(self) -> None:
        self._is_cleaning = False
        if self._connected:
            if self._source not in (None, self._connected[-1]):
                raise BadRequest(SEVERAL_DATABASES)
            self._source = self._connected[-1]

    def _read_environment(self, statement: Statement, tokens: list[SqlToken], words: list[str]) -> bool:
        """Read a statement about the session, roles or the database itself. Return whether to leave it out."""
        match words:
            case ["rollback" | "abort", *_] | ["prepare", "transaction", *_]:
                raise BadRequest(f"line {statement.line} would interrupt the import's transaction: remove it")
            case ["set", "client_encoding", _, _] | ["set", "names", _]:
                self._lexer.set_encoding(self._lexer.value(statement, tokens[-1]))
                return False
            case ["set", "standard_conforming_strings", _, _]:
                value = self._lexer.value(statement, tokens[-1])
                self._lexer.has_standard_strings = value.lower() not in ("off", "false", "0")
                return False
            case ["grant" | "revoke", *_] | ["alter", "default", "privileges", *_]:
                self._warn("left out the privileges of the source's roles, because the user app owns everything")
            case ["alter", "database", *_] | ["alter", "role" | "user", _, "in" | "set", *_]:
                self._read_setting(statement, tokens, words)
            case ["create", "role" | "user", name, *_] if name != "mapping":
                self._has_roles = True
                self._warn("left out the source's roles and their passwords: {}", name)
            case ["alter" | "drop", "role" | "user", name, *_] if name != "mapping":
                self._has_roles = True
            case ["create", "database", name, *_]:
                options = {
                    words[at - 1]: self._lexer.value(statement, tokens[at + 1]) for at in indexes_of(words[:-1], "=")
                }
                names = ("icu_locale", "builtin_locale", "lc_collate", "locale")
                self._locales[unquote(name)] = next((options[each] for each in names if each in options), "")
            case ["alter", kind, *_, "owner", "to", owner] if changes_only_owner(words):
                if kind == "table" and (table := subject_of(words)) in self._owners:
                    self._owners[table] = unquote(owner)
            case (
                ["begin" | "start" | "commit" | "end", *_]
                | ["set" | "reset", "session", "authorization", *_]
                | ["set", "transaction_timeout" | "default_tablespace", *_]
                | ["drop", "database" | "extension", *_]
                | ["drop", "schema", *_, "public" | '"public"']
                | ["comment", "on", "database" | "extension" | "role", *_]
                | ["security", "label", "for", _, "on", "role", *_]
                | ["select", "*", "from", _, ".", "pg_restore_relation_stats" | "pg_restore_attribute_stats", *_]
            ):
                pass
            case _:
                return False
        return True

    def _read_setting(self, statement: Statement, tokens: list[SqlToken], words: list[str]) -> None:
        if words[1] == "database" and words[-3:-1] == ["owner", "to"]:
            self._database_owners.add(unquote(words[-1]))
        if (start := next(indexes_of(words[:-2], "set"), None)) is None or words[start + 1] == "tablespace":
            return
        end = next((at for at in range(start + 2, len(words)) if words[at] in ("to", "=", "from")), start + 2)
        name = "".join(map(unquote, words[start + 1 : end])).lower()
        values = [self._lexer.value(statement, each) for each in tokens[end + 1 :] if each.word != ","]
        role = "" if words[1] == "database" else unquote(words[2])
        database = unquote(words[start - 1]) if "database" in words[:start] else ""
        self._settings.append(Setting(database, role, name, statement.text[tokens[start].start :], values))
        self._prepare_parameter(name)

    def _prepare_parameter(self, name: str) -> None:
        """No module uses this prefix, so app can have the right to store such a setting."""
        if re.fullmatch(r"app\.[\w.]{1,100}", name, re.ASCII):
            self._parameters[name] = None

    def _is_left_out(self, statement: Statement, tokens: list[SqlToken], words: list[str]) -> bool:
        match words:
            case ["create", "event", "trigger", name, *_]:
                self._warn(_LEFT_OUT, f"event trigger {name}")
            case ["create", "subscription", name, *_]:
                self._warn(_LEFT_OUT, f"subscription {name}")
            case ["create", "publication", name, "for", "all" | "tables", *_]:
                self._absent_publications.add(name)
                self._warn(_LEFT_OUT, f"publication {name}")
            case ["create" | "alter", "publication", name, *_] if unquote(name).startswith(providers.PUBLICATIONS):
                self._absent_publications.add(name)
                self._warn(_LEFT_OUT, f"publication {name}")
            case ["alter", "publication", name, "add", "tables", "in", "schema", *_]:
                self._warn(_LEFT_OUT, f"the schemas of publication {name}")
            case ["alter", "publication", name, *_] | ["comment", "on", "publication", name, *_]:
                return name in self._absent_publications
            case ["alter" | "drop", "event" | "subscription", *_] | ["comment", "on", "event" | "subscription", *_]:
                pass
            case ["create", "extension", *rest] if rest:
                return not self._read_extension(rest[3:] if rest[:3] == ["if", "not", "exists"] and rest[3:] else rest)
            case ["create", "schema", *_, name] | ["comment", "on", "schema", name, *_]:
                if unquote(name) not in providers.SCHEMAS:
                    return False
                self._warn(_LEFT_OUT, f"schema {name}")
            case _:
                return self._is_providers(statement, tokens, words)
        return True

    def _read_extension(self, words: list[str]) -> bool:
        """Return whether to create the extension, given the words from its name on."""
        name = unquote(words[0])
        if name in providers.EXTENSIONS and name not in self._target.extensions:
            self._absent_schemas |= dict.fromkeys(providers.EXTENSIONS[name], name)
            self._warn(_LEFT_OUT, f"extension {name}")
            return False
        schema = next((unquote(words[at + 1]) for at in indexes_of(words[:-1], "schema")), "public")
        if _SCHEMA_TO_PREPARE.fullmatch(name) and _SCHEMA_TO_PREPARE.fullmatch(schema):
            self._extensions[name] = schema
        return True

    def _is_providers(self, statement: Statement, tokens: list[SqlToken], words: list[str]) -> bool:
        """A table that the dump itself creates is always kept, with whatever belongs to it."""
        subject = subject_of(words)
        if words[:5] == ["select", "pg_catalog", ".", "setval", "("] and words[5:]:
            schema, _, name = self._lexer.value(statement, tokens[5]).replace('"', "").partition(".")
            subject = (schema, name)
        if words[0] == "create" and {"table", "sequence"} & set(words[1:3]):
            self._owners.setdefault(subject, "")
        if subject in providers.FUNCTIONS:
            self._warn(_LEFT_OUT, f"function {'.'.join(subject)}")
            return True
        if (
            "net" in self._absent_schemas
            and "trigger" in words[1:4]
            and providers.WEBHOOK_FUNCTION in qualified_names(words)
        ):
            self._warn("left out webhooks, which need the extension pg_net: {}", self._title(statement))
            return True
        if subject[0] in self._absent_schemas and subject not in self._owners:
            if words[0] == "insert":
                raise self._holds_data(statement, subject)
            if words[0] in ("create", "select") and "setval" not in words[:4]:
                self._warn(_LEFT_OUT, self._title(statement))
            return True
        is_routine = words[0] == "create" and bool({"function", "procedure"} & set(words[1:4]))
        qualifiers = (decode(each[1]) for each in _QUALIFIER.finditer(statement.code))
        if (
            is_routine
            and subject[0] not in providers.INTERNAL_SCHEMAS
            and any(map(self._absent_schemas.get, qualifiers))
        ):
            self._warn("these functions will fail where they use an extension that was left out: {}", subject[1])
        return False

    def _discard_rows(self, statement: Statement) -> None:
        is_wanted = not self._is_skipped(statement)
        for count, _ in enumerate(self._lexer.rows()):
            if count and is_wanted:
                words = [each.word for each in islice(self._tokenize(statement), _MOST_TOKENS)]
                raise self._holds_data(statement, subject_of(words))

    def _holds_data(self, statement: Statement, table: tuple[str, str]) -> BadRequest:
        owner = self._absent_schemas.get(table[0]) or "of the provider"
        message = f"{'.'.join(table)} has rows, but this database lacks its extension {owner}"
        return UnusableStatement(message, self._title(statement))

    def _adapt(self, statement: Statement, tokens: list[SqlToken], words: list[str]) -> bytes:
        text = statement.text
        match words:
            case ["create", "schema" | "extension", name, *rest]:
                changes = [] if name == "if" else [(tokens[2].start, tokens[2].start, b"IF NOT EXISTS ")]
                if rest[-2:-1] == ["authorization"] and len(rest) in (2, 5):
                    changes.append((tokens[-2].start, tokens[-1].end, b""))
                schema = next((tokens[at + 1] for at in indexes_of(words[:-1], "schema") if at > 2), None)
                if schema and not unquote(schema.word).startswith("pg_"):  # a provider's dump can rely on its schema
                    changes.append((0, 0, b"CREATE SCHEMA IF NOT EXISTS %s; " % text[schema.start : schema.end]))
                return replace_spans(text, changes)
            case ["alter", "table", *_, "disable" | "enable", "trigger", "all"]:
                return text[: tokens[-1].start] + b"USER"  # only a superuser can turn off foreign keys
            case ["create", "table", *_] if (provided := subject_of(words)[0]) in providers.SCHEMAS:
                return b"create schema if not exists %s; %s" % (encode(provided), text)
            case ["comment", "on", "schema", *_]:
                return ignoring(text, "insufficient_privilege")  # the superuser may own the schema
            case ["select", "pg_catalog", ".", "setval", "(", "'", *_]:
                # This makes setval transactional. An extension's sequence belongs to the superuser.
                restart = b"alter sequence %s restart" % encode(self._lexer.value(statement, tokens[5]))
                return b"%s; %s" % (ignoring(restart, "insufficient_privilege"), text)
            case ["alter", "table", *_, last, "force", "row", "level", "security"] if last != "no":
                self._forced.add(subject_of(words))
            case ["create", "policy", *_]:
                return self._adapt_policy(statement, tokens, words)
            case ["create", "function" | "procedure", *_] | ["create", "or", "replace", "function" | "procedure", *_]:
                for at in indexes_of(words[:-1], "set"):
                    self._prepare_parameter(unquote(words[at + 1]).lower())
        return text

    def _adapt_policy(self, statement: Statement, tokens: list[SqlToken], words: list[str]) -> bytes:
        """Give the policies of a table's owner to app, and have the script create the other roles."""
        table, end = (
            subject_of(words),
            next((at for at, each in enumerate(words) if each in ("using", "with")), len(words)),
        )
        changes = []
        for token in tokens[next(indexes_of(words[:end], "to"), end) + 1 : end : 2]:
            role = unquote(token.word)
            if role == self._owners.get(table):
                changes.append((token.start, token.end, b"app"))
            elif role not in ("public", "app", "current_user", "current_role", "session_user"):
                if _ROLE_TO_PREPARE.fullmatch(role) and not role.startswith(("pg_", "orchestr8")):
                    self._roles[role] = None
                self._warn(
                    "kept the row security policies of these roles, which have no login or privileges. For `set role`, "
                    "run `grant ROLE to app` in the admin shell, and grant the role what it needs: {}",
                    role,
                )
                if table in self._forced:
                    self._warn(
                        "app may see other rows than the source's user, because these tables force row security and "
                        "have policies for other roles. To apply them, run `grant ROLE to app` in the admin shell: {}",
                        table[1],
                    )
        if table not in self._forced:
            self._warn(
                "row security does not restrict app in these tables, because it owns them. To change that, run "
                "`alter table NAME force row level security`: {}",
                table[1],
            )
        return replace_spans(statement.text, changes)

    def _final_statements(self) -> Iterator[bytes]:
        others = set(self._connected) - {self._source} if self._source is not None else set()
        locales = [locale for name, locale in self._locales.items() if name not in others]
        if locales and not sorts_alike(locales[-1], self._target.locale):
            self._warn(
                f"text can sort differently, because the source had the locale {{}}, not {self._target.locale}",
                locales[-1],
            )
        path = self._target.search_path
        if locales and self._replace:
            yield b"alter database app reset all"
            path = DEFAULT_PATH
        owners = self._database_owners or set(self._owners.values()) - {""}
        is_path_known = False
        for setting in sorted(self._settings, key=lambda each: (bool(each.role), bool(each.database))):
            if setting.database in others:
                continue
            if setting.name in NOT_COPIED or setting.role not in ("", "app", *owners):
                label = f"{setting.name} of role {setting.role}" if setting.role else setting.name
                self._warn("left out these settings: {}", label)
                continue
            if setting.name == "search_path":
                path, is_path_known = setting.values, True
            yield ignoring(
                b"alter database app " + setting.clause,
                "insufficient_privilege or undefined_object or invalid_parameter_value or invalid_name",
                f"set local client_min_messages = warning; raise warning '{REFUSED_SETTING}%', "
                f"'{re.sub(r'[^a-z0-9_.]', '', setting.name)}'",
            )
        schemas = [] if is_path_known else [each for each in self._extensions.values() if each != "pg_catalog"]
        own = sorted({schema for (schema, _), owner in self._owners.items() if owner == schema and owner in owners})
        if (completed := completed_path(path, own, schemas)) != list(dict.fromkeys(path)):
            self._warn("set the search path to {}, so that queries find the same objects", ", ".join(completed))
            yield encode(f"alter database app set search_path to {', '.join(map(quote_name, filter(None, completed)))}")
        used = {schema for schema, _ in self._owners if schema}
        if used and not is_path_known and not locales and not used & {"app", *completed}:
            self._warn(
                "the dump has no search path, and its tables are outside the present one. If the application needs "
                "that, run `alter database app set search_path to {}`",
                ", ".join(map(quote_name, sorted(used)[:_MOST_PREPARED])),
            )
