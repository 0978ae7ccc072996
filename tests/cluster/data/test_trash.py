"""Deleted volume data stays in the node's trash, comes back with `revert`, and is freed by a purge or by pressure."""

from __future__ import annotations

import json
from pathlib import Path

import pytest

from tests.cluster.api import until
from tests.cluster.cluster import ORCHESTR8, Cluster
from tests.cluster.lab.registry import WEB
from tests.cluster.manifests import FOR_EVER
from tests.cluster.space import Object, Space
from tests.cluster.space import space as new_space
from tests.cluster.volumes.objects import (
    claim,
    deployed_pod,
    ended,
    event_when,
    gone,
    inside,
    node_of,
    output,
    runs,
    secret,
    user,
    volume_of,
)
from tests.support.backup.servers import Sshd

SETTINGS = "/apis/orchestr8.io/v1/clustersettings"
CLAIM = "PersistentVolumeClaim"
COUNTS_STARTS = f"echo start >> /data/starts; {FOR_EVER}"


def trashed(cluster: Cluster, space: Space) -> list[Object]:
    items = json.loads(cluster.cli("volume", "list", "--deleted", "-o", "json"))["items"]
    return [each for each in items if each["entry"]["origin"]["namespace"] == space.name]


def starts_when(cluster: Cluster, space: Space, count: int) -> None:
    """Wait for the pod's start. It finds the earlier starts only if it never ran on an empty volume."""
    runs(space, "db")
    until(
        f"the volume has seen {count} starts",
        lambda: inside(cluster, space, "db", "cat /data/starts", check=False).split(),
        holds=lambda lines: len(lines) == count,
    )


def test_revert_brings_data_back_although_its_node_was_down(cluster: Cluster, space: Space) -> None:
    db = user("db", "data", COUNTS_STARTS, terminationGracePeriodSeconds=1)
    space.create(claim("data"), db)
    starts_when(cluster, space, 1)
    volume = volume_of(space, "data")
    node, name = node_of(volume), volume["metadata"]["name"]
    ended(space, "db")
    assert "BACKUP" in cluster.cli("volume", "list")

    cluster.kill(node, "worker")
    try:
        cluster.cli("delete", "pvc", "data", "-n", space.name)
        assert f"as soon as node {node} responds" in cluster.cli("revert", "pvc/data", "-n", space.name, "--yes")
        space.create(db)
        assert space.get(CLAIM, "data")["status"]["phase"] == "Pending"
    finally:
        cluster.start_worker(node)
    cluster.wait_nodes()
    starts_when(cluster, space, 2)
    assert trashed(cluster, space) == []

    namespace_uid = cluster.api.request("GET", f"/api/v1/namespaces/{space.name}")["metadata"]["uid"]
    cluster.cli("delete", "namespace", space.name)
    (item,) = until("the data is in the trash", lambda: trashed(cluster, space), holds=bool)
    assert (item["node"], item["entry"]["origin"]["claim"]) == (node, "data")
    assert item["entry"]["origin"]["namespaceUid"] == namespace_uid
    assert item["entry"]["id"] in cluster.cli("volume", "list", "--deleted")
    assert "gets its data back" in cluster.cli("revert", f"namespace/{space.name}", "--yes")
    starts_when(cluster, space, 3)

    ended(space, "db")
    cluster.cli("delete", "pvc", "data", "-n", space.name)
    (item,) = until("the data is in the trash", lambda: trashed(cluster, space), holds=bool)
    other = claim("other", volumeName=name)
    other["metadata"]["annotations"] = {"orchestr8.io/undelete": name}
    space.create(other)
    event_when(space, "other", "UndeleteWaiting", "not in the trash")
    assert cluster.cli("volume", "purge", "data", "-n", space.name, "--yes").split() == ["purged", item["entry"]["id"]]
    assert "EMPTY" in cluster.cli("revert", "pvc/data", "-n", space.name, "--dry-run")


def test_deploy_finds_a_deleted_claim_at_the_backup_target(cluster: Cluster, sshd: Sshd, tmp_path: Path) -> None:
    with new_space(cluster.api, "bomb") as here:

        def cli(line: str, exit_code: int = 0) -> str:
            """Return the command's output together with its warnings."""
            script = f"{ORCHESTR8} {line} -n {here.name} </dev/null 2>&1; echo $?"
            words = ["env", f"KUBECONFIG={cluster.kubeconfig}", "sh", "-c", script]
            *printed, status = cluster.lab.outside(words, timeout_seconds=180).split()
            assert int(status) == exit_code, " ".join(printed)
            return " ".join(printed)

        deploy = f"deploy --image {WEB} --name db --volume /data:32Mi --storage-class local"
        cli(deploy)
        inside(cluster, here, first := deployed_pod(here, "db", WEB), "echo precious > /data/rows")
        here.create(secret("keys", **sshd.credentials))
        cli(f"backup target set {sshd.address} --secret=keys")
        try:
            cli("volume backup db-data")
            here.delete(CLAIM, "db-data")
            here.delete("Pod", first, gracePeriodSeconds=1)
            (item,) = until("the data is in the trash", lambda: trashed(cluster, here), holds=bool)
            (tmp_path / "claim.json").write_text(json.dumps(claim("db-data")))
            assert f"--from {item['entry']['id']}" in cli(f"apply -f {tmp_path}/claim.json --dry-run")
            cli("volume purge db-data --yes")
            refusal = cli(deploy, exit_code=2)
            assert "the backup target" in refusal and "--deleted-data ignore" in refusal and not here.objects(CLAIM)
            cli(f"{deploy} --deleted-data restore")
            last = deployed_pod(here, "db", WEB)
            assert inside(cluster, here, last, "cat /data/rows") == "precious"
        finally:
            cluster.cli("backup", "target", "remove")
        here.delete("Deployment", "db")
        here.delete("Pod", last, gracePeriodSeconds=1)


@pytest.mark.cannot("get the deleted data of an earlier namespace of the same name")
def test_new_namespace_gets_the_data_of_its_predecessor_only_from_an_administrator(cluster: Cluster) -> None:
    def create_as_editor(name: str, volume: str) -> None:
        wanted = claim(name, volumeName=volume)
        wanted["metadata"]["annotations"] = {"orchestr8.io/undelete": volume}
        (file := cluster.lab.directory / "claim.json").write_text(json.dumps(wanted))
        cluster.kubectl("create", "rolebinding", "ed", "-n", "reused", "--clusterrole=edit", "--user=ed")
        cluster.kubectl("create", "--as=ed", "-n", "reused", "-f", str(file))

    def delete_claim(here: Space) -> None:
        here.delete(CLAIM, "data")
        gone(here, CLAIM, "data")

    def read_marker(here: Space) -> list[str]:
        here.create(user("reader", "data", "cat /data/marker", restartPolicy="Never"))
        lines = output(cluster, here, "reader")
        ended(here, "reader")
        return lines

    with new_space(cluster.api, "reused") as first:
        first.create(claim("data"), user("writer", "data", "echo first-team >/data/marker", restartPolicy="Never"))
        output(cluster, first, "writer")
        volume = volume_of(first, "data")["metadata"]["name"]
        ended(first, "writer")
        delete_claim(first)
        create_as_editor("data", volume)
        assert read_marker(first) == ["first-team"], "the same attempt works in the namespace that owns the data"
    (item,) = until("the data is in the trash", lambda: trashed(cluster, first), holds=bool)

    with new_space(cluster.api, "reused") as second:
        create_as_editor("data", volume)
        event_when(second, "data", "UndeleteWaiting", "not known to belong to this namespace")
        assert second.get(CLAIM, "data")["status"]["phase"] == "Pending" and trashed(cluster, second) != []
        delete_claim(second)
        second.create(claim("data"))
        cluster.cli("volume", "restore", "data", "-n", "reused", "--from", item["entry"]["id"], "--yes")
        assert read_marker(second) == ["first-team"]


@pytest.mark.usefixtures("s3")
def test_disk_pressure_purges_a_copy_with_an_event_and_keeps_the_only_one(cluster: Cluster, space: Space) -> None:
    # A node evicts one entry per measurement, oldest first, so the entries of earlier tests would delay this one.
    cluster.cli("volume", "purge", "--all", "--yes")
    for name in ("only", "data"):
        document = claim(name)
        document["metadata"]["annotations"] = {"orchestr8.io/backup": "false"}  # no scheduled backup interferes
        space.create(document, user("db", name, COUNTS_STARTS))
        starts_when(cluster, space, 1)
        ended(space, "db")
        if name == "data":
            cluster.cli("volume", "backup", name, "-n", space.name)
        space.delete(CLAIM, name)
        gone(space, CLAIM, name)
    until("the data is in the trash", lambda: trashed(cluster, space), holds=lambda entries: len(entries) == 2)

    nodes = {"evictionHard": {"nodefs.available": "1Ei"}, "evictionPressureTransitionPeriod": "1s"}
    settings = {"apiVersion": "orchestr8.io/v1", "kind": "ClusterSettings", "metadata": {"name": "cluster"}}
    cluster.api.request("POST", SETTINGS, settings | {"spec": {"nodes": nodes}})
    try:
        until(
            "the eviction is reported",
            lambda: [each["message"] for each in cluster.api.items("/api/v1/events")],
            holds=lambda messages: any(f"{space.name}/data was removed from the trash" in each for each in messages),
        )
    finally:
        cluster.api.request("DELETE", f"{SETTINGS}/cluster")
    assert [each["entry"]["origin"]["claim"] for each in trashed(cluster, space)] == ["only"]
    cluster.wait_nodes()
