"""A PostgreSQL migration is undone with `rollback --with-data`, redone, and undone again after a plain rollback."""

from __future__ import annotations

import pytest

from tests.cluster.api import until
from tests.cluster.cluster import Cluster
from tests.cluster.data import postgres
from tests.cluster.lab.registry import WEB, WEB2
from tests.cluster.lab.segment import LabFailed
from tests.cluster.manifests import container, deployment, service
from tests.cluster.space import Object, Space
from tests.cluster.volumes.objects import claim

_LISTEN = "echo 'host all all all trust' >> /data/pg/pg_hba.conf; exec postgres -c listen_addresses='*'"
# The migration runs continuously, so the test fails if the new version ever reaches the old data.
_MIGRATE = "while :; do psql -h db -c 'alter table users drop column if exists email'; sleep 0.1; done"
_COLUMNS = "select string_agg(column_name, ',' order by 1) from information_schema.columns where table_name = 'users'"


def _database() -> Object:
    database = postgres.database("db", "data")
    command = database["spec"]["template"]["spec"]["containers"][0]["command"]
    command[-1] = command[-1].replace("exec postgres", _LISTEN)
    return database


def test_migration_is_undone_and_redone(cluster: Cluster, space: Space) -> None:
    def query(sql: str) -> str:
        return postgres.query(cluster, space, "db", sql)

    def app_images() -> set[str]:
        return {pod["spec"]["containers"][0]["image"] for pod in space.pods("app")}

    postgres.push_image(cluster)
    database = _database()
    client = database["spec"]["template"]["spec"]["containers"][0]["image"]
    space.create(claim("data", "256Mi", storageClassName="disk"), database)
    space.create(service("db", {"port": 5432}), deployment("app", replicas=1))
    query("create table users (name text, email text); insert into users values ('ann', 'ann@example.org')")
    space.live_pods("app", 1)

    environment = [{"name": "PGCONNECT_TIMEOUT", "value": "2"}]
    containers = [{"name": "web", "image": WEB2}, container(_MIGRATE, image=client, env=environment)]
    space.patch("Deployment", "app", {"spec": {"template": {"spec": {"containers": containers}}}})
    until("the migration has run", lambda: query(_COLUMNS), holds=lambda columns: columns == "name")
    query("insert into users values ('bob')")

    command = ["rollback", "deploy/app", "-n", space.name, "--with-data"]
    with pytest.raises(LabFailed, match="pvc/data is left as it is, because deployment/db also uses it"):
        cluster.cli(*command, "--yes")
    command += ["--include", "pvc/data"]
    plan = cluster.cli(*command, check=False)  # there is no terminal, so this only shows the plan
    assert "Claim data is restored from a snapshot. Its writes since" in plan
    assert "modified  pg/" in plan
    assert "while these restart: deployment/app, deployment/db." in plan
    assert query("select count(*) from users") == "2"

    output = cluster.cli(*command, "--yes", timeout_seconds=180)
    assert app_images() <= {WEB}
    assert query("select * from users") == "ann|ann@example.org"

    undo = output.partition("To undo this rollback: orchestr8 ")[2].splitlines()[0].split()
    cluster.cli(*undo, "--yes", timeout_seconds=180)
    assert query("select * from users order by name").split() == ["ann", "bob"]
    space.live_pods("app", 1)
    assert app_images() == {WEB2}

    cluster.cli("rollout", "undo", "deploy/app", "-n", space.name)
    points = cluster.cli("rollout", "history", "deploy/app", "-n", space.name).partition("RESTORE-POINT")[2]
    first, *later = points.splitlines()[1:]
    assert "(default)" in first and f"the change to {WEB2.rpartition('/')[2]}" in first and len(later) == 3
    cluster.cli(*command, "--yes", timeout_seconds=180)
    assert app_images() <= {WEB}
    assert query("select * from users") == "ann|ann@example.org"
