"""Tests of `database import`, `export` and `shell` with real servers."""

from __future__ import annotations

import base64
import gzip
import os
import select
import signal
import subprocess
from pathlib import Path

import pytest

from tests.cluster.api import until
from tests.cluster.cluster import Cluster
from tests.cluster.data import database_images
from tests.cluster.data.databases import Databases
from tests.cluster.space import Space

pytestmark = pytest.mark.slow

_POSTGRES = f"postgres:{database_images.OLD_POSTGRES}"
_ROWS = 100_000  # more data than the connections buffer


def create(cluster: Cluster, space: Space, image: str) -> Databases:
    here = Databases(cluster, space)
    options = (f"--image={database_images.push(cluster, image)}", "--deleted-data=ignore")  # of an earlier test
    here.run("database", "create", image.partition(":")[0], "db", *options)
    return here


def test_postgres_dumps_round_trip_and_an_import_can_be_undone(cluster: Cluster, space: Space, tmp_path: Path) -> None:
    def load(name: str, *options: str, check: bool = True) -> str:
        return here.run("database", "import", "db", str(tmp_path / name), *options, check=check)

    here = create(cluster, space, _POSTGRES)
    rows = "".join(f"{os.urandom(50).hex()}\n" for _ in range(_ROWS))
    dump = f"CREATE TABLE t (a text);\nALTER TABLE t OWNER TO shop;\nCOPY t FROM stdin;\n{rows}\\.\n"
    (tmp_path / "first.gz").write_bytes(gzip.compress(dump.encode(), 1))
    load("first.gz")
    assert 'nothing was changed: line 1: ERROR:  relation "t" already exists' in load("first.gz", check=False)
    here.run("database", "export", "db", "-o", str(tmp_path / "db.dump"))
    here.shell("-c", "truncate t")

    (tmp_path / "cut.dump").write_bytes((tmp_path / "db.dump").read_bytes()[:500_000])
    assert "nothing was changed: pg_restore" in load("cut.dump", "--replace", "--yes", check=False)
    assert here.shell("-Atc", "select count(*) from t") == "0"
    undo = load("db.dump", "--replace", "--yes").rpartition("orchestr8 ")[2]
    assert here.shell("-Atc", "select count(distinct a) from t") == str(_ROWS)
    here.run(*undo.split(), "--yes")
    assert here.shell("-Atc", "select count(*) from t") == "0"


def test_postgres_imports_a_directory_and_names_what_it_leaves_out(
    cluster: Cluster, space: Space, tmp_path: Path
) -> None:
    here = create(cluster, space, _POSTGRES)
    (tmp_path / "hosted.sql").write_text(
        """ALTER DATABASE shop SET log_statement TO 'all'; CREATE SCHEMA extensions;
        CREATE EXTENSION citext WITH SCHEMA extensions; CREATE TABLE public.t AS SELECT 'A'::extensions.citext AS a;
        CREATE EVENT TRIGGER watch ON ddl_command_end EXECUTE FUNCTION _heroku.watch(); CREATE LANGUAGE unknown;"""
    )
    here.shell("-c", "create table mine as select 1")
    printed = here.run("database", "import", "db", str(tmp_path / "hosted.sql"), "--skip", "create language")
    assert here.shell("-Atc", "table mine") == "1"
    assert here.run("exec", "deploy/db", "--", "sh", "-c", 'echo "$#$2"', "sh", "", "b").strip() == "2b"
    assert "event trigger watch" in printed and "log_statement" in printed and "CREATE LANGUAGE unknown" in printed
    script = "cd /tmp; pg_dump -U app -Fd -f dump; tar -c dump | base64"
    archive = base64.b64decode(here.run("exec", "deploy/db", "--", "sh", "-ec", script))
    subprocess.run(["tar", "-xC", tmp_path], input=archive, check=True)
    here.shell("-c", "truncate t; alter database app reset all")
    here.run("database", "import", "db", str(tmp_path / "dump"), "--replace", "--yes")
    assert here.shell("-Atc", "select count(*) from t where a = 'a'") == "1"


def test_mariadb_dumps_round_trip(cluster: Cluster, space: Space, tmp_path: Path) -> None:
    here, file = create(cluster, space, "mariadb:1"), str(tmp_path / "db.sql.gz")
    here.shell("-e", "create table t as select convert_tz('2026-07-01 12:00:00', 'UTC', 'Europe/Berlin') as a")
    here.run("database", "export", "db", "-o", file)
    here.shell("-e", "drop table t")
    here.run("database", "import", "db", file)
    assert here.shell("-Ne", "select a from t") == "2026-07-01 14:00:00"


@pytest.mark.parametrize(
    ("image", "option", "sleep", "sleepers"),
    [
        (_POSTGRES, "-Atc", "select pg_sleep(15)", "pg_stat_activity where wait_event = 'PgSleep'"),
        ("mariadb:1", "-Ne", "select sleep(15)", "information_schema.processlist where state = 'User sleep'"),
    ],
)
def test_an_interrupted_import_changes_nothing(
    cluster: Cluster, space: Space, tmp_path: Path, image: str, option: str, sleep: str, sleepers: str
) -> None:
    here = create(cluster, space, image)
    here.shell(option, "create table old as select 1 as a")
    (dump := tmp_path / "slow.sql").write_text(f"{sleep}; create table new (a int);")
    command = ["env", "--default-signal=INT", *here.command("database", "import", "db", str(dump), "--replace", "-y")]
    with cluster.inside(lambda: subprocess.Popen(command, stderr=subprocess.PIPE, text=True)) as client:
        count = f"select count(*) from {sleepers}"
        until("the server runs the dump", lambda: here.shell(option, count, admin=True) == "1", holds=bool)
        client.send_signal(signal.SIGINT)
        assert "The import is cancelled" in client.communicate()[1]
    scripts = "grep -l 'orchestr8impor[t]\\|IMPORT_SCRIP[T]' /proc/[0-9]*/cmdline | wc -l"
    until("the script has ended", lambda: here.run("exec", "deploy/db", "--", "sh", "-c", scripts), holds="0\n".__eq__)
    assert here.shell(option, "select a from old") == "1"


def test_valkey_shell_fails_with_a_redirected_command(cluster: Cluster, space: Space) -> None:
    shell = create(cluster, space, "valkey:1").command("database", "shell", "db")
    for commands, status in (("set a 'ERR or'\nget a\nping", "0"), ("incr a\nping", "1")):
        printed = cluster.lab.outside(["sh", "-c", 'echo "$0" | "$@"; echo $?', commands, *shell])
        assert printed.split()[-2:] == ["PONG", status]


def test_closing_a_shell_with_an_open_pager_does_not_crash_the_server(cluster: Cluster, space: Space) -> None:
    def has_pager() -> bool:
        while select.select([controller], [], [], 0)[0]:
            os.read(controller, 65536)
        return "less" in here.run("exec", "deploy/db", "--", "ps", "-o", "comm").split()

    here = create(cluster, space, _POSTGRES)
    here.shell("-c", "create unlogged table t as select generate_series(1, 500)")  # a crash empties it
    controller, terminal = os.openpty()
    try:
        command = here.command("database", "shell", "db", "--", "-c", "table t")
        with cluster.lab.popen_outside(command, stdin=terminal, stdout=terminal, stderr=subprocess.STDOUT) as shell:
            try:
                until("the pager is open", has_pager, holds=bool, seconds=90)
            finally:
                shell.kill()
        until("the pager has exited", has_pager, holds=lambda found: not found, seconds=90)
    finally:
        os.close(controller)
        os.close(terminal)
    assert here.shell("-Atc", "select count(*) from t") == "500"
