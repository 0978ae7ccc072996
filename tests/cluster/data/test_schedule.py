"""Scheduled and manual backups of a claim to a real S3 server, while the leader and the volume's node are killed."""

from __future__ import annotations

import json
import time
from concurrent.futures import ThreadPoolExecutor
from pathlib import Path
from typing import Any

import pytest

from orchestr8.api.storage.backup_policy import COMMAND, RETENTION, SCHEDULE
from orchestr8.api.storage.backup_status import BACKUP_STATUS
from tests.cluster.api import until
from tests.cluster.cluster import Cluster
from tests.cluster.lab import Host
from tests.cluster.lab.segment import LabFailed
from tests.cluster.space import Space
from tests.cluster.volumes.objects import claim, event_when, inside, node_of, runs, user, volume_of
from tests.support.backup.servers import RESTIC, Garage

pytestmark = pytest.mark.slow


def block_pruning(node: Host, namespace: str) -> None:
    """Reject the node's requests to delete an index, which restic sends halfway through a prune."""
    offset_bits = 8 * len(f"DELETE /backups/home/volumes/{namespace}/data/")
    match = f"meta l4proto tcp @ih,0,48 0x{b'DELETE'.hex()} @ih,{offset_bits},40 0x{b'index'.hex()}"
    chain = f"chain out {{ type filter hook output priority 0; {match} counter reject with tcp reset; }}"
    node.run(["nft", "-f", "-"], input=f"table inet prune\ndelete table inet prune\ntable inet prune {{ {chain}; }}\n")


class Backups:
    """The backups of the claim ``data``."""

    def __init__(self, cluster: Cluster, space: Space) -> None:
        self._cluster, self._space = cluster, space

    def volume(self, *words: str) -> str:
        return self._cluster.cli("volume", *words, "-n", self._space.name, timeout_seconds=180)

    def annotate(self, name: str, value: str) -> None:
        self._space.patch("PersistentVolumeClaim", "data", {"metadata": {"annotations": {name: value}}})

    def status(self) -> Any:
        return json.loads(volume_of(self._space, "data")["metadata"]["annotations"].get(BACKUP_STATUS, "{}"))

    def ids(self) -> list[str]:
        return [each["id"] for each in json.loads(self.volume("list-backups", "data", "-o", "json"))["backups"]]

    def make_due(self) -> None:
        """Move the last failure into the past, so that the leader retries without its usual delay."""
        aged = json.dumps({**self.status(), "failure": {"at": "2020-01-01T00:00:00Z", "error": "earlier"}})
        name = volume_of(self._space, "data")["metadata"]["name"]
        self._cluster.kubectl("annotate", "--overwrite", "pv", name, f"{BACKUP_STATUS}={aged}")

    def make_scheduled(self) -> str:
        """Return the ID of a new scheduled backup. The prune that follows it may still be running."""
        previous = self.status()["last"]["id"]
        self.make_due()
        made = until("a backup is made", self.status, holds=lambda it: it["last"]["id"] != previous, seconds=120)
        return made["last"]["id"]

    def operations(self) -> list[Any]:
        """Return the statuses of the scheduled and manual backups."""
        listed = self._cluster.api.items(f"/apis/ops.orchestr8.io/v1/namespaces/{self._space.name}/operations")
        return [each.get("status", {}) for each in listed if each["spec"]["type"] == "Backup"]

    def wait_until_finished(self, backup_id: str) -> None:
        """The operation of a scheduled backup includes its prune."""
        until(
            f"the operation that made {backup_id} has finished",
            self.operations,
            holds=lambda statuses: any(each.get("result", {}).get("id") == backup_id for each in statuses),
            seconds=120,
        )


def wait_for_a_long_enough_hour() -> None:
    """A week's first backup and each hour's last one always stay, so a backup expires only with another in its hour."""
    until("the hour is not about to end", lambda: time.time() % 3600, holds=lambda it: it < 3540, seconds=90)


def test_manual_backup_during_a_scheduled_one_displaces_no_earlier_one(
    cluster: Cluster, space: Space, s3: Garage
) -> None:
    def wait_until_reading(count: int) -> None:
        until(
            f"{count} backups have been sent to the node",
            backups.operations,
            holds=lambda statuses: sum(each.get("step") == "reading the files" for each in statuses) == count,
        )

    backups = Backups(cluster, space)
    space.create(claim("data"), user("db", "data"))
    runs(space, "db")
    backups.annotate(RETENTION, "last=1")
    backups.annotate(SCHEDULE, "@every 24h")  # so that the first backup, which always stays, is not a manual one
    until("a backup is verified", backups.status, holds=lambda it: "verified" in it, seconds=180)
    wait_for_a_long_enough_hour()
    backups.volume("backup", "data")
    earlier = backups.ids()

    # The node runs the manual backup after the scheduled one and before its prune, while the leader lists the backups.
    cluster.lab.fault(node_of(volume_of(space, "data")), f"tcp sport {s3.port} counter drop")
    backups.make_due()
    wait_until_reading(1)
    with ThreadPoolExecutor(1) as pool:
        manual = pool.submit(backups.volume, "backup", "data")
        try:
            wait_until_reading(2)
        finally:
            cluster.lab.heal()
        manual.result()
    backups.wait_until_finished(backups.ids()[-2])
    assert backups.ids()[:-2] == earlier


@pytest.mark.three_masters
def test_backup_counts_only_once_it_is_complete(cluster: Cluster, space: Space, s3: Garage, tmp_path: Path) -> None:
    def restic_pids() -> set[str]:
        pattern = "restic.* (snapshots|backup|forget|prune)"  # a backup first lists the snapshots
        return set(cluster.lab[node].run(["pgrep", "-f", pattern], check=False).stdout.split())

    backups = Backups(cluster, space)
    space.create(claim("data"), user("db", "data"))
    runs(space, "db")
    node = node_of(volume_of(space, "data"))
    backups.annotate(COMMAND, "exit 7")
    until("the volume is created", lambda: volume_of(space, "data"), holds=lambda it: "orchestr8.io/made" in str(it))
    with pytest.raises(LabFailed, match="exited with code 7"):
        backups.volume("backup", "data")

    # The node receives nothing from S3, so restic is certain to be running when the leader and then the node die.
    backups.annotate(COMMAND, "echo dumped > /data/dump")
    cluster.lab.fault(node, f"tcp sport {s3.port} counter drop")
    backups.make_due()
    first = until("the leader starts restic", restic_pids, holds=bool, seconds=60)
    cluster.kill(cluster.leader(), "master")
    until("the new leader starts again", restic_pids, holds=lambda pids: pids and not pids & first, seconds=90)
    cluster.lab[node].power_off()
    failed = until("the run fails", backups.status, holds=lambda it: it["failure"]["error"] != "earlier", seconds=90)
    assert "last" not in failed
    assert json.loads(backups.volume("list-backups", "data", "-o", "json")) == {"backups": []}

    cluster.repair()
    until(
        "the pod runs again",
        lambda: inside(cluster, space, "db", "rm -f /data/dump; echo ok", check=False),
        holds=bool,
        seconds=90,
    )
    backups.make_due()
    done = until("a backup is verified", backups.status, holds=lambda it: "verified" in it, seconds=180)
    assert ("failure" in done, done["verified"].get("error")) == (False, None)
    event_when(space, "data", "BackupVerified", done["last"]["id"])
    assert "BackupPruneFailed" not in space.events("data")
    wait_for_a_long_enough_hour()
    backups.wait_until_finished(backups.make_scheduled())
    assert backups.volume("backup", "data").endswith("(snapshot)\n")
    scheduled, _, manual = backups.volume("list-backups", "data").splitlines()[1:]
    assert (scheduled.split()[0], scheduled.split()[-2:]) == (done["last"]["id"], ["scheduled", "current"])
    assert manual.split()[-2:] == ["manual", "current"]

    expected = [scheduled.split()[0], manual.split()[0]]

    def start_pruning() -> None:
        block_pruning(cluster.lab[node], space.name)
        expected.append(backups.make_scheduled())
        until(
            "restic is halfway through a prune",
            lambda: cluster.lab[node].run(["nft", "list table inet prune"]).stdout,
            holds=lambda rules: "packets 0 " not in rules,
            seconds=120,
        )

    backups.annotate(RETENTION, "last=1")
    start_pruning()
    cluster.kill(cluster.leader(), "master")
    until("the node stops restic", restic_pids, holds=lambda pids: not pids, seconds=60)
    cluster.repair()
    start_pruning()
    cluster.lab[node].power_off()
    cluster.repair()
    assert backups.ids() == expected

    key = tmp_path / "key"
    key.write_text(cluster.masters[0].run(["head", "-1", "/var/lib/orchestr8/master/pki/recovery.key"]).stdout)
    restic_env, offline = (
        ["backup", "restic-env", "-n", space.name],
        [f"--target={s3.address}", f"--recovery-key-file={key}"],
    )
    credentials = [f"{name}={value}" for name, value in s3.credentials.items()]

    def plain_restic(variables: str, arguments: str) -> str:
        return cluster.lab.outside(["env", *credentials, "sh", "-c", f"{variables}{RESTIC} --no-cache {arguments}"])

    variables = cluster.cli(*restic_env, "data", *offline)
    assert variables == cluster.cli(*restic_env, "data")
    plain_restic(variables, "check --no-lock --read-data")
    plain_restic(variables, f"restore --no-lock latest --host orchestr8 --target {tmp_path}/restored")
    assert (tmp_path / "restored" / "dump").read_text() == "dumped\n"
    assert "/cluster.o8b" in plain_restic(cluster.cli(*restic_env, *offline), "ls latest --host orchestr8")
