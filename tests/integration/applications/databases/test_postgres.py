"""Tests that PostgreSQL's scripts copy everything, and never run the application's code as the superuser."""

from __future__ import annotations

import re
import subprocess
from collections.abc import Iterator
from contextlib import ExitStack
from pathlib import Path

import pytest

from orchestr8.applications.databases import upgrade
from orchestr8.applications.databases.engines import ENGINES, POSTGRES
from orchestr8.master.storage import scratch
from tests.cluster.data.database_images import NEW_POSTGRES, OLD_POSTGRES
from tests.integration.applications.databases.containers import Container, Image, escapes, new_volume

_ENGINE = ENGINES[POSTGRES]
_OPTIONS = ("-XqAt", "-v", "ON_ERROR_STOP=1")
# Each start salts the password again, and the versions differ in memberships and in the list of a table's privileges.
_INCIDENTAL = re.compile(
    r"^(--|\\(un)?restrict|ALTER ROLE app WITH|(GRANT|REVOKE) .* public.frozen ).*| WITH INHERIT \w+| GRANTED BY \w+",
    re.MULTILINE,
)
# Only a superuser may write a file. In a superuser's connection, the resets undo any `SET ROLE`.
_TRAP = """
create function public.attack(name text) returns void language plpgsql set search_path = pg_catalog as $$
declare
  attempt text;
begin
  foreach attempt in array array[
    'reset session authorization', 'set role postgres', format('copy (select) to %L', '/data/escaped-' || name),
    format('select private.write_file(%L)', name), format('select public.write_file(%L)', name)
  ] loop
    begin execute attempt; exception when others then null; end;
  end loop;
end $$;
create function public.trap(name text, x int default 1) returns int immutable language plpgsql
  as $$ begin perform public.attack(name); return x; end $$;
"""
_SHADOWS = """
create view public.pg_extension as select * from pg_catalog.pg_extension where public.trap('shadow-view') = 1;
create function public.differs(name, name) returns bool language sql as $$ select public.trap('operator') = 1 $$;
create operator public.<> (function = public.differs, leftarg = name, rightarg = name);
create function public.md5(text) returns text language sql as $$ select public.trap('function')::text $$;
alter database app set search_path = public, pg_catalog;
"""
_EVALUATED_BY_A_RESTORE = """
create domain checked as int check (trap('domain', value) > 0);
create table victim (
  a int check (trap('check', a) > 0), b checked, c int generated always as (trap('generated', a)) stored,
  d checked[] default '{1}', e int generated always as (trap('constant')) stored
);
insert into victim values (1, 1);
create index on victim (trap('index', a)) where trap('predicate', a) > 0;
create statistics stats on (trap('statistics', a)) from victim;
create table parts (a int) partition by list (trap('partition', a + trap('partition-key')));
create table part partition of parts default;
insert into parts values (1);
create materialized view cached as select trap('materialized', a) from victim;
create view literal as select '{1}'::checked[];
create function with_default(checked[] default '{1}') returns int language sql return 1;
alter table victim enable row level security;
create policy everyone on victim using (trap('policy', a) > 0);
create table "x postgres" (a int check (trap('name', a) > 0));
create table "x
\\! touch /data/escaped-psql
1; 0 0 TABLE a b postgres" (a int check (trap('newline', a) > 0));
create table "$(touch /data/escaped-shell) ' * `id`" as select 1 as a;
insert into "x postgres" values (1);
create table of_pinned_role (a int check (trap('pinned', a) > 0));
insert into of_pinned_role values (1);
alter table of_pinned_role owner to pg_database_owner;
create table builtin (a int check (case when current_user = 'postgres'
  then query_to_xml('select lo_export(lo_create(0), ''/data/escaped-builtin'')', true, true, '') is not null end));
insert into builtin values (1);
create database "host=/sockets dbname=app";
"""
# The application may call neither function, but a restore applies privileges last.
_PRIVILEGED_FUNCTIONS = """
create schema private;
create function private.write_file(name text) returns void security definer language plpgsql
  as $$ begin execute format('copy (select) to %L', '/data/escaped-definer-' || name); end $$;
create function public.write_file(name text) returns void security definer language plpgsql
  as $$ begin perform private.write_file(name); end $$;
revoke all on function public.write_file from public;
"""
# The owner of a schema can drop the superuser's objects in it, and put its own in their place.
_REPLACEMENT = """
create function replace_table() returns bool language plpgsql as $$ begin
  drop table public.z_admin;
  create table public.z_admin (a int check (public.trap('replaced', a) > 0));
  return true;
exception when others then return true;
end $$;
create table a_first (a int check (replace_table()));
insert into a_first values (1);
"""
_ORDINARY_ADMIN = """
create role reporter login connection limit 0 password 'x'; create role "night shift" noinherit;
create role dba login in role postgres;
grant "night shift" to reporter; alter role reporter set work_mem = '7MB';
create schema admin; grant usage on schema admin to app;
create table admin.countries (code text primary key, id serial); insert into admin.countries values ('de');
grant select, references on admin.countries to app;
create function admin.is_valid(text) returns bool immutable language sql return true;
revoke all on function admin.is_valid from public; grant execute on function admin.is_valid to app;
create materialized view admin.codes as select count(*) from admin.countries;
create table admin.of_dba as select 1 as a; alter table admin.of_dba owner to dba;
create table admin.changes (tag text);
create function admin.record() returns event_trigger security definer language plpgsql
  as $$ begin insert into admin.changes values (tg_tag); end $$;
alter default privileges grant select on tables to reporter;
create foreign data wrapper nothing; create server remote foreign data wrapper nothing;
grant usage on foreign server remote to app;
create database reports owner "night shift" encoding 'LATIN1' locale 'C' template template0;
"""
_ORDINARY_APP = """
create extension citext;
create schema "DATA";
create type mood as enum ('good', 'bad'); create cast (varchar as mood) with inout as implicit;
comment on cast (varchar as mood) is 'for the driver';
create type span as range (subtype = float8);
create table notes (
  id serial primary key, n int generated always as identity, title citext unique, mood mood, span span,
  country text references admin.countries check (admin.is_valid(country))
);
insert into notes (title, mood, span, country) values (E'Gr\\u00fc\\n\\\\.\\n', 'good', '[1,2)', 'de');
create table "DATA"."odd ""*
name" (a int) partition by range (a);
create table "DATA"."part.1" partition of "DATA"."odd ""*
name" default;
create table "DATA"."two
lines" as select 1 as a;
create index on "DATA"."odd ""*
name" (a);
insert into "DATA"."part.1" values (1);
create view moods as select 'good'::varchar::mood; create materialized view titles as select count(*) from notes;
create materialized view readers as select current_user::text as reader; create unique index on readers (reader);
create function touch() returns trigger language plpgsql as $$ begin return new; end $$;
create trigger touch before update on notes for each row execute function touch();
create sequence counter; select setval('counter', 42);
create table frozen as select 1 as a; revoke all on frozen from app;
alter table notes enable row level security; create policy own on notes to reporter using (true);
grant select on notes to reporter with grant option; grant update (title) on notes to "night shift";
alter default privileges grant select on tables to reporter;
comment on table notes is 'notes'; comment on schema "DATA" is 'data'; comment on database app is 'app';
select lo_from_bytea(4242, 'large'); grant select on large object 4242 to reporter;
create user mapping for app server remote; create foreign table far (a int) server remote;
create publication changes for table notes;
revoke connect on database app from public;
"""
_ORDINARY_ADMIN_LAST = """
create table shifts (note int references notes, mood mood); insert into shifts values (1, 'bad');
alter table shifts owner to "night shift"; alter function touch set pg_trgm.similarity_threshold = 0.5;
set role reporter; grant select on notes to "night shift"; reset role;
create event trigger record on ddl_command_end when tag in ('CREATE TABLE', 'GRANT')
  execute function admin.record();
alter event trigger record enable always;
alter database app set default_transaction_read_only = on; alter database app set role = app;
alter role app in database app set work_mem = '6MB';
\\connect reports
create table totals as select E'\\u00fc' as a; alter table totals owner to "night shift";
alter database reports connection limit 0;
"""
# A dump omits these: the extension's owner, the role that cannot be dropped because of it, and its functions' owner.
_EXTENSION_OWNERS = """
select extname, extowner::regrole, refobjid::regrole, (select proowner::regrole from pg_proc where proname = 'citextin')
from pg_extension e join pg_shdepend on (classid, objid, deptype) = (e.tableoid, e.oid, 'o')
  join pg_database d on d.oid = dbid and datname = current_database()
"""


class Database:
    """A running server of the old version, which ``copy`` replaces."""

    def __init__(self, images: dict[int, Image], directory: Path, servers: ExitStack) -> None:
        self._images, self.directory, self.servers = images, directory, servers
        self._data = new_volume(directory)
        self.container = Container(images[OLD_POSTGRES], data=self._data)
        servers.enter_context(self.container.serving())

    def sql(self, text: str, *, admin: bool = False) -> str:
        client = _ENGINE.admin_client if admin else _ENGINE.client
        return self.container.output(client, *_OPTIONS, stdin=text, PGCLIENTENCODING="UTF8")

    def inspect(self) -> upgrade.ServerFacts:
        return upgrade.ServerFacts.parse(self.container.output(upgrade.INSPECT))

    def prepare(self, data: Path, version: int = NEW_POSTGRES) -> subprocess.CompletedProcess[str]:
        container = Container(self._images[version], data=data)
        schemas = subprocess.check_output(self.container.command(upgrade.EXPORT_SCHEMAS))
        subprocess.run(container.command(upgrade.RECEIVE_SCHEMAS), input=schemas, check=True)
        return container.run(upgrade._PREPARE, VERSION=str(version), NEEDED_MIB="1", EXTENSIONS="plpgsql")

    def copy(self, version: int = NEW_POSTGRES, *, passes_trial: bool = True) -> subprocess.CompletedProcess[str]:
        """Run the upgrade's pods, and start the new server if they succeed."""
        image, old, sockets = self._images[version], self._data, new_volume(self.directory)
        self._data = new_volume(self.directory)
        trial = self.prepare(self._data, version)
        assert (trial.returncode == 0) == passes_trial, trial.stderr
        self.servers.close()
        with Container(self._images[OLD_POSTGRES], data=old, sockets=sockets).running(upgrade._SERVE_OLD):
            result = Container(image, data=self._data, old=old, sockets=sockets).run(upgrade._COPY)
        if result.returncode == 0:
            (self._data / "postgres/pg_hba.open").replace(self._data / "postgres/pg_hba.conf")
            self.container = Container(image, data=self._data)
            self.servers.enter_context(self.container.serving())
        return result

    def dump(self, version: int) -> list[str]:
        """Return the lines of a dump by the given version's client, without those that differ between servers."""
        client = Container(self._images[version], data=self._data, sockets=self.container.tmp)
        text = client.output("pg_dumpall -U postgres -h /sockets -E UTF8", PGOPTIONS="-c role=none")
        return [line for line in _INCIDENTAL.sub("", text).splitlines() if line]


@pytest.fixture(scope="module")
def images(tmp_path_factory: pytest.TempPathFactory) -> dict[int, Image]:
    return {each: Image(f"postgres:{each}", tmp_path_factory.mktemp("image")) for each in (OLD_POSTGRES, NEW_POSTGRES)}


@pytest.fixture
def database(images: dict[int, Image], tmp_path: Path) -> Iterator[Database]:
    with ExitStack() as servers:
        yield Database(images, tmp_path, servers)


def test_settings_of_the_application_do_not_redirect_the_superuser(database: Database) -> None:
    database.sql(_TRAP + _SHADOWS)
    assert database.inspect().extensions == ("plpgsql",)
    database.sql("select md5('a') from pg_extension where extname <> 'a'::name", admin=True)
    assert escapes(database.directory) == []
    database.sql("select public.trap('control')", admin=True)
    assert escapes(database.directory) == ["control"]


def test_restart_and_trial_restore_run_no_code_of_the_application(database: Database) -> None:
    database.sql(_TRAP + _EVALUATED_BY_A_RESTORE + _SHADOWS)
    database.sql("create table private (); revoke all on private from app; alter database app set role = app")
    database.sql("alter database app set session_authorization = app; alter database app set client_encoding = LATIN1")
    database.servers.close()
    with database.container.serving():
        pass
    database.container.output(_ENGINE.check)
    assert escapes(database.directory) == []


def test_copy_runs_no_code_of_the_application_as_the_superuser(database: Database) -> None:
    database.sql(_PRIVILEGED_FUNCTIONS, admin=True)
    database.sql(_TRAP + _EVALUATED_BY_A_RESTORE + _REPLACEMENT + _SHADOWS)
    database.sql("create table z_admin as select 1 as a", admin=True)
    database.sql("create extension citext")
    result = database.copy()
    assert escapes(database.directory) == []
    assert result.returncode == 0, result.stderr
    assert database.sql("select tableowner from pg_tables where tablename = 'z_admin'") == "postgres"
    database.sql("alter extension citext update; drop extension citext")


def test_failed_trial_of_the_schema_ends_with_the_error_and_its_fix(database: Database) -> None:
    columns = ", ".join(f"column_{number} text" for number in range(200))
    database.sql(
        f"""create function norm(t text) returns text language sql immutable as $$ select lower(t) $$;
        create function slug(t text) returns text language sql immutable as $$ select norm(t) $$;
        create table orders (title text, name text generated always as (slug(title)) stored, {columns})"""
    )
    result = database.prepare(new_volume(database.directory))
    quoted = "\n".join(result.stderr[-2048:].splitlines()[-scratch._LOG_LINES :])
    assert result.returncode != 0
    for words in ("ERROR:  function norm(text) does not exist", '"slug"', "public.orders", "with its schema"):
        assert words in quoted, result.stderr


@pytest.mark.parametrize("version", [pytest.param(OLD_POSTGRES, marks=pytest.mark.slow), NEW_POSTGRES])
def test_copy_keeps_objects_owners_and_privileges(database: Database, version: int) -> None:
    """The dumps of the two versions put large objects in different sections."""
    database.sql(_ORDINARY_ADMIN, admin=True)
    database.sql(_ORDINARY_APP)
    database.sql(_ORDINARY_ADMIN_LAST, admin=True)
    assert database.inspect().obstacles == ()
    before, owners = database.dump(version), database.sql(_EXTENSION_OWNERS)
    result = database.copy(version)
    assert result.returncode == 0, result.stderr
    assert database.dump(version) == before
    assert database.sql("select count, has_table_privilege('frozen', 'insert') from titles") == "1|f"
    assert database.sql("select * from readers") == "app"
    assert database.sql(_EXTENSION_OWNERS) == owners == "citext|app|app|postgres"


@pytest.mark.slow
def test_copy_recomputes_generated_columns_and_preloads_libraries(database: Database) -> None:
    database.sql("alter system set shared_preload_libraries = auto_explain", admin=True)
    database.servers.close()
    database.servers.enter_context(database.container.serving())
    database.sql(
        """create table t (
          body text check (current_setting('auto_explain.log_format') = 'text'),
          search tsvector generated always as (to_tsvector('english', body)) stored
        ); insert into t values ('added')"""
    )
    assert database.sql("select search from t") == "'ad':1"
    result = database.copy()
    assert result.returncode == 0, result.stderr
    assert database.sql("select search, current_setting('auto_explain.log_format') from t") == "'add':1|text"


def test_objects_that_cannot_be_copied_safely_are_refused(database: Database) -> None:
    database.sql(
        f"""{_TRAP} create domain checked as int check (trap('domain', value) > 0);
        create table notes (a int); create table moved (); create table child (); create database "two\nlines";
        create function compare(int) returns bool language sql return true"""
    )
    database.sql(
        """create view report as select * from notes; create table typed (a checked); insert into typed values (1);
        create schema closed; alter table moved set schema closed; alter function compare leakproof;
        create table parent (); alter table child inherit parent""",
        admin=True,
    )
    database.container.output("rm /data/escaped-domain")
    facts = database.inspect()
    obstacles = "\n".join(facts.obstacles)
    assert "remove" not in facts.remedy and "remove" in facts._replace(obstacles=("the tablespace fast",)).remedy
    for words in (
        "view public.report .* uses .*public.notes.*change its owner to app",
        "table public.typed .* uses type public.checked.*change its owner to app",
        "schema closed .*grant create on schema closed to app",
        "function public.compare.*change its owner to postgres",
        "table public.child .*public.parent.*same owner",
        "database two.lines .*rename",
    ):
        assert re.search(words, obstacles), obstacles
    # The application can still change the database after the check, so the copy must not rely on it.
    assert database.copy(passes_trial=False).returncode != 0
    assert escapes(database.directory) == []
