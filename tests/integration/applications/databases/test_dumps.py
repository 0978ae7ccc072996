"""Tests that an import succeeds whole or changes nothing, and gives a dump only the application's rights."""

from __future__ import annotations

import io
import subprocess
from collections.abc import Iterator

import pytest

from orchestr8.applications.databases import dump_scripts
from orchestr8.applications.databases.dump_text import translate_mariadb_dump, translate_postgres_dump
from orchestr8.applications.databases.engines import ENGINES
from orchestr8.errors import BadRequest
from tests.cluster.data.database_images import NEW_POSTGRES, OLD_POSTGRES
from tests.integration.applications.databases.containers import Container, Image, new_volume

_PSQL, _MARIADB = ENGINES["postgres"].client, ENGINES["mariadb"].client
_DUMP = r"""SET transaction_timeout = 0;
CREATE EXTENSION IF NOT EXISTS earthdistance WITH SCHEMA public CASCADE;
CREATE TABLE public.stores (id serial primary key, "a;""b" text, place public.earth); /* it's; */ -- it's;
ALTER TABLE public.stores OWNER TO shop; GRANT ALL ON public.stores TO shop;
COPY public.stores (id, "a;""b") FROM stdin;
1	it's \\! grün;
\.
INSERT INTO public.stores VALUES (2, E'\';
GRANT x;');
CREATE FUNCTION public.one() RETURNS int BEGIN ATOMIC SELECT CASE WHEN true THEN 1 END; END;
CREATE FUNCTION public.two() RETURNS int LANGUAGE plpgsql AS $A$ BEGIN RETURN length($$;;$$); END; $A$;
BEGIN; SELECT lo_from_bytea(4242, 'large'); COMMIT;
"""


def _serve(name: str, factory: pytest.TempPathFactory) -> Iterator[Container]:
    container = Container(Image(name, factory.mktemp("image")), data=new_volume(factory.mktemp("volumes")))
    with container.serving():
        yield container


@pytest.fixture(params=[OLD_POSTGRES, pytest.param(NEW_POSTGRES, marks=pytest.mark.slow)])
def postgres(request: pytest.FixtureRequest, tmp_path_factory: pytest.TempPathFactory) -> Iterator[Container]:
    yield from _serve(f"postgres:{request.param}", tmp_path_factory)


@pytest.fixture
def mariadb(tmp_path_factory: pytest.TempPathFactory) -> Iterator[Container]:
    yield from _serve("mariadb:1", tmp_path_factory)


@pytest.mark.parametrize(
    ("dump", "words"),
    [
        (b"\n", "empty"),
        (b"-- PostgreSQL database dump\r\nselect 1;\r\n", "cut off"),
        (b"COPY t FROM stdin;\n1\n", "in the middle"),
        (b"select 'a;\n", "in the middle"),
        ("select 1;".encode("utf-16"), "UTF-16"),
        (b"COPY t FROM stdin;\n\0\n\\.\n", "line 2 is not SQL"),
        (b"select 1;\nselect 2 \\! id\n", "line 2 has a backslash command"),
        (b"\\connect a\n\\connect b\n", "several databases"),
        (b"rollback;", "line 1 would interrupt"),
    ],
)
def test_unusable_dump_is_refused(dump: bytes, words: str) -> None:
    with pytest.raises(BadRequest, match=words):
        list(translate_postgres_dump(io.BytesIO(dump), set()))


def test_postgres_imports_all_or_nothing(postgres: Container) -> None:
    def load(dump: str, mode: str = "", end: int | None = None) -> subprocess.CompletedProcess[str]:
        extensions: set[str] = set()
        text = b"".join(list(translate_postgres_dump(io.BytesIO(dump.encode()), extensions))[:end]).decode()
        return postgres.run(dump_scripts.IMPORT_POSTGRES, mode, " ".join(extensions), stdin=text)

    def state() -> list[str]:
        return [line for line in postgres.output(dump_scripts.EXPORT_POSTGRES).splitlines() if "restrict " not in line]

    empty = state()
    failed = load(_DUMP + "select first;\nselect second;")
    assert failed.returncode == 1 and ':13: ERROR:  column "first"' in failed.stderr, failed.stderr
    assert load(_DUMP, end=-1).returncode == 1  # the client has left
    assert "superuser" in load("\\connect app postgres\nreset role; alter role app superuser;").stderr.lower()
    assert state() == empty

    assert (result := load("\ufeff" + _DUMP)).returncode == 0, result.stderr
    query = """select "a;""b", one() + two(), tableowner from stores, pg_tables where tablename = 'stores'"""
    assert postgres.output(_PSQL, "-Atc", query) == "it's \\! grün;|3|app\n';\nGRANT x;|3|app"
    full = state()
    assert "already exists" in load("SELECT pg_catalog.setval('public.stores_id_seq', 9, true);\n" + _DUMP).stderr
    assert load("select missing;", "replace").returncode == 1
    assert state() == full
    for options in ("", "--create --clean --if-exists --inserts --quote-all-identifiers"):
        result = load(postgres.output(f"pg_dump -U postgres {options} app"), "replace")
        assert result.returncode == 0 and state() == full, result.stderr
    assert (result := load(_DUMP.replace("\n", "\r\n"), "replace")).returncode == 0, result.stderr
    assert postgres.run(_PSQL, stdin="select missing;\nselect 1;").returncode == 3


@pytest.mark.slow
def test_mariadb_imports_all_or_nothing(mariadb: Container) -> None:
    def load(dump: str, mode: str = "replace", end: int | None = None) -> subprocess.CompletedProcess[str]:
        text = b"".join(list(translate_mariadb_dump(io.BytesIO(dump.encode())))[:end]).decode()
        return mariadb.run(dump_scripts.IMPORT_MARIADB, mode, stdin=text)

    schema = """create database shop; use shop; create table t (a text); insert into t values ('DEFINER=`a`@`b` ü');
    create function one() returns int return 1; create view v as select a, one() as b from t;
    create trigger g before insert on t for each row set new.a = 'x';"""
    mariadb.output(ENGINES["mariadb"].admin_client, stdin=schema)
    dump = mariadb.output("mariadb-dump -S /tmp/mariadb.sock -u mysql --routines --databases shop")
    assert (result := load(dump, "")).returncode == 0, result.stderr
    assert "--replace" in load(dump, "").stderr
    assert (result := load(mariadb.output(dump_scripts.EXPORT_MARIADB))).returncode == 0, result.stderr
    for line in ("select missing;", "drop table app.t;", "\\! touch /tmp/escaped", "system touch /tmp/escaped"):
        assert (result := load(f"create table u (a int);\n{line}")).returncode == 1 and "at line 2" in result.stderr
    assert "interrupted" in load("select 1;", end=-1).stderr and not (mariadb.tmp / "escaped").exists()
    assert mariadb.output(_MARIADB, "-Ne", "select * from v; show tables") == "DEFINER=`a`@`b` ü\t1\nt\nv"
    assert mariadb.run(_MARIADB, stdin="select missing;\nselect 1;").returncode == 1
