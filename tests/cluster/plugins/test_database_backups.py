"""Managed databases on volumes without snapshots are backed up under load, and restore to a consistent state."""

from __future__ import annotations

import json
import re
from collections.abc import Iterator
from typing import NamedTuple

import pytest

from tests.cluster.api import until
from tests.cluster.cluster import Cluster
from tests.cluster.data import database_images
from tests.cluster.data.databases import Databases
from tests.cluster.space import space

pytestmark = pytest.mark.slow


class Ledger(NamedTuple):
    """Shell commands for the server's container. Each ``transfer`` adds a row and counts it in another place.

    ``totals`` prints the number of rows and the counter. The servers flush, switch or rewrite their logs all the time.
    """

    image: str
    create: str
    transfer: str
    totals: str


_TABLES = "create table entries (note text); create table counter (n int); insert into counter values (0);"
_TRANSFER = "begin; insert into entries values (repeat('x', 500)); update counter set n = n + 1; commit;"
_TOTALS = "select concat((select count(*) from entries), ' ', n) from counter"
_PSQL, _MARIADB = "psql -U postgres -qAt", 'mariadb -S /tmp/mariadb.sock -u "$(id -un)" -N app'
_VALKEY = "REDISCLI_AUTH=$DATABASE_PASSWORD valkey-cli"
LEDGERS = {
    "postgres": Ledger(
        f"postgres:{database_images.OLD_POSTGRES}",
        f'{_PSQL} -c "{_TABLES}"',
        f'(yes "{_TRANSFER}" | head -n 200; echo "checkpoint;") | {_PSQL}',
        f'{_PSQL} -c "{_TOTALS}"',
    ),
    "mariadb": Ledger(
        "mariadb:1",
        f'{_MARIADB} -e "{_TABLES} set global innodb_max_dirty_pages_pct = 0"',
        f'yes "{_TRANSFER}" | head -n 200 | {_MARIADB}',
        f'{_MARIADB} -e "{_TOTALS}"',
    ),
    "valkey": Ledger(
        "valkey:1",
        f"{_VALKEY} set counter 0",
        rf"(for n in $(seq 200); do printf 'multi\nrpush entries x\nincr counter\nexec\n'; done; echo bgrewriteaof)"
        f" | {_VALKEY}",
        f"echo $({_VALKEY} llen entries) $({_VALKEY} get counter)",
    ),
}


@pytest.fixture(scope="module")
def _classes(plugin_cluster: Cluster, export: object) -> Iterator[None]:
    path = "/apis/storage.k8s.io/v1/storageclasses"
    fields = {"provisioner": "orchestr8.io/disk", "parameters": {"fsType": "ext4"}, "metadata": {"name": "ext4"}}
    kind = {"apiVersion": "storage.k8s.io/v1", "kind": "StorageClass", "volumeBindingMode": "WaitForFirstConsumer"}
    plugin_cluster.api.request("POST", path, kind | fields)
    yield
    plugin_cluster.api.request("DELETE", f"{path}/ext4")


@pytest.mark.usefixtures("_classes")
@pytest.mark.parametrize(("engine", "storage_class"), [("postgres", "nas"), ("mariadb", "local"), ("valkey", "ext4")])
def test_backup_under_load_restores_to_a_consistent_database(
    cluster: Cluster, engine: str, storage_class: str, request: pytest.FixtureRequest
) -> None:
    def run(script: str, *, check: bool = True) -> str:
        return here.run("exec", "deploy/db", "--", "sh", "-ec", script, check=check)

    def read_totals() -> list[int]:
        """Return nothing while a scheduled backup pauses the container, which then refuses commands."""
        match = re.fullmatch(r"(\d+) (\d+)", run(ledger.totals, check=False).strip())
        return [int(each) for each in match.groups()] if match else []

    def wait_for_rows(count: int) -> list[int]:
        return until(f"it has over {count} rows", read_totals, holds=lambda it: it and it[0] > count, seconds=120)

    ledger = LEDGERS[engine]
    with space(cluster.api, f"ledger-{engine}") as namespace:
        here, image = Databases(cluster, namespace), database_images.push(cluster, ledger.image)
        here.run(
            "database", "create", engine, "db", "--size=512Mi", f"--image={image}", f"--storage-class={storage_class}"
        )
        (claim,) = (
            name
            for each in namespace.objects("PersistentVolumeClaim")
            if "trial" not in (name := each["metadata"]["name"])
        )
        run(f"{ledger.create}; (while :; do {ledger.transfer}; done) </dev/null >/dev/null 2>&1 &")
        before, _ = wait_for_rows(1_000)

        request.getfixturevalue("backup_target")
        assert "warning" not in here.run("volume", "backup", claim)
        backup = json.loads(here.run("volume", "list-backups", claim, "-o", "json"))["backups"][-1]
        assert not backup["isLiveCopy"] and not backup["changed"]
        after, _ = wait_for_rows(wait_for_rows(before)[0])

        here.run("volume", "restore", claim, f"--from={backup['id']}", "--yes")
        rows, counter = wait_for_rows(0)
        assert before <= rows == counter < after
