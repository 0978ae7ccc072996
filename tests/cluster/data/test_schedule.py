"""Scheduled and manual backups of a claim to a real S3 server, while the leader and the volume's node are killed."""

from __future__ import annotations

import json
import time
from pathlib import Path
from typing import Any

import pytest

from orchestr8.api.storage.backup_policy import COMMAND, RETENTION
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


@pytest.mark.three_masters
def test_backup_counts_only_once_it_is_complete(cluster: Cluster, space: Space, s3: Garage, tmp_path: Path) -> None:
    def volume(*words: str) -> str:
        return cluster.cli("volume", *words, "-n", space.name, timeout_seconds=180)

    def set_command(command: str) -> None:
        space.patch("PersistentVolumeClaim", "data", {"metadata": {"annotations": {COMMAND: command}}})

    def status() -> Any:
        return json.loads(volume_of(space, "data")["metadata"]["annotations"].get(BACKUP_STATUS, "{}"))

    def make_due() -> None:
        """Move the last failure into the past, so that the leader retries without its usual delay."""
        aged = json.dumps({**status(), "failure": {"at": "2020-01-01T00:00:00Z", "error": "earlier"}})
        cluster.kubectl("annotate", "--overwrite", "pv", stored["metadata"]["name"], f"{BACKUP_STATUS}={aged}")

    def restic_pids() -> set[str]:
        pattern = "restic.* (snapshots|backup|forget|prune)"  # a backup first lists the snapshots
        return set(cluster.lab[node].run(["pgrep", "-f", pattern], check=False).stdout.split())

    space.create(claim("data"), user("db", "data"))
    runs(space, "db")
    stored = volume_of(space, "data")
    node = node_of(stored)
    set_command("exit 7")
    until("the volume is created", lambda: volume_of(space, "data"), holds=lambda it: "orchestr8.io/made" in str(it))
    with pytest.raises(LabFailed, match="exited with code 7"):
        volume("backup", "data")

    # The node receives nothing from S3, so restic is certain to be running when the leader and then the node die.
    set_command("echo dumped > /data/dump")
    cluster.lab.fault(node, f"tcp sport {s3.port} counter drop")
    make_due()
    first = until("the leader starts restic", restic_pids, holds=bool, seconds=60)
    cluster.kill(cluster.leader(), "master")
    until("the new leader starts again", restic_pids, holds=lambda pids: pids and not pids & first, seconds=90)
    cluster.lab[node].power_off()
    failed = until("the run fails", status, holds=lambda it: it["failure"]["error"] != "earlier", seconds=90)
    assert "last" not in failed
    assert json.loads(volume("list-backups", "data", "-o", "json")) == {"backups": []}

    cluster.repair()
    until(
        "the pod runs again",
        lambda: inside(cluster, space, "db", "rm -f /data/dump; echo ok", check=False),
        holds=bool,
        seconds=90,
    )
    make_due()
    done = until("a backup is verified", status, holds=lambda it: "verified" in it, seconds=180)
    assert ("failure" in done, done["verified"].get("error")) == (False, None)
    event_when(space, "data", "BackupVerified", done["last"]["id"])
    assert "BackupPruneFailed" not in space.events("data")
    # A week's first backup and each hour's last one always stay, so pruning needs another in the manual one's hour.
    until("the hour is not about to end", lambda: time.time() % 3600, holds=lambda it: it < 3540, seconds=90)
    make_due()
    until("another backup is made", status, holds=lambda it: it["last"]["id"] != done["last"]["id"], seconds=90)
    assert volume("backup", "data").endswith("(live copy)\n")
    scheduled, _, manual = volume("list-backups", "data").splitlines()[1:]
    assert (scheduled.split()[0], scheduled.split()[-2:]) == (done["last"]["id"], ["scheduled", "current"])
    assert manual.split()[-2:] == ["manual", "current"]

    def start_pruning() -> None:
        block_pruning(cluster.lab[node], space.name)
        make_due()
        until(
            "restic is halfway through a prune",
            lambda: cluster.lab[node].run(["nft", "list table inet prune"]).stdout,
            holds=lambda rules: "packets 0 " not in rules,
            seconds=120,
        )

    space.patch("PersistentVolumeClaim", "data", {"metadata": {"annotations": {RETENTION: "last=1"}}})
    start_pruning()
    cluster.kill(cluster.leader(), "master")
    until("the node stops restic", restic_pids, holds=lambda pids: not pids, seconds=60)
    cluster.repair()
    start_pruning()
    cluster.lab[node].power_off()
    cluster.repair()
    kept = [each["id"] for each in json.loads(volume("list-backups", "data", "-o", "json"))["backups"]]
    assert (len(kept), kept[:2]) == (4, [scheduled.split()[0], manual.split()[0]])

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
