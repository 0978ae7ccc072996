"""Managed databases on volumes without snapshots are backed up under load, and restore to a consistent state."""

from __future__ import annotations

import contextlib
import functools
import json
import re
from collections.abc import Iterator
from pathlib import Path
from typing import NamedTuple

import pytest

from orchestr8.api.storage import backup_policy
from tests.cluster.api import until
from tests.cluster.cluster import Cluster
from tests.cluster.data import database_images
from tests.cluster.data.databases import Databases
from tests.cluster.data.pauses import watching_pauses
from tests.cluster.lab.host import Host
from tests.cluster.manifests import container, deployment
from tests.cluster.space import Space, space
from tests.cluster.volumes.objects import claim, events, mount, of_claim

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
        rf"echo $(printf 'multi\nllen entries\nget counter\nexec\n' | {_VALKEY} | tail -n 2)",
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


class LoadedDatabase(Databases):
    """The database ``db``, into which a process of its container keeps writing."""

    def __init__(self, cluster: Cluster, namespace: Space, engine: str, storage_class: str) -> None:
        super().__init__(cluster, namespace)
        self.ledger = LEDGERS[engine]
        image = database_images.push(cluster, self.ledger.image)
        self.run(
            "database", "create", engine, "db", "--size=512Mi", f"--image={image}", f"--storage-class={storage_class}"
        )
        (self.claim,) = (each["metadata"]["name"] for each in namespace.objects("PersistentVolumeClaim"))
        (self.pod,) = namespace.objects("Pod")
        self.execute(self.ledger.create)
        self.start_writing()

    def execute(self, script: str, *, check: bool = True) -> str:
        return self.run("exec", "deploy/db", "--", "sh", "-ec", script, check=check).strip()

    def start_writing(self) -> None:
        self.execute(f"(while :; do {self.ledger.transfer}; done) </dev/null >/dev/null 2>&1 &")

    def wait_for_rows(self, count: int) -> int:
        """Return the number of rows once it is above ``count``, and check that the counter agrees."""
        rows, counter = until(f"over {count} rows", self._totals, holds=lambda it: it and it[0] > count, seconds=120)
        assert rows == counter
        return rows

    def back_up(self) -> str:
        assert "warning" not in self.run("volume", "backup", self.claim)
        backup = json.loads(self.run("volume", "list-backups", self.claim, "-o", "json"))["backups"][-1]
        assert not backup["isLiveCopy"] and not backup["changed"]
        return backup["id"]

    def events(self, reason: str) -> str:
        return str(events(self.space, self.claim, reason))

    def wait_for_event(self, reason: str, words: str) -> None:
        until(words, lambda: self.events(reason), holds=lambda it: words in it, seconds=240)

    def copies(self) -> list[str]:
        """Return the temporary copies on the node, also those in containers that have stopped."""
        script = 'ls -d "$1"/tmp/orchestr8-backup/*'
        return self.node.run(["sh", "-c", script, "sh", self._layer], check=False).stdout.split()

    @property
    def node(self) -> Host:
        return self.cluster.lab[self.pod["spec"]["nodeName"]]

    @functools.cached_property
    def _layer(self) -> str:
        container_id = self.pod["status"]["containerStatuses"][0]["containerID"].rpartition("/")[2]
        return self.node.run(["podman", "inspect", "-f={{.GraphDriver.Data.UpperDir}}", container_id]).stdout.strip()

    def _totals(self) -> list[int]:
        match = re.fullmatch(r"(\d+) (\d+)", self.execute(self.ledger.totals, check=False))
        return [int(each) for each in match.groups()] if match else []


@pytest.mark.usefixtures("_classes")
@pytest.mark.parametrize(
    ("engine", "storage_class"), [("postgres", "nas"), ("mariadb", "local"), ("valkey", "ext4"), ("postgres", "csi")]
)
def test_backup_under_load_pauses_nothing_and_restores_every_write(
    cluster: Cluster, engine: str, storage_class: str, request: pytest.FixtureRequest
) -> None:
    if storage_class == "csi":
        on_w2 = {"matchExpressions": [{"key": "kubernetes.io/hostname", "operator": "In", "values": ["w2"]}]}
        request.getfixturevalue("storage").create_volume(
            "ledger",
            {"fsType": "ext4"},  # which lets the pod's fsGroup apply
            storageClassName="csi",
            accessModes=["ReadWriteOncePod"],
            capacity={"storage": "512Mi"},
            nodeAffinity={"required": {"nodeSelectorTerms": [on_w2]}},
        )
    with space(cluster.api, f"ledger-{storage_class}") as namespace:
        database = LoadedDatabase(cluster, namespace, engine, storage_class)
        main = container("while sleep 0.1; do date >>/other/log; done", volumeMounts=[mount("other", "/other")])
        selector = {"kubernetes.io/hostname": database.pod["spec"]["nodeName"]}
        other = claim("other")
        other["metadata"]["annotations"] = {backup_policy.ENABLED: "false"}
        blog = deployment("blog", replicas=1, containers=[main], volumes=[of_claim("other")], nodeSelector=selector)
        namespace.create(other, blog)
        (neighbour,) = namespace.live_pods("blog", 1)
        database.execute("echo kept >/data/.dump")  # as a claim's backup command would

        with watching_pauses(cluster, database.pod, neighbour) as pauses:
            request.getfixturevalue("backup_target")
            database.wait_for_event("BackupVerified", "started on it and read its data")  # of the scheduled backup
            before = database.wait_for_rows(1_000)
            backup = database.back_up()
        assert pauses == [[], []], database.events("BackupModeUnavailable")
        assert "backup mode" in database.events("BackedUp") and "snapshot" not in database.events("BackedUp")
        assert database.copies() == []
        after = database.wait_for_rows(database.wait_for_rows(before))

        if storage_class == "csi":  # such a volume is restored only while no pod uses it
            database.run("scale", "deploy/db", "--replicas=0")
            until("the server has stopped", lambda: len(namespace.objects("Pod")), holds=(1).__eq__, seconds=120)
        database.run("volume", "restore", database.claim, f"--from={backup}", "--yes")
        database.run("scale", "deploy/db", "--replicas=1")
        restored = database.wait_for_rows(0)
        assert before <= restored < after and database.execute("cat /data/.dump") == "kept"

        database.start_writing()  # a restored copy can be copied again
        before = database.wait_for_rows(restored)
        database.back_up()
        database.run("database", "restore", "db", "--yes")
        assert database.wait_for_rows(0) >= before
        assert "snapshot" not in database.events("BackedUp")


@pytest.mark.usefixtures("_classes")
def test_interrupted_backup_mode_ends_and_leaves_nothing(cluster: Cluster, request: pytest.FixtureRequest) -> None:
    def is_copying() -> bool:
        return any(_is_program(each, b"pg_basebackup") for each in database.node.processes())

    def wait_for_copying(wanted: bool) -> None:
        def state() -> set[bool]:
            return {is_copying(), bool(database.copies())}

        until(f"copying is {wanted}", state, holds={wanted}.__eq__, seconds=180)

    with space(cluster.api, "interrupted") as namespace:
        database = LoadedDatabase(cluster, namespace, "postgres", "nas")
        node = database.pod["spec"]["nodeName"]
        # Without its checkpointer, the server stays at the start of its backup mode.
        database.execute("kill -STOP $(ps | awk '/[c]heckpointer/ { print $1 }')")
        request.getfixturevalue("backup_target")
        for host, role in ((node, "worker"), ("m1", "master")):
            wait_for_copying(True)
            cluster.kill(host, role)
            wait_for_copying(False)
            cluster.repair()

        wait_for_copying(True)
        database.execute("kill -KILL $(head -n 1 /data/postgres/postmaster.pid)", check=False)
        wait_for_copying(False)
        database.wait_for_event("BackupModeUnavailable", "did not finish")
        assert "backup mode" not in database.events("BackedUp")

        restarted = database.wait_for_rows(0)
        database.start_writing()
        before = database.wait_for_rows(restarted)
        database.back_up()
        assert "backup mode" in database.events("BackedUp")
        assert database.execute(f"{_PSQL} -c 'select count(*) from pg_replication_slots'") == "0"
        database.wait_for_rows(database.wait_for_rows(before))  # the backup is now in the past
        try:
            database.run("clone", namespace.name, "earlier", "--at=1s ago")
            copy = Databases(cluster, Space(cluster.api, "earlier"))
            rows, counter = map(int, copy.shell("-At", "-d", "postgres", "-c", _TOTALS, admin=True).split())
            assert before <= rows == counter
        finally:
            database.run("delete", "namespace", "earlier", check=False)

        database.execute("sed -i /replication/d /data/postgres/pg_hba.conf; pg_ctl reload")
        before = database.wait_for_rows(before)
        with watching_pauses(cluster, namespace.get("Pod", database.pod["metadata"]["name"])) as (pauses,):
            backup = database.back_up()
        assert pauses
        database.run("volume", "restore", database.claim, f"--from={backup}", "--yes")
        assert database.wait_for_rows(0) >= before


def _is_program(pid: int, name: bytes) -> bool:
    with contextlib.suppress(OSError):
        return Path(f"/proc/{pid}/cmdline").read_bytes().startswith(name)
    return False
