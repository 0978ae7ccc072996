"""Tests of `orchestr8 database` with real servers."""

from __future__ import annotations

import base64
import datetime as dt
import time
from typing import NamedTuple

import pytest

from tests.cluster.api import until
from tests.cluster.cluster import Cluster
from tests.cluster.data import database_images
from tests.cluster.data.databases import Databases
from tests.cluster.space import Space
from tests.cluster.volumes.objects import events

pytestmark = pytest.mark.slow


class Dialect(NamedTuple):
    """``write`` and ``read`` are arguments of the shell. ``remote`` reads through the Service, given the password."""

    image: str
    claim: str
    write: tuple[str, ...]
    read: tuple[str, ...]
    remote: str


_CREATE, _SELECT = "create table notes (note text); insert into notes values ('kept')", "select note from notes"
DIALECTS = {
    "postgres": Dialect(
        f"postgres:{database_images.OLD_POSTGRES}",
        f"db-postgres{database_images.OLD_POSTGRES}",
        ("-c", _CREATE),
        ("-Atc", _SELECT),
        f"psql postgresql://app:$1@db/app -Atc '{_SELECT}'",
    ),
    "mariadb": Dialect(
        "mariadb:1", "db-mariadb", ("-e", _CREATE), ("-Ne", _SELECT), f"mariadb -h db -u app -p$1 app -Ne '{_SELECT}'"
    ),
    "valkey": Dialect(
        "valkey:1",
        "db-valkey",
        ("set", "note", "kept"),
        ("get", "note"),
        "valkey-cli -u redis://default:$1@db get note",
    ),
}


@pytest.mark.parametrize("engine", DIALECTS)
def test_data_is_backed_up_and_gets_the_current_password(
    cluster: Cluster, space: Space, engine: str, request: pytest.FixtureRequest
) -> None:
    def password() -> str:
        return base64.b64decode(space.get("Secret", "db")["data"]["DATABASE_PASSWORD"]).decode()

    def read_remotely(secret: str) -> str:
        return here.run("exec", "deploy/db", "--", "sh", "-c", dialect.remote, "sh", secret, check=False)

    def wait_for_trial(reason: str, words: str) -> None:
        until(words, lambda: events(space, dialect.claim, reason), holds=lambda it: words in str(it), seconds=240)

    here, dialect = Databases(cluster, space), DIALECTS[engine]
    cluster.cli("label", "namespace", space.name, "pod-security.kubernetes.io/enforce=restricted")
    create = (
        "database",
        "create",
        engine,
        "db",
        "--size=512Mi",
        "--image",
        database_images.push(cluster, dialect.image),
    )
    assert "NOT backed up" in here.run(*create)
    here.shell(*dialect.write)
    first = password()
    assert here.run(*create).count(" unchanged") == 5 and password() == first
    assert f"Ready    {dialect.claim}" in here.run("database", "list")
    until("the Service answers", lambda: read_remotely(first), holds=lambda text: "kept" in text)

    if engine == "postgres":  # restic reads this backup back without an error
        here.shell("-c", "create table broken as select 1; checkpoint", admin=True)
        file = here.shell("-Atc", "select pg_relation_filepath('broken')")
        here.run("exec", "deploy/db", "--", "rm", f"/data/postgres/{file}")
    request.getfixturevalue("s3")  # the first backup follows by itself
    if engine == "postgres":
        wait_for_trial("BackupVerificationFailed", "PostgreSQL cannot read the restored data")
        here.shell("-c", "drop table broken", admin=True)
        here.run("volume", "backup", dialect.claim)
    wait_for_trial("BackupVerified", "started on it and read its data")
    assert [each["metadata"]["name"] for each in space.objects("PersistentVolumeClaim")] == [dialect.claim]
    assert f"{dialect.claim}-trial" not in here.trash()

    if engine == "postgres":
        here.run("volume", "restore", dialect.claim, "--from=latest", "--yes")  # the server starts as after a crash
        assert here.shell(*dialect.read) == "kept"
        assert "goes to the trash" in here.run("database", "delete", "db", "--yes")
        until("the data is in the trash", here.trash, holds=lambda text: dialect.claim in text)
        assert "would start empty" in here.run(*create, check=False)
        assert f"--version {database_images.OLD_POSTGRES} --deleted-data" in here.run(*create[:4], check=False)
        here.run(*create, "--deleted-data=restore")
    else:  # the same effect, at less cost
        snapshot = {"apiVersion": "snapshot.storage.k8s.io/v1", "kind": "VolumeSnapshot", "metadata": {"name": "s"}}
        path = f"/apis/{snapshot['apiVersion']}/namespaces/{space.name}/volumesnapshots"
        cluster.api.request("POST", path, snapshot | {"spec": {"source": {"persistentVolumeClaimName": dialect.claim}}})
        here.run("wait", "volumesnapshot/s", "--for=jsonpath={.status.readyToUse}=true", "--timeout=5m")
        second = int(time.time()) + 1  # an earlier second could select a periodic snapshot from before the write
        until("that second has passed", time.time, holds=lambda now: now > second)
        restore = ("database", "restore", "db", f"--at={dt.datetime.fromtimestamp(second, dt.UTC)}")
        assert "snapshot" in here.run(*restore, "--yes")
        space.patch("Secret", "db", {"stringData": {"DATABASE_PASSWORD": "changed"}})
        space.delete("Pod", space.objects("Pod")[0]["metadata"]["name"])
    assert here.shell(*dialect.read) == "kept" and password() != first
    until("the new password works", lambda: read_remotely(password()), holds=lambda text: "kept" in text)
    assert "kept" not in read_remotely(first)
