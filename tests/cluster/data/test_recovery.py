"""Tests of restoring a real PostgreSQL to any second. O8_RESTORES sets the number of random times."""

from __future__ import annotations

import datetime as dt
import json
import math
import os
import random
import re
import shlex
from collections.abc import Iterator

import pytest

from orchestr8.api.storage.backup_status import BACKUP_STATUS
from orchestr8.api.storage.volume import RESTORE_PENDING
from orchestr8.api.well_known import OUT_OF_SERVICE_TAINT
from tests.cluster.api import until
from tests.cluster.cluster import Cluster
from tests.cluster.data import database_images
from tests.cluster.data.database_images import NEW_POSTGRES, OLD_POSTGRES
from tests.cluster.data.databases import Databases
from tests.cluster.space import Space
from tests.cluster.space import space as new_space
from tests.cluster.volumes.objects import events, host, node_of, volume_of
from tests.support.backup.servers import Garage

RESTORES = int(os.environ.get("O8_RESTORES", "3"))
pytestmark = pytest.mark.slow
OLD_CLAIM, NEW_CLAIM = (f"db-postgres{each}" for each in (OLD_POSTGRES, NEW_POSTGRES))
_WRITE = """do $$ declare began timestamptz; begin for n in {0}..{0} + 39 loop
  insert into rows values (n); began := clock_timestamp(); commit;
  raise notice 'row % % %', n, extract(epoch from began), extract(epoch from clock_timestamp()); perform pg_sleep(0.1);
end loop; end $$"""


class Ledger(Databases):
    """A database, and a record outside it of the rows that were committed by each second."""

    def __init__(self, cluster: Cluster, space: Space) -> None:
        super().__init__(cluster, space)
        self.rows: list[int] = []
        self.rows_at: dict[int, list[int]] = {}
        self._written = 0
        image = database_images.push(cluster, f"postgres:{OLD_POSTGRES}")
        self.run("database", "create", "postgres", "db", "--size=512Mi", "--image", image)
        self.shell("-c", "create table rows (n int)")
        self.wait_for_base(OLD_CLAIM)

    def write(self) -> list[int]:
        """Write for a few seconds, and return those that did not begin during a commit."""
        printed = self.run("database", "shell", "db", "--", "-c", _WRITE.format(self._written))
        commits = [
            (int(n), float(began), float(done)) for n, began, done in re.findall(r"row (\d+) (\S+) (\S+)", printed)
        ]
        passed = range(math.ceil(commits[0][2]), math.ceil(commits[-1][1]))
        seconds = [each for each in passed if not any(began <= each <= done for _, began, done in commits)]
        self.rows_at |= {each: self.rows + [n for n, _, done in commits if done < each] for each in seconds}
        self.rows, self._written = self.rows + [n for n, _, _ in commits], self._written + len(commits)
        return seconds or self.write()

    def restore(self, second: int) -> str:
        printed = self.run("database", "restore", "db", "--at", text_of(second), "--yes")
        self.rows = self.rows_at[second]
        assert read_rows(self) == self.rows, text_of(second)
        return printed

    def status(self, claim: str) -> dict:
        return json.loads(volume_of(self.space, claim)["metadata"]["annotations"].get(BACKUP_STATUS, "{}"))

    def wait_for_base(self, claim: str) -> None:
        def has_base(status: dict) -> bool:
            return status.get("last", {}).get("at", "") >= status.get("archive", {}).get("baseDueAt", "9")

        until("the archive has its base", lambda: self.status(claim), holds=has_base, seconds=300)

    def lose_host_after_upload(self) -> str:
        """Nothing asks for this upload. The fingerprint has the time of the last write that it contains."""
        command = ("exec", "deploy/db", "--", "sh", "-c")
        now = int(self.run(*command, "date +%s; sleep 1; psql -qU app -c 'comment on table rows is $$ $$'"))
        until(
            "the WAL is uploaded",
            lambda: json.loads(self.run(*command, "cat /data/wal/position"))["fingerprint"],
            holds=lambda text: int(text.split()[1]) // 10**9 > now,
            seconds=120,
            step=5,
        )
        host(self.cluster, node := node_of(volume_of(self.space, OLD_CLAIM))).power_off()
        until(
            "it is lost", lambda: self.run("get", "node", node), holds=lambda it: "NotReady" in it, seconds=90, step=3
        )
        self.cluster.kubectl("taint", "node", node, f"{OUT_OF_SERVICE_TAINT}=:NoExecute")
        return node


def read_rows(database: Databases) -> list[int]:
    return json.loads(database.shell("-Atc", "select to_json(array(select n from rows order by n))"))


def text_of(second: int) -> str:
    return dt.datetime.fromtimestamp(second, dt.timezone(dt.timedelta(hours=2))).isoformat(" ")


@pytest.fixture
def space(cluster: Cluster, request: pytest.FixtureRequest) -> Iterator[Space]:
    """Yield a namespace for each test, because `database create` refuses a name whose data is in the trash."""
    with new_space(cluster.api, f"recovery-{request.node.name.split('_')[1]}") as namespace:
        yield namespace


@pytest.mark.usefixtures("s3")
def test_random_times_are_restored_across_restores_and_an_upgrade(cluster: Cluster, space: Space) -> None:
    db, rng = Ledger(cluster, space), random.Random(os.environ.get("O8_SEED", "0"))
    second, replaced = rng.choice(db.write()), db.rows
    undo = re.findall(r"To undo this restore: orchestr8 (.*)", db.restore(second))[0]
    assert not db.trash()  # the replaced data shares its blocks with the restored data
    db.run(*shlex.split(undo), "--yes")
    db.rows = replaced
    assert read_rows(db) == replaced
    db.restore(second)
    before_upgrade = db.write()
    until("the trial", lambda: events(space, OLD_CLAIM, "BackupVerified"), holds=bool, seconds=240)
    assert "replayed the archived WAL" in str(events(space, OLD_CLAIM, "BackupVerified"))
    image = database_images.push(cluster, f"postgres:{NEW_POSTGRES}")
    db.run("database", "upgrade", "db", f"--to={NEW_POSTGRES}", "--image", image)
    db.wait_for_base(NEW_CLAIM)
    after_upgrade = db.write()

    assert {OLD_CLAIM, NEW_CLAIM} <= set(db.run("database", "list-backups", "db").split())
    mismatch = db.run("volume", "restore", NEW_CLAIM, f"--from={space.name}/{OLD_CLAIM}", "--yes", check=False)
    assert f"from PostgreSQL {OLD_POSTGRES}" in mismatch
    try:
        db.run("clone", space.name, "yesterday", "--at", text_of(before_upgrade[0]))
        assert read_rows(Databases(cluster, Space(cluster.api, "yesterday"))) == db.rows_at[before_upgrade[0]]
    finally:
        db.run("delete", "namespace", "yesterday", check=False)
    for index in range(RESTORES - 1):
        db.restore(rng.choice((before_upgrade, after_upgrade, list(db.rows_at))[min(index, 2)]))
        db.write()
        if index % 10 == 9:  # a restore to the other version leaves a whole volume in the trash
            db.run("volume", "purge", "--all", "--yes")


def test_unreachable_target_leaves_a_gap_and_a_lost_host_loses_nothing(
    cluster: Cluster, space: Space, s3: Garage
) -> None:
    def has_dropped_a_segment() -> bool:
        db.shell(*["-c", "comment on table rows is ' '; select pg_switch_wal()", "-c", "checkpoint"] * 6, admin=True)
        query = "select last_archived_wal in (select pg_ls_dir('/data/wal')) from pg_stat_archiver"
        return db.shell("-Atc", query, admin=True) == "f"

    def wait_for(words: str, *command: str) -> None:
        until(
            words,
            lambda: db.run(*command, check=False),
            holds=lambda it: words in " ".join(it.split()),
            seconds=240,
            step=5,
        )

    db = Ledger(cluster, space)
    until("the trial", lambda: events(space, OLD_CLAIM, "BackupVerified"), holds=bool, seconds=240)
    wait_for("to now", "database", "list")
    s3.kill()
    before_gap = db.write()
    until("the spool is full", has_dropped_a_segment, holds=bool, seconds=300)
    in_gap = db.write()
    has_dropped_a_segment()
    wait_for("behind", "status")
    s3.start()
    wait_for("has a gap of", "status")
    refusal = " ".join(db.run("database", "restore", "db", "--at", text_of(in_gap[0]), "--yes", check=False).split())
    earlier, later = re.findall(r"--at '(.*?)'", refusal)
    assert text_of(before_gap[-1]) <= text_of(int(dt.datetime.fromisoformat(earlier).timestamp())) < text_of(in_gap[0])
    assert dt.datetime.fromisoformat(later).timestamp() > in_gap[0] and read_rows(db) == db.rows
    db.restore(before_gap[-1])

    for is_total_loss in (False, True):
        db.wait_for_base(OLD_CLAIM)
        db.write()
        node = db.lose_host_after_upload()
        try:
            if is_total_loss:  # `master init --restore --with-volumes` sets this mark
                name = volume_of(space, OLD_CLAIM)["metadata"]["name"]
                cluster.kubectl("annotate", "pv", name, f"{RESTORE_PENDING}=latest")
                until("it is restored", lambda: node_of(volume_of(space, OLD_CLAIM)), holds=node.__ne__, seconds=240)
            else:
                db.run("database", "restore", "db", "--yes")
            assert read_rows(db) == db.rows
        finally:
            cluster.kubectl("taint", "node", node, f"{OUT_OF_SERVICE_TAINT}-")
            cluster.repair()
