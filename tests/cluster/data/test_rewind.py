"""An editor destroys an application with PostgreSQL and files, and one command brings it back to the second.

O8_MISTAKES sets the number of random commands.
"""

from __future__ import annotations

import datetime as dt
import itertools
import json
import os
import re
import shlex
from random import Random

import pytest

from orchestr8.api.storage.backup_status import BACKUP_STATUS
from tests.cluster.api import until
from tests.cluster.cluster import Cluster
from tests.cluster.data import database_images
from tests.cluster.data.databases import Databases
from tests.cluster.lab.registry import WEB, WEB2
from tests.cluster.space import Space
from tests.cluster.volumes.objects import node_of, volume_of
from tests.support.seeds import FIRST_SEED
from tests.support.vandal import RECORDED, destructive_commands, record_of

pytestmark = pytest.mark.slow
CLAIMS = FILES, DATABASE = "shop-data", f"db-postgres{database_images.OLD_POSTGRES}"


@pytest.mark.usefixtures("s3")
def test_destroyed_application_returns_and_a_rewind_is_undone(cluster: Cluster, space: Space) -> None:
    def run(line: str, check: bool = True) -> str:
        return here.run(*shlex.split(line), check=check)

    def has_base() -> bool:
        status = json.loads(volume_of(space, DATABASE)["metadata"]["annotations"].get(BACKUP_STATUS, "{}"))
        return "verified" in status and status["last"]["at"] >= status.get("archive", {}).get("baseDueAt", "9")

    def first_event(reason: str, prefix: str) -> int:
        """The output cannot show the order, because it omits most steps that take less than a second."""
        events = (each for each in space.objects("Event") if each["involvedObject"]["name"].startswith(prefix))
        return min(int(each["metadata"]["resourceVersion"]) for each in events if each["reason"] == reason)

    def read_data() -> tuple[str, str]:
        return here.shell("-Atc", "select array_agg(n order by n) from orders"), run("exec app/shop -- cat /data/file")

    here, image = Databases(cluster, space), database_images.push(cluster, f"postgres:{database_images.OLD_POSTGRES}")
    run(f"database create postgres db --size 512Mi --image {image}")
    run("create secret generic keys --from-literal KEY=good")
    run("create rolebinding jo --clusterrole edit --user jo")
    run(
        f"deploy --name shop --image {WEB} --port 8080 --volume /data:64Mi --storage-class disk "
        "--database db --env-from keys"
    )
    until("the archive has its base", has_base, holds=bool, seconds=400, step=2)
    run("exec app/shop -- sh -c 'printf good > /data/file'")
    volume = volume_of(space, FILES)
    cluster.kubectl("annotate", "pv", volume["metadata"]["name"], "snapshot=due")  # instead of waiting five minutes
    search = ["sh", "-c", 'cat "$1"/../../snapshot-periodic-*/*/file', "sh", volume["spec"]["local"]["path"]]
    until(
        "a snapshot has the file",
        lambda: cluster.lab[node_of(volume)].run(search, check=False).stdout,
        holds=bool,
        step=2,
    )
    record = record_of(run(RECORDED))
    statements = (
        "create table orders as select 1 as n",
        "select 'second', ceil(extract(epoch from clock_timestamp())), pg_sleep(1.1)",
        "insert into orders values (2)",
    )
    printed = here.run("database", "shell", "db", "--", "-At", *(f"--command={each}" for each in statements))
    at = dt.datetime.fromtimestamp(int(re.search(r"second\|(\d+)", printed)[1]), dt.UTC).isoformat()
    run("exec app/shop -- sh -c 'printf later > /data/file'")

    output = " ".join(run(f"rollback app/shop --at {at} --yes").split())
    assert "PostgreSQL's archive" in output and read_data() == ("{1}", "good")
    assert first_event("Started", "rewind-") < first_event("Killing", "db-") and "in advance" not in output
    run(re.search(r"To undo this rewind: orchestr8 (.*? rewind-\S+)", output)[1] + " --yes")
    assert read_data() == ("{1,2}", "later")

    others = (
        "database shell db -- -c 'drop table orders'",
        "exec app/shop -- rm /data/file",
        f"set image deploy/shop *={WEB2}",
    )
    mistakes = destructive_commands(Random(FIRST_SEED), CLAIMS, others[1:])
    deletions = ("delete app/shop", "delete deploy,secret,svc,pvc --all")
    for line in (*others, *itertools.islice(mistakes, int(os.environ.get("O8_MISTAKES", "8"))), *deletions):
        run(f"--as jo {line}", check=line in (others[0], deletions[1]))
    until(
        "the volumes are gone",
        lambda: str(cluster.api.items("/api/v1/persistentvolumes")),
        holds=lambda it: f"'{space.name}'" not in it,
        seconds=120,
        step=1,
    )
    run(f"rollback app/shop --at {at} --yes")
    assert read_data() == ("{1}", "good")
    found = record_of(run(RECORDED))
    assert {name: found.get(name) for name in record} == record
