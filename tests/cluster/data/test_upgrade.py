"""Tests of `orchestr8 database upgrade` from Debian's PostgreSQL to conda-forge's, while a client writes."""

from __future__ import annotations

import re
import subprocess
from collections.abc import Iterator
from contextlib import contextmanager

import pytest

from tests.cluster.api import is_ready, until
from tests.cluster.cluster import Cluster
from tests.cluster.data import database_images
from tests.cluster.data.database_images import NEW_POSTGRES, OLD_POSTGRES
from tests.cluster.data.databases import Databases
from tests.cluster.space import Object, Space

pytestmark = pytest.mark.slow

OLD_CLAIM, NEW_CLAIM = f"db-postgres{OLD_POSTGRES}", f"db-postgres{NEW_POSTGRES}"
# psql prints a token once its row is committed. It keeps its connection, which must not delay the server's shutdown.
_WRITE = r"""trap exit TERM
while :; do
  printf '%s\n' 'insert into notes default values returning token \watch 0.1' | psql -At "$DATABASE_URL"
  sleep 1
done"""
_SCHEMA = r"""create extension citext;
create table notes (id serial primary key, token uuid default gen_random_uuid());
create table "odd ""name" (b citext, at timestamptz default now(), f float8 default 0.1);
create table child (c json) inherits ("odd ""name");
alter table "odd ""name" add column late bytea default '\xff00';
insert into child (b, c) values (E'Gr\u00fc\nCREATE ROLE postgres;', '"\u0000"');
select lo_from_bytea(0, 'large');
create function is_new() returns bool immutable language sql
  as $$ select current_setting('server_version_num')::int >= 180000 $$"""
_OPENING = 5
_SLOW_ROW = "create table slow (x int check (not is_new() or pg_sleep({}) is not null)); insert into slow values (1)"


class Shop(Databases):
    """A database with a client that keeps writing."""

    def __init__(self, cluster: Cluster, space: Space) -> None:
        super().__init__(cluster, space)
        old, new = (database_images.push(cluster, f"postgres:{each}") for each in (OLD_POSTGRES, NEW_POSTGRES))
        self.upgrade = ("database", "upgrade", "db", f"--to={NEW_POSTGRES}", f"--image={new}")
        self.run("database", "create", "postgres", "db", "--size=512Mi", f"--image={old}")
        self.sql(_SCHEMA)
        url = {"name": "DATABASE_URL", "valueFrom": {"secretKeyRef": {"name": "db", "key": "DATABASE_URL"}}}
        container = {"name": "main", "image": old, "command": ["sh", "-c", _WRITE], "env": [url]}
        spec = {"containers": [container], "terminationGracePeriodSeconds": 1}
        space.create({"apiVersion": "v1", "kind": "Pod", "metadata": {"name": "writer"}, "spec": spec})
        space.pod_when("writer", "runs", is_ready, seconds=120)
        until("the client writes", self.acknowledged, holds=bool, seconds=120)

    def sql(self, text: str, *, admin: bool = False) -> str:
        return self.shell("-Atc", text, admin=admin)

    def acknowledged(self) -> set[str]:
        log = self.cluster.kubectl("logs", "writer", "-n", self.space.name)
        return set(re.findall(r"^[0-9a-f-]{36}$", log, re.MULTILINE))

    def lost_rows(self) -> set[str]:
        return self.acknowledged() - set(self.sql("select string_agg(token::text, ' ') from notes").split())

    def check_serves(self, version: int) -> None:
        """Check that this version accepts the client's writes and has all of them, and that nothing is left over."""
        before = self.acknowledged()
        until("the client writes again", self.acknowledged, holds=lambda tokens: tokens > before, seconds=120)
        assert self.lost_rows() == set()
        assert self.sql("show server_version").startswith(f"{version}.")
        until(
            "only the database's claim is left",
            lambda: [each["metadata"]["name"] for each in self.space.objects("PersistentVolumeClaim")],
            holds=[f"db-postgres{version}"].__eq__,
        )

    def fail_upgrade(self, reason: str) -> None:
        printed = " ".join(self.run(*self.upgrade, check=False).split())
        assert reason in printed and f"PostgreSQL {OLD_POSTGRES} is serving, with all of its data" in printed, printed
        self.check_serves(OLD_POSTGRES)

    @contextmanager
    def copying(self) -> Iterator[tuple[subprocess.Popen[str], str]]:
        """Start an upgrade, and yield its command and the operation's name once the copy runs."""
        options = {"stdout": subprocess.PIPE, "stderr": subprocess.STDOUT, "text": True}
        with self.cluster.lab.popen_outside(self.command(*self.upgrade), **options) as process:
            try:
                (pod,) = until(
                    "the copy runs",
                    lambda: [each for each in self.space.objects("Pod") if "-copy-" in each["metadata"]["name"]],
                    holds=lambda pods: [each["status"]["phase"] for each in pods] == ["Running"],
                    seconds=240,
                )
                yield process, pod["metadata"]["ownerReferences"][0]["name"]
            finally:
                process.kill()


def _is_final(status: Object) -> bool:
    """Return whether the upgrade has reached its last stage, or has ended."""
    return (status.get("state") or {"stage": _OPENING}).get("stage") == _OPENING


def test_failures_and_a_new_leader_lose_no_acknowledged_row(cluster: Cluster, space: Space) -> None:
    def server() -> list[str]:
        return [each["metadata"]["uid"] for each in space.objects("Pod") if "labels" in each["metadata"]]

    def restart_leader() -> None:
        cluster.kill(leader := cluster.leader(), "master")
        cluster.start_master(leader)

    shop = Shop(cluster, space)
    first = server()
    shop.sql("create extension pgcrypto")
    shop.fail_upgrade("the image lacks the extension pgcrypto")
    assert server() == first

    shop.sql("drop extension pgcrypto")
    shop.sql("alter system set shared_preload_libraries = pgcrypto", admin=True)
    shop.fail_upgrade('could not access file "pgcrypto"')
    assert server() == first
    shop.sql("alter system reset shared_preload_libraries", admin=True)

    # On the new server, this constraint changes a row that has been copied, which only the comparison can notice.
    shop.sql(
        """create table differs as select false as x;
        create function change() returns bool language sql
          as $$ update public.differs set x = public.is_new() returning true $$;
        create table later (x int check (change())); insert into later values (1)"""
    )
    shop.fail_upgrade("the copy differs from the original: table app.public.differs: 1 rows")

    shop.sql(f"drop table differs, later; {_SLOW_ROW.format(600)}")
    with shop.copying() as (process, operation):
        shop.run("rollout", "cancel", operation)
        assert "was cancelled" in process.communicate(timeout=120)[0]
    shop.check_serves(OLD_POSTGRES)

    # This setting is carried over, so the new server fails only after the Deployment has been switched.
    shop.sql("drop table slow")
    shop.sql("alter system set unix_socket_group = postgres", admin=True)
    shop.fail_upgrade('group "postgres" does not exist')
    assert NEW_CLAIM not in shop.trash()

    shop.sql("alter system reset unix_socket_group", admin=True)
    shop.sql(_SLOW_ROW.format(5))
    shop.sql('create database "other db"')
    shop.sql("alter system set work_mem = '5MB'", admin=True)
    with shop.copying() as (process, operation):
        restart_leader()
        path = f"/apis/ops.orchestr8.io/v1/namespaces/{space.name}/operations/{operation}"
        until("clients are being admitted", lambda: cluster.api.get(path)["status"], holds=_is_final, seconds=300)
        cluster.api.request("PATCH", path, {"spec": {"cancel": True}}, media_type="application/merge-patch+json")
        restart_leader()  # neither this nor the cancellation may bring the old version back
        printed = process.communicate(timeout=400)[0]
    assert process.returncode == 0 and f"db runs PostgreSQL {NEW_POSTGRES}" in printed, printed
    cluster.repair()
    shop.check_serves(NEW_POSTGRES)
    assert (
        shop.sql("select current_setting('work_mem'), count(*) from pg_database where datname = 'other db'") == "5MB|1"
    )
    assert "orchestr8.io/backup" not in space.get("PersistentVolumeClaim", NEW_CLAIM)["metadata"]["annotations"]
    until("the old data is in the trash", lambda: OLD_CLAIM in shop.trash(), holds=bool)
    assert "already runs" in shop.run(*shop.upgrade)

    shop.sql("delete from notes where id = 1")
    assert len(shop.lost_rows()) == 1  # the checker notices a lost row

    assert f"orchestr8 revert pvc/{OLD_CLAIM}" in " ".join(
        shop.run("rollout", "undo", "deploy/db", check=False).split()
    )
    shop.run("revert", f"pvc/{OLD_CLAIM}", "--yes")
    shop.run("rollout", "undo", "deploy/db", "--wait")
    assert shop.sql("show server_version").startswith(f"{OLD_POSTGRES}.")
    assert f"orchestr8 delete pvc/{NEW_CLAIM}" in " ".join(shop.run(*shop.upgrade, check=False).split())
