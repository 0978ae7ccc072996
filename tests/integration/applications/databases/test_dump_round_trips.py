"""Tests that an import of a generated database gives the same query results as its source."""

from __future__ import annotations

import gzip
from collections.abc import Iterator
from pathlib import Path

import pytest

from tests.integration.applications.databases.dump_servers import DEBIANS, NEWEST, Server, serve
from tests.support.hostile_sql import Generator
from tests.support.seeds import FIRST_SEED

_POSTGRES_STATE = r"""set timezone = 'GMT';
select count(*) from accounts where email = 'a@example.org';
select format('select %L, count(*), md5(string_agg(t::text, $$|$$ order by t::text collate "C")) from %s t',
  c.oid::regclass, c.oid::regclass) from pg_class c where oid >= 16384 and relkind in ('r', 'v', 'm')
  and relnamespace <> 'pg_catalog'::regnamespace order by 1 \gexec
select format('select last_value, is_called from %s', oid::regclass) from pg_class where relkind = 'S' order by 1 \gexec
select format('select %s()', proname) from pg_proc where proname ~ '^[fg]\d+$' order by 1 \gexec
select proname, prosrc from pg_proc where proname ~ '^f\d+$' order by 1;
select relname, relkind, relrowsecurity, obj_description(oid, 'pg_class') from pg_class
  where relnamespace::regnamespace::text ~ '^"?s\d' order by 1, 4;
select conname, pg_get_constraintdef(oid) from pg_constraint where oid >= 16384 and contype <> 'n' order by 1, 2;
select pg_get_expr(adbin, adrelid) from pg_attrdef order by 1;
select tablename, policyname, replace(roles::text, 'shop', 'app'), qual from pg_policies order by 1, 2;
select count(*) from pg_rules where schemaname <> 'pg_catalog';
select lo_get(4242), lo_get(4243); select count(*) from pg_type where typname = 'citext' and typtype = 'b' \gset
select current_setting('search_path') where :count > 0;
"""
_POSTGRES_OPTIONS = (
    "",
    "--create --clean --if-exists --inserts --quote-all-identifiers",
    "-Fd",
    "--clean",
    "-Fc",
    "-Ft",
    "-Z1 --create",
    "--create --clean",
    "--column-inserts --disable-dollar-quoting --use-set-session-authorization",
    "-Fc --inserts --no-owner -Z0",
    "-Fd -j2 -Z0",
    "-Ft --inserts",
    "--clean --if-exists --no-privileges",
)
_MARIADB_OPTIONS = (
    "",
    "--databases --add-drop-database --skip-extended-insert --complete-insert",
    "--hex-blob --no-autocommit --skip-add-locks --add-drop-trigger",
    "--databases --compact",
    "--replace --skip-quote-names --order-by-primary",
)


def _fill(source: Server, generator: Generator) -> None:
    if not source.is_postgres:
        source.sql("drop database if exists shop; create database shop charset utf8mb4", user="root", database="mysql")
        source.sql(generator.mariadb(is_mysql=source.name != "mariadb"), user="root", database="shop")
        return
    source.sql(
        "drop database if exists shop; drop role if exists shop, reader; create role shop; create role reader;"
        "create database shop owner shop;",
        user="postgres",
        database="postgres",
    )
    version = float(source.name.rpartition("-")[2])
    source.sql(generator.postgres(version), user="postgres", database="shop")


def _state(server: Server, user: str = "app", database: str = "app") -> list[str]:
    if server.is_postgres:
        return server.sql(_POSTGRES_STATE, user=user, database=database).split("\n")
    listing = """select hex(concat('`', replace(table_name, '`', '``'), '`')), table_type from information_schema.tables
      where table_schema = database() and table_type <> 'SEQUENCE' order by 1"""
    rows = [line.split("\t") for line in server.sql(listing, user=user, database=database).splitlines()]
    tables = [bytes.fromhex(name).decode() for name, _ in rows]
    queries = [f"select * from {each} order by 1;" for each in tables if each != "`large`"]
    queries += [f"select hex(f{number}());" for number in range(sum(kind == "VIEW" for _, kind in rows))]
    queries += ["begin;", *(f"insert into {each} (id) values (99);" for each in tables if each.startswith("`t"))]
    queries.append(
        """select * from log order by hex(entry); rollback; select md5(a) from large; select b from hidden;
        select count(*) from shop where note = 'grun'; select count(*) from shop where note = 'gruen';
        select event_name, status from information_schema.events where event_schema = database();"""
    )
    if server.name == "mariadb":
        queries.append("select 'routines'; select hex(body) from mysql.proc where db = database() order by name;")
    server.container.output(f"{server.admin} --binary-mode -N {database} >/tmp/state", stdin="\n".join(queries))
    return (server.container.tmp / "state").read_bytes().decode("latin-1").split("\n")


def _dump(source: Server, options: str) -> Path:
    if source.is_postgres:
        command = f"pg_dump -U postgres {options} -f /tmp/dump shop"
    else:
        program = "mariadb-dump -u mysql" if source.name == "mariadb" else "mysqldump -u root"
        command = (
            f"{program} -S /tmp/mariadb.sock --max-allowed-packet=1G --routines --events {options} shop >/tmp/dump"
        )
    source.container.output(f"rm -rf /tmp/dump; {command}")
    return source.container.tmp / "dump"


def _check(source: Server, target: Server, dump: Path | bytes, expected: list[str], label: str) -> None:
    target.load(dump)
    found = _state(target)
    if source.name.startswith("mysql"):
        found = [*found[: found.index("routines")], ""]
    assert found == expected, f"{source.name} into {target.name}, {label}"


def _expected(source: Server) -> list[str]:
    return _state(source, "postgres" if source.is_postgres else "root", "shop")


def _round_trips(source: Server, target: Server, options: tuple[str, ...], scale: int = 1) -> None:
    for number, each in enumerate(options):
        if number % 4 == 0:
            _fill(source, Generator(FIRST_SEED + number + sum(source.name.encode()), scale=scale))
            expected = _expected(source)
        _check(source, target, _dump(source, each), expected, each)


@pytest.fixture(scope="module")
def newest(tmp_path_factory: pytest.TempPathFactory) -> Iterator[Server]:
    with serve(NEWEST, tmp_path_factory) as server:
        yield server


@pytest.fixture(scope="module")
def debians(tmp_path_factory: pytest.TempPathFactory) -> Iterator[Server]:
    with serve(DEBIANS, tmp_path_factory, is_source=True) as server:
        yield server


@pytest.fixture(scope="module")
def mariadb(tmp_path_factory: pytest.TempPathFactory) -> Iterator[Server]:
    with serve("mariadb", tmp_path_factory) as server:
        yield server


def test_postgres(debians: Server, newest: Server) -> None:
    _round_trips(debians, newest, _POSTGRES_OPTIONS[:3])


def test_mariadb(mariadb: Server) -> None:
    _round_trips(mariadb, mariadb, _MARIADB_OPTIONS[:2])


@pytest.mark.slow
@pytest.mark.parametrize("version", ["9.6", *map(str, range(10, 19))])
def test_every_format_of_a_postgres_version(
    version: str, newest: Server, tmp_path_factory: pytest.TempPathFactory
) -> None:
    with serve(f"postgresql-{version}", tmp_path_factory, is_source=True) as source:
        _round_trips(source, newest, _POSTGRES_OPTIONS)


@pytest.mark.slow
@pytest.mark.parametrize("version", range(13, 19))
def test_postgres_version_imports_its_own_export(version: int, tmp_path_factory: pytest.TempPathFactory) -> None:
    name = f"postgresql-{version}"
    with serve(name, tmp_path_factory, is_source=True) as source, serve(name, tmp_path_factory) as target:
        _round_trips(source, target, ("--clean", "-Fd"))
        expected = _expected(source)
        for suffix in (".sql", ".gz", ".dump"):
            dump = target.export(suffix)
            target.sql("alter database app reset all")
            _check(source, target, dump, expected, suffix)
            assert target.sql("show timezone") == "CET-1"


@pytest.mark.slow
def test_postgres_encodings_and_line_endings(debians: Server, newest: Server) -> None:
    _fill(debians, Generator(FIRST_SEED, is_narrow=True))
    expected = _expected(debians)
    for options in ("-E SJIS", "-E SJIS --inserts", "-E GBK --inserts", "-E GB18030 --inserts", "-E EUC_JP -Fc"):
        _check(debians, newest, _dump(debians, options), expected, options)
    for options in ("", "--inserts"):
        text = b"\xef\xbb\xbf" + _dump(debians, options).read_bytes().replace(b"\n", b"\r\n")
        _check(debians, newest, gzip.compress(text), expected, f"CRLF {options}")
    debians.sql("alter database shop set standard_conforming_strings = off", user="postgres", database="shop")
    _check(debians, newest, _dump(debians, "--inserts"), expected, "escapes in all strings")


@pytest.mark.slow
@pytest.mark.parametrize("name", ["mariadb", "mysql-8.0", "mysql-8.4"])
def test_every_format_into_mariadb(name: str, mariadb: Server, tmp_path_factory: pytest.TempPathFactory) -> None:
    with serve(name, tmp_path_factory, is_source=True) as source:
        _round_trips(source, mariadb, _MARIADB_OPTIONS)
        expected = _expected(source)
        _check(source, mariadb, mariadb.export(".gz"), expected, "our own export")
        text = b"\xef\xbb\xbf" + _dump(source, "").read_bytes().replace(b"\n", b"\r\n")
        _check(source, mariadb, text, expected, "CRLF")
        _fill(source, Generator(FIRST_SEED, is_narrow=True))
        for charset in ("cp932", "gbk"):
            options = f"--default-character-set={charset} --hex-blob"
            _check(source, mariadb, _dump(source, options), _expected(source), options)


@pytest.mark.slow
def test_postgres_at_scale(debians: Server, newest: Server) -> None:
    """400 tables with their views and functions, and a row of 40 MB."""
    _round_trips(debians, newest, ("--inserts", "-Fc"), scale=100)


@pytest.mark.slow
def test_postgres_has_enough_locks_for_many_tables(newest: Server) -> None:
    newest.load("".join(f"create table t{number} (id serial primary key, a text);\n" for number in range(3_000)))
    newest.load("create table one ();")
    assert newest.sql("select tablename from pg_tables where tableowner = 'app'") == "one"


@pytest.mark.slow
def test_mariadb_at_scale(mariadb: Server) -> None:
    """400 tables with their views, functions and triggers, and a row of 100 MB."""
    _round_trips(mariadb, mariadb, ("--hex-blob",), scale=100)
