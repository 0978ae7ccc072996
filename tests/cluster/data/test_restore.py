"""Tests of restoring PostgreSQL from the backup target while its node is gone, and while things fail."""

from __future__ import annotations

import json
import subprocess
from collections.abc import Iterator
from contextlib import contextmanager

import pytest

from tests.cluster.api import until
from tests.cluster.cluster import ORCHESTR8, Cluster
from tests.cluster.data import postgres
from tests.cluster.lab import CommandFailed, LabFailed
from tests.cluster.space import Space
from tests.cluster.space import space as new_space
from tests.cluster.volumes.objects import claim, ended, host, node_of, output, user, volume_of


@contextmanager
def slow_restore(cluster: Cluster, space: Space, node: str) -> Iterator[subprocess.Popen[str]]:
    """Start a restore whose download cannot finish, and yield once it holds the lock."""
    target = host(cluster, node)
    hosts = ", ".join(each.ip for each in [*cluster.masters, *cluster.workers])
    chain = f"type filter hook input priority -10; ip saddr != {{ {hosts} }} ct bytes > 300000 drop;"
    target.run(["nft", f"table inet slow {{ chain download {{ {chain} }}; }}"])
    command = [ORCHESTR8, "volume", "restore", "data", "-n", space.name, "--from", "latest", "--to", node, "--yes"]
    process = subprocess.Popen(
        cluster.lab.outside_command(["env", f"KUBECONFIG={cluster.kubeconfig}", *command]),
        stdout=subprocess.PIPE,
        stderr=subprocess.STDOUT,
        text=True,
    )
    directory = volume_of(space, "data")["spec"]["local"]["path"].removesuffix("/data")
    try:
        until(
            "the download has begun",
            lambda: target.run(["sh", "-c", f"ls -A {directory}/incoming-*"], check=False).stdout,
            holds=bool,
            seconds=120,
        )
        yield process
    finally:
        process.kill()
        process.wait()
        process.stdout.close()
        if target.is_on:
            target.run(["nft", "delete table inet slow"], check=False)


@pytest.mark.usefixtures("s3")
@pytest.mark.three_masters
def test_database_is_restored_while_its_node_is_gone(cluster: Cluster, space: Space) -> None:
    def volume(*arguments: str) -> str:
        return cluster.cli("volume", *arguments, "-n", space.name, timeout_seconds=180)

    def rows() -> int:
        return postgres.count_rows(cluster, space, "db")

    def phases(type_: str) -> list[str]:
        listed = cluster.api.items(f"/apis/ops.orchestr8.io/v1/namespaces/{space.name}/operations")
        return [each["status"]["phase"] for each in listed if each["spec"]["type"] == type_]

    postgres.push_image(cluster)
    data = claim("data", "200Mi", storageClassName="disk")
    data["metadata"]["annotations"] = {"orchestr8.io/backup": "false"}  # so that `latest` is the manual backup
    space.create(data, postgres.database("db", "data"))
    postgres.start_writing(cluster, space, "db")
    before_backup = rows()
    volume("backup", "data")
    postgres.query(cluster, space, "db", "create table newest (id int)")
    old = node_of(volume_of(space, "data"))
    (new,) = (each.name for each in cluster.workers if each.name != old)

    # The client is killed during a download, and then the leader and the destination lose power.
    with slow_restore(cluster, space, new) as restoring:
        restoring.kill()
        cluster.lab[cluster.leader()].power_off()
        host(cluster, new).power_off()
        until("the next leader has undone the restore", lambda: phases("Restore"), holds=["Failed"].__eq__, seconds=150)
    assert "orchestr8.io/busy" not in volume_of(space, "data")["metadata"]["annotations"]
    cluster.repair()
    assert node_of(volume_of(space, "data")) == old
    assert postgres.query(cluster, space, "db", "select count(*) from newest") == "0"

    host(cluster, old).power_off()
    until(
        "`why` names the restore command",
        lambda: cluster.cli("why", "pvc/data", "-n", space.name, check=False),
        holds=lambda text: f"orchestr8 node restore {old}" in text,
        seconds=90,
    )
    # The command follows its restore through the death of the leader and of the destination's worker.
    with slow_restore(cluster, space, new) as restoring:
        leader = cluster.leader()
        cluster.kill(leader, "master")
        cluster.kill(new, "worker")
        host(cluster, new).run(["nft", "delete table inet slow"])
        cluster.start_worker(new)
        printed, _ = restoring.communicate(timeout=180)
    assert restoring.returncode == 0 and f"restored data on {new} from backup " in printed, printed
    assert sorted(phases("Restore")) == ["Failed", "Succeeded"]
    assert rows() >= before_backup
    assert postgres.query(cluster, space, "db", "select to_regclass('newest') is null") == "t"

    cluster.repair()
    (entry,) = until(
        "the node that returns keeps the newest data in its trash",
        lambda: [
            each
            for each in json.loads(volume("list", "--deleted", "-o", "json"))["items"]
            if each["entry"]["origin"]["namespace"] == space.name and each["node"] == old
        ],
        holds=bool,
        seconds=60,
    )
    volume("restore", "data", "--from", entry["entry"]["id"], "--yes")
    assert postgres.query(cluster, space, "db", "select count(*) from newest") == "0"

    assert "in class local" in volume("move", "data", "--class", "local", "--stop-pods")
    assert space.get("PersistentVolumeClaim", "data")["spec"]["storageClassName"] == "local"
    assert rows() >= before_backup


@pytest.mark.cannot("restore another namespace's backups")
@pytest.mark.usefixtures("s3")
def test_namespace_restores_its_own_claims_but_not_from_another_namespace(cluster: Cluster, space: Space) -> None:
    def run(here: Space, script: str) -> list[str]:
        here.create(user("once", "orders", script, restartPolicy="Never"))
        lines = output(cluster, here, "once")
        ended(here, "once")
        return lines

    space.create(claim("orders"))
    run(space, "echo production >/data/f")
    cluster.cli("volume", "backup", "orders", "-n", space.name)
    with new_space(cluster.api, "staging") as staging:
        staging.create(claim("orders"))
        resource = "--resource=operations.ops.orchestr8.io"
        cluster.cli("create", "role", "restorer", "-n", staging.name, "--verb=create", resource)
        cluster.cli("create", "rolebinding", "restorer", "-n", staging.name, "--role=restorer", "--user=jo")
        restore = ["volume", "restore", "orders", "-n", staging.name, "--yes", "--from"]
        with pytest.raises((LabFailed, CommandFailed), match="cannot create"):
            cluster.cli(*restore, f"{space.name}/orders", "--as=jo")
        cluster.cli(*restore, f"{space.name}/orders")
        cluster.cli("volume", "backup", "orders", "-n", staging.name, "--as=jo")
        assert run(staging, "cat /data/f; rm /data/f") == ["production"]
        cluster.cli(*restore, "latest", "--as=jo")
        assert run(staging, "cat /data/f") == ["production"]
        assert "Succeeded" in cluster.kubectl("get", "operations", "-n", staging.name)
