"""Tests that an import succeeds whole or changes nothing, and gives a dump only the application's rights."""

from __future__ import annotations

import gzip
import shlex
from collections.abc import Iterator

import pytest

from orchestr8.applications.databases.dumps import scripts
from orchestr8.applications.databases.dumps.mariadb import MariadbTranslator
from orchestr8.applications.databases.dumps.postgres import PostgresTranslator
from orchestr8.applications.databases.dumps.postgres_settings import TargetDatabase
from orchestr8.applications.databases.engines import ENGINES
from orchestr8.cli.output.failures import Failure
from tests.cluster.api import until
from tests.integration.applications.databases.dump_servers import DEBIANS, NEWEST, Server, serve

_DUMP = r"""SET transaction_timeout = 0;
CREATE EXTENSION IF NOT EXISTS earthdistance WITH SCHEMA public CASCADE;
CREATE TABLE public.stores (id serial primary key, "a;""b" text, place public.earth); /* it's; */ -- it's;
ALTER TABLE public.stores OWNER TO shop; GRANT ALL ON public.stores TO shop;
COPY public.stores (id, "a;""b") FROM stdin;
1	it's \\! grün;
\.
INSERT INTO public.stores VALUES (2, E'\';
GRANT x;');
CREATE FUNCTION public.one() RETURNS int LANGUAGE sql AS 'SELECT CASE WHEN true THEN 1 END;';
CREATE FUNCTION public.two() RETURNS int LANGUAGE plpgsql AS $A$ BEGIN RETURN length($$;;$$); END; $A$;
BEGIN; SELECT lo_from_bytea(4242, 'large'); COMMIT;
"""
# The shapes of Heroku's, Supabase's, Neon's and Amazon's dumps.
_HOSTED = r"""-- PostgreSQL database dump
SELECT pg_catalog.set_config('search_path', '', false);
SET check_function_bodies = false;
CREATE SCHEMA _heroku; CREATE SCHEMA extensions; CREATE SCHEMA vault; CREATE SCHEMA realtime; CREATE SCHEMA auth;
CREATE SCHEMA supabase_functions;
COMMENT ON SCHEMA extensions IS 'of the provider';
CREATE EXTENSION IF NOT EXISTS pg_stat_statements WITH SCHEMA extensions;
CREATE EXTENSION IF NOT EXISTS "citext" WITH SCHEMA "extensions";
CREATE EXTENSION IF NOT EXISTS supabase_vault WITH SCHEMA vault;
CREATE EXTENSION IF NOT EXISTS pg_net WITH SCHEMA extensions;
CREATE EXTENSION IF NOT EXISTS neon WITH SCHEMA neon;
COMMENT ON EXTENSION neon IS 'storage';
CREATE FUNCTION _heroku.create_ext() RETURNS event_trigger LANGUAGE plpgsql AS $$ BEGIN END $$;
CREATE FUNCTION public.awsdms_intercept_ddl() RETURNS event_trigger LANGUAGE plpgsql AS $$ BEGIN END $$;
CREATE FUNCTION realtime.list_changes() RETURNS int LANGUAGE sql SET log_min_messages TO 'fatal' AS $$ SELECT 1 $$;
CREATE FUNCTION supabase_functions.http_request() RETURNS trigger LANGUAGE plpgsql AS $$ BEGIN net.http_post(); END $$;
CREATE FUNCTION public.notify() RETURNS int LANGUAGE sql AS $$ SELECT net.http_post() $$;
CREATE VIEW vault.decrypted_secrets AS SELECT id FROM vault.secrets;
CREATE TABLE auth.users (email extensions.citext);
CREATE TABLE public.orders (id integer);
ALTER TABLE ONLY public.orders FORCE ROW LEVEL SECURITY;
ALTER TABLE public.orders OWNER TO shop;
COPY auth.users (email) FROM stdin;
Sales@Example.org
\.
COPY public.orders (id) FROM stdin;
1
2
\.
COPY vault.secrets (id) FROM stdin;
\.
CREATE TRIGGER hook AFTER INSERT ON public.orders FOR EACH ROW EXECUTE FUNCTION supabase_functions.http_request('a');
CREATE POLICY own ON public.orders TO shop USING (id > 1);
CREATE POLICY signed_in ON public.orders FOR SELECT TO authenticated, "pg_read_server_files" USING (true);
ALTER TABLE public.orders ENABLE ROW LEVEL SECURITY;
CREATE PUBLICATION everything FOR ALL TABLES WITH (publish = 'insert');
COMMENT ON PUBLICATION everything IS 'a';
CREATE EVENT TRIGGER log_create_ext ON ddl_command_end
   EXECUTE FUNCTION _heroku.create_ext();
ALTER EVENT TRIGGER log_create_ext DISABLE;
CREATE EVENT TRIGGER awsdms_intercept_ddl ON ddl_command_end EXECUTE FUNCTION public.awsdms_intercept_ddl();
-- PostgreSQL database dump complete
"""
_POSTGIS = """create extension postgis; create extension postgis_raster; create extension postgis_topology;
create extension fuzzystrmatch; create extension postgis_tiger_geocoder;
insert into spatial_ref_sys select 990001, 'own', 1, srtext, proj4text from spatial_ref_sys where srid = 3857;
create table places (place geometry(point, 4326)); create index on places using gist (place);
insert into places values ('SRID=4326;POINT(13.4 52.5)');
select topology.createtopology('roads', 4326); select topology.topogeo_addpoint('roads', place) from places;
"""
# Functions that an extension's script would prefer to those in pg_catalog, and a search path that it would run.
_TRAP = """create function public.format(text, name) returns text language plpgsql as $$ begin
  copy (select) to '/tmp/escaped'; return ''; end $$;
create function public.replace(name, text, text) returns text language sql as $$ select public.format('', $1) $$;
select set_config('search_path', 'public;copy(select)to''/tmp/escaped'';set/**/search_path=public', false);
alter database app set search_path from current;"""


@pytest.fixture(params=[DEBIANS, *(pytest.param(each, marks=pytest.mark.slow) for each in (NEWEST, "postgresql-13"))])
def postgres(request: pytest.FixtureRequest, tmp_path_factory: pytest.TempPathFactory) -> Iterator[Server]:
    with serve(request.param, tmp_path_factory) as server:
        yield server


@pytest.fixture
def mariadb(tmp_path_factory: pytest.TempPathFactory) -> Iterator[Server]:
    with serve("mariadb", tmp_path_factory) as server:
        yield server


def _refusal(server: Server, dump: str | bytes, *, replace: bool = True) -> str:
    with pytest.raises(Failure, match="nothing was changed") as caught:
        server.load(dump, replace=replace)
    return f"{caught.value} {caught.value.hint}"


def _state(server: Server) -> list[str]:
    everything = server.container.output("pg_dumpall -U postgres")
    return [line for line in everything.splitlines() if "restrict " not in line]


def test_postgres_imports_all_or_nothing(postgres: Server) -> None:
    empty = _state(postgres)
    assert 'line 13: ERROR:  column "first"' in _refusal(postgres, _DUMP + "select first;\nselect second;")
    translator = PostgresTranslator([_HOSTED.encode()], TargetDatabase(), replace=False)
    unfinished = b"".join(list(translator.translate())[:-1]).decode()  # the client has left
    assert (
        postgres.container.run(scripts.IMPORT_POSTGRES, "", *translator.script_arguments(), stdin=unfinished).returncode
        == 1
    )
    assert "superuser" in _refusal(postgres, "reset role; do $$ begin alter role app superuser; end $$;").lower()
    assert "--admin" in _refusal(postgres, "\\connect app postgres\ncreate extension file_fdw;")
    assert _state(postgres) == empty

    postgres.load("\ufeff" + _DUMP, replace=False)
    query = """select "a;""b", one() + two(), tableowner from stores, pg_tables where tablename = 'stores'"""
    assert postgres.sql(query) == "it's \\! grün;|3|app\n';\nGRANT x;|3|app"
    full = _state(postgres)
    again = "SELECT pg_catalog.setval('public.stores_id_seq', 9, true);\n" + _DUMP
    assert "--replace" in _refusal(postgres, again, replace=False)
    _refusal(postgres, "ALTER DATABASE shop SET timezone TO 'UTC'; select missing;")
    assert _state(postgres) == full
    postgres.load(_DUMP.replace("\n", "\r\n"))
    assert postgres.container.run(ENGINES["postgres"].client, stdin="select missing;\nselect 1;").returncode == 3


def test_postgres_leaves_out_and_names_a_providers_objects(postgres: Server) -> None:
    postgres.sql("create schema extensions; create table extensions.old (a int)")
    before = _state(postgres)
    with_secret = _HOSTED.replace("secrets (id) FROM stdin;\n", "secrets (id) FROM stdin;\n1\n")
    assert "--skip 'COPY vault.secrets'" in _refusal(postgres, with_secret)
    with_language = _HOSTED + "CREATE FUNCTION public.f() RETURNS int LANGUAGE c AS 'a';"
    skip = shlex.split(_refusal(postgres, with_language).rpartition("--skip")[2])
    assert _state(postgres) == before

    assert "search path" in postgres.load(with_language, skipped=skip)
    warnings = postgres.load(with_secret, skipped=["COPY vault.secrets"])
    names = ("_heroku", "neon", "log_create_ext", "awsdms", "list_changes", "everything", "hook", "authenticated")
    assert [each for each in (*names, "notify", "COPY vault.secrets") if each not in warnings] == []
    postgres.load(postgres.export())
    assert postgres.sql("select count(*) from auth.users where email = 'sales@example.org'") == "1"
    assert postgres.sql("insert into orders values (3); select id from orders") == "2\n3"
    roles = "select rolcanlogin, pg_has_role('app', oid, 'member') from pg_roles where rolname ~ 'authent|read_server'"
    assert postgres.sql(roles) == "f|f\nf|f"


def test_postgres_keeps_the_settings_that_app_may_change(postgres: Server) -> None:
    warnings = postgres.load(
        """CREATE DATABASE shop WITH TEMPLATE = template0 LOCALE = 'sv_SE.UTF-8'; ALTER DATABASE shop OWNER TO shop;
        ALTER ROLE shop IN DATABASE shop SET work_mem TO '7MB'; ALTER DATABASE shop SET work_mem TO '5MB';
        ALTER ROLE reader IN DATABASE shop SET work_mem TO '9MB'; ALTER DATABASE shop SET "app.region" TO 'a;b';
        ALTER DATABASE shop SET session_preload_libraries TO 'evil';
        ALTER DATABASE shop SET "plperl.on_init" TO 'secret';
        ALTER DATABASE shop SET default_transaction_read_only TO 'on';
        CREATE SCHEMA shop; CREATE TABLE shop.orders (id int); ALTER TABLE shop.orders OWNER TO shop;"""
    )
    names = ("sv_SE", "work_mem of role reader", "session_preload_libraries", "plperl.on_init", "read_only")
    assert [each for each in names if each not in warnings] == [] and "secret" not in warnings
    assert postgres.sql("insert into orders values (1); show work_mem") == "7MB"
    assert "app.region" in warnings if postgres.name == "postgresql-13" else postgres.sql("show app.region") == "a;b"


def test_postgres_refuses_a_damaged_or_endless_dump(postgres: Server) -> None:
    packed = gzip.compress(b"create table t (a int);\n" + b"insert into t values (1);\n" * 100_000)
    assert "ended before" in _refusal(postgres, packed[:-20])
    one_line = gzip.compress(b"select '") + 1_500 * gzip.compress(b"x" * (1 << 20))
    assert "needs more memory than an import may use" in _refusal(postgres, one_line)
    assert postgres.sql("select count(*) from pg_tables where tablename = 't'") == "0"


@pytest.mark.slow
def test_postgis_imports_from_elsewhere_and_from_our_export(tmp_path_factory: pytest.TempPathFactory) -> None:
    query = """select st_astext(st_transform(place, 990001), 0), st_isempty(geom),
      (select count(*) from spatial_ref_sys), (select name from topology.topology) from places, roads.node"""
    with serve("postgis", tmp_path_factory) as server:
        server.sql("create database shop", user="postgres")
        server.sql(_POSTGIS, user="postgres", database="shop")
        expected = server.sql(query, user="postgres", database="shop")
        dump = server.container.output("pg_dump -U postgres shop")
        server.sql(_TRAP)
        before = _state(server)
        _refusal(server, dump + "\nselect missing;")
        assert _state(server) == before
        server.load("ALTER DATABASE shop SET search_path TO public, topology;\n" + dump, replace=False)
        assert server.sql(query) == expected and not (server.container.tmp / "escaped").exists()
        for suffix in (".sql", ".dump"):
            server.load(server.export(suffix))
            assert server.sql(query) == expected
        assert server.sql("select nextval('topology.topology_id_seq')") == "2"


@pytest.mark.slow
def test_mariadb_imports_all_or_nothing(mariadb: Server) -> None:
    mariadb.load("set autocommit = 0; create table t (a text);\ninsert into t values ('a\nUSE THE SIDE DOOR\nb')\n")
    assert "--replace" in _refusal(mariadb, "select 1;", replace=False)
    for line in ("select missing;", "\\! touch /tmp/escaped", "system touch /tmp/escaped", "drop table mysql.db;"):
        assert "at line 2" in _refusal(mariadb, f"create table u (a int);\n{line}\n")
    assert "denied" in _refusal(mariadb, "execute immediate 'drop table app.t';")
    unfinished = b"".join(list(MariadbTranslator([b"select 1;"]).translate())[:-1]).decode()
    assert "interrupted" in mariadb.container.run(scripts.IMPORT_MARIADB, "replace", stdin=unfinished).stderr
    assert not (mariadb.container.tmp / "escaped").exists()
    assert mariadb.sql("select * from t; show tables") == "a\\nUSE THE SIDE DOOR\\nb\nt"
    assert mariadb.container.run(ENGINES["mariadb"].client, stdin="select missing;\nselect 1;").returncode == 1


@pytest.mark.slow
def test_mariadb_imports_large_rows_and_runs_events(mariadb: Server) -> None:
    mariadb.sql("set global max_allowed_packet = 16 << 20, global event_scheduler = off", user="root")  # as in 0.3.0
    mariadb.load(
        """create table t (a longblob); insert into t values (repeat('x', 20 << 20)); create table ticks (a int);
        create definer = root@`%` event tick on schedule every 1 second do insert into ticks values (1);"""
    )
    until("the event runs", lambda: mariadb.sql("select * from ticks"), holds=bool, seconds=60)
    mariadb.load(mariadb.export())
    assert mariadb.sql("select length(a) >> 20 from t") == "20"
