"""Tests of translating a dump. integration/applications/databases/ imports real ones."""

from __future__ import annotations

import re
import tracemalloc
from collections import deque
from collections.abc import Iterable, Iterator
from itertools import chain, repeat

import pytest

from orchestr8.applications.databases.dumps.mariadb import MariadbTranslator
from orchestr8.applications.databases.dumps.mariadb_lexer import MariadbLexer
from orchestr8.applications.databases.dumps.postgres import PostgresTranslator
from orchestr8.applications.databases.dumps.postgres_lexer import PostgresLexer
from orchestr8.applications.databases.dumps.postgres_settings import TargetDatabase
from orchestr8.applications.databases.dumps.translation import UnusableStatement
from orchestr8.errors import BadRequest
from tests.support.hostile_sql import Generator
from tests.support.seeds import seeds

MANY = 30_000


def _postgres(chunks: Iterable[bytes]) -> PostgresTranslator:
    return PostgresTranslator(chunks, TargetDatabase(), replace=False)


def _statements(dump: str) -> list[str]:
    output = b"".join(_postgres([dump.encode()]).translate()).decode()
    return [bytes.fromhex(each).decode() for each in re.findall(r"decode\('(\w+)'", output)]


def _mariadb(dump: str) -> str:
    return b"".join(MariadbTranslator([dump.encode()]).translate()).decode().rpartition("commit")[0].strip()


def _in_lines(text: str) -> Iterator[bytes]:
    """Make each line a block of its own. The first block is always larger."""
    return chain([b" " * 5000], text.encode().splitlines(keepends=True))


@pytest.mark.parametrize("seed", seeds(20))
def test_postgres_statements_survive_any_text(seed: int) -> None:
    generator = Generator(seed)
    statements = []
    for _ in range(20):
        text = generator.text()
        standard, escaped = text.replace("'", "''"), text.replace("\\", "\\\\").replace("'", "\\'")
        name, comment = text.replace('"', '""'), text.replace("*", "")
        values = (
            f"""'{standard}', E'{escaped}', $q$ {text} $q$, a$b$ "{name}" /* /* {comment} */ ; */ -- ';\n, date'\\'"""
        )
        statements += [
            f"select {values}",
            f"create rule r as on insert to t do (select {values}; select begin, atomic)",
            f"create function f() begin /* a */\natomic select {values}; select case when a then 1 end; end",
            "create procedure p() begin atomic end",
        ]
    found = PostgresLexer(_in_lines(";\n".join(statements) + ";")).statements()
    assert [each.text.decode() for each in found] == statements


@pytest.mark.parametrize("seed", seeds(20))
def test_mariadb_statements_survive_any_text(seed: int) -> None:
    generator = Generator(seed)
    statements = []
    for _ in range(20):
        text = generator.text()
        escaped, name = re.sub(r"""['"\\]""", r"\\\g<0>", text), text.replace("`", "``")
        statements.append(f"""/*!40101 select '{escaped}' */, "{escaped}" `{name}`, 1--1 /* ';~~ */ # ';~~\n -- ";\n""")
    for command, delimiter in (([], ";"), (["DELIMITER ~~"], "~~")):
        dump = "\n".join([*command, *(each + delimiter for each in statements)])
        assert [each.text.decode() for each, _ in MariadbLexer(_in_lines(dump)).statements()] == command + statements


@pytest.mark.parametrize(
    ("dump", "words"),
    [
        (b"\n", "empty"),
        (b"-- PostgreSQL database dump\r\nselect 1;\r\n", "cut off"),
        (b"-- PostgreSQL database dump\nselect '\n-- PostgreSQL database dump complete\n';\n", "cut off"),
        (b"-- MySQL dump 10.13\n", "into a mariadb database"),
        (b"COPY t FROM stdin;\n1\n", "in the middle"),
        (b"select 'a;\n", "in the middle"),
        ("select 1;".encode("utf-16"), "UTF-16"),
        (b"COPY t FROM stdin;\n\0\n\\.\n", "line 2 is not SQL"),
        (b"select 1;\nselect 2 \\! id\n", "line 2 has a backslash command"),
        (b"\n\\i other.sql\n", "line 2 has a backslash command"),
        (b"\\connect a\ncreate table t ();\n\\connect b\ncreate table t ();", "several databases"),
        (b"/* a */ rollback;", "line 1 would interrupt"),
        (b"COPY t FROM stdin; select 1;\n\\.\n", "line 1 would interrupt"),
        (b"create extension pg_cron; INSERT INTO cron.job VALUES (1);", "cron.job has rows"),
    ],
)
def test_unusable_postgres_dump_is_refused(dump: bytes, words: str) -> None:
    with pytest.raises(BadRequest, match=words):
        list(_postgres([dump]).translate())


def test_refused_rows_name_the_statement_to_skip() -> None:
    with pytest.raises(UnusableStatement) as caught:
        list(_postgres([b"create extension pg_cron; INSERT INTO cron.job VALUES (1);"]).translate())
    assert caught.value.title == "INSERT INTO cron.job"


@pytest.mark.parametrize(
    ("dump", "words"),
    [
        ("USE a;\nUSE `b`\n", "several databases"),
        ("insert into t values (1), (2)", "in the middle"),
        ("-- MySQL dump 10.13\nselect '\n-- Dump completed\n';", "cut off"),
        ("create trigger g after insert on t for each row delete from other.log;", "uses the database other"),
        ("create table t (a int, check (a > 0) /*!80016 NOT ENFORCED */);", "not enforced"),
        ("create table t (a point /*!80003 SRID 4326 */);", "spatial reference"),
    ],
)
def test_unusable_mariadb_dump_is_refused(dump: str, words: str) -> None:
    with pytest.raises(BadRequest, match=words):
        _mariadb(dump)


def test_dump_of_a_whole_server_with_one_database() -> None:
    dump = """CREATE ROLE anon; ALTER ROLE anon WITH NOLOGIN;\n\\connect template1\nSET lock_timeout = 0;
    ALTER DATABASE template1 SET work_mem TO '1MB';\n\\connect postgres\nCREATE TABLE public.t ();"""
    assert _statements(dump) == ["SET lock_timeout = 0", "CREATE TABLE public.t ()"]


def test_dump_of_supabases_command_line() -> None:
    dump = """CREATE EXTENSION IF NOT EXISTS "citext" WITH SCHEMA "extensions"; ALTER TABLE a.t DISABLE TRIGGER ALL;
    ALTER PUBLICATION "supabase_realtime" ADD TABLE ONLY "public"."t";"""
    assert _statements(dump)[:2] == [
        'CREATE SCHEMA IF NOT EXISTS "extensions"; CREATE EXTENSION IF NOT EXISTS "citext" WITH SCHEMA "extensions"',
        "ALTER TABLE a.t DISABLE TRIGGER USER",
    ]
    assert not any("PUBLICATION" in each for each in _statements(dump))


def test_only_a_change_of_the_owner_is_left_out() -> None:
    kept = ["ALTER TABLE t RENAME owner TO seller", "ALTER TABLE t RENAME COLUMN owner TO seller"]
    assert (
        _statements(
            ";".join(
                [
                    *kept,
                    "ALTER TABLE a.rename OWNER TO b",
                    "ALTER TABLE attribute OWNER TO b",
                    'ALTER FUNCTION f(a int) OWNER TO "a;b";',
                ]
            )
        )
        == kept
    )


@pytest.mark.parametrize(
    ("text", "expected"),
    [
        ("insert into `shop`.`t` values ('shop.t')", "insert into `t` values ('shop.t')"),
        ("select shop.a from shop.shop, shop.b", "select shop.a from shop, b"),
        ("select shop.t.a, shop.f(shop.a) from t shop", "select t.a, f(shop.a) from t shop"),
        ("select extract(year from shop.day) from shop", None),
        ("insert into shop select 1 on duplicate key update shop.a = 1, shop.b = 2", None),
        ("create table t (a int default nextval(`shop`.`s`))", "create table t (a int default nextval(`s`))"),
        ("create definer='a'@'%' view v as select 'DEFINER=a'", "create  view v as select 'DEFINER=a'"),
        ("create table t (definer int, event int)", None),
        ("alter database `shop` charset latin1", "alter database  charset latin1"),
    ],
)
def test_mariadb_loses_only_the_names_of_the_database_and_the_definer(text: str, expected: str | None) -> None:
    assert _mariadb(f"USE shop\n{text};") == f"{expected or text};"


@pytest.mark.slow
@pytest.mark.parametrize("start", ["", "COPY a", "create ", "create table t (", "set ", "alter table ", "use "])
@pytest.mark.parametrize("piece", [" ", "\n", "$a", "'", '"', "`", "/*", "-", "e", "a.", "(", "\\", "=", "/*!80000 "])
def test_repeated_text_takes_linear_time(start: str, piece: str) -> None:
    """Quadratic time would take minutes."""
    dump = f"{start}{piece * MANY} TO stdout;".encode()
    for translator in (_postgres([dump]), MariadbTranslator([dump])):
        try:
            deque(translator.translate(), maxlen=0)
        except BadRequest:
            continue


def test_memory_does_not_grow_with_the_dump() -> None:
    rows, inserts = b"1\ttext\n" * 10_000, b"INSERT INTO t VALUES ('" + b"a" * 70_000 + b"');\n"
    copy = chain([b"COPY t FROM stdin;\n"], repeat(rows, 200), [b"\\.\n"], repeat(inserts, 200))
    for translator in (_postgres(copy), MariadbTranslator(repeat(inserts, 200))):
        tracemalloc.start()
        try:
            deque(translator.translate(), maxlen=0)
            assert tracemalloc.get_traced_memory()[1] < 2_000_000
        finally:
            tracemalloc.stop()


def test_a_dump_with_only_roles_cannot_empty_the_database() -> None:
    roles = "SET client_encoding = 'UTF8'; CREATE ROLE anon; ALTER ROLE anon WITH NOLOGIN;"
    with pytest.raises(BadRequest, match="only roles"):
        _statements(roles)
    assert _statements(f"{roles} CREATE TABLE t ();")[-1].strip() == "CREATE TABLE t ()"


def test_a_table_without_a_schema_leaves_the_search_path_alone() -> None:
    translator = _postgres([b"create table extra (i int);"])
    deque(translator.translate(), maxlen=0)
    assert translator.warnings() == []
