"""Tests that a trial restore deletes only what the leader has created for it."""

from __future__ import annotations

import json

import pytest

from orchestr8.applications.databases.objects import CONTAINER, DATABASE_LABEL, ENGINE_LABEL, VOLUME
from tests.cluster.api import until
from tests.cluster.cluster import Cluster
from tests.cluster.manifests import container
from tests.cluster.space import Object, Space
from tests.cluster.space import space as new_space
from tests.cluster.volumes.objects import claim, ended, events, output, user

CLAIM = "PersistentVolumeClaim"


def create_filled(cluster: Cluster, here: Space, name: str, **labels: str) -> Object:
    wanted = claim(name)
    wanted["metadata"]["labels"] = labels
    here.create(wanted, user(name, name, "echo precious | tee /data/marker", restartPolicy="Never"))
    output(cluster, here, name)
    ended(here, name)
    return here.get(CLAIM, name)


def create_database(cluster: Cluster, here: Space, name: str) -> Object:
    """Return the claim of a stopped database. Its image has no server, so its trial gets as far as a failing pod."""
    labels = {DATABASE_LABEL: name, ENGINE_LABEL: "valkey"}
    pod = {
        "containers": [container("true") | {"name": CONTAINER}],
        "volumes": [{"name": VOLUME, "persistentVolumeClaim": {"claimName": name}}],
    }
    template = {"metadata": {"labels": labels}, "spec": pod}
    spec = {"replicas": 0, "selector": {"matchLabels": labels}, "template": template}
    metadata = {"name": name, "labels": labels}
    here.create({"apiVersion": "apps/v1", "kind": "Deployment", "metadata": metadata, "spec": spec})
    return create_filled(cluster, here, name, **labels)


@pytest.mark.slow
@pytest.mark.cannot("make the cluster delete another namespace's data")
def test_forged_leftover_of_a_trial_restore_purges_nothing(
    cluster: Cluster, space: Space, request: pytest.FixtureRequest
) -> None:
    def trash_of(here: Space) -> list[str]:
        items = json.loads(cluster.cli("volume", "list", "--deleted", "-o", "json"))["items"]
        return [each["entry"]["id"] for each in items if each["entry"]["origin"]["namespace"] == here.name]

    def purges(here: Space) -> set[tuple[str, str]]:
        entries = cluster.api.request("GET", f"/orchestr8/v1/audit?verb=purge&namespace={here.name}")["entries"]
        return {(each["user"], each["name"]) for each in entries if each["code"] == 200}

    with new_space(cluster.api, "neighbour") as neighbour:
        volume = create_filled(cluster, neighbour, "lost")["spec"]["volumeName"]
        neighbour.delete(CLAIM, "lost")
        owner = create_database(cluster, space, "db")["metadata"]
        create_database(cluster, space, "control")
        (entry,) = until("the data is in the trash", lambda: trash_of(neighbour), holds=bool)

        forged = claim("db-trial", volumeName=volume)
        reference = {"apiVersion": "v1", "kind": CLAIM, "name": "db", "uid": owner["uid"]}
        forged["metadata"]["ownerReferences"] = [reference | {"controller": True, "blockOwnerDeletion": True}]
        (file := cluster.lab.directory / "forged.json").write_text(json.dumps(forged))
        cluster.kubectl("create", "rolebinding", "ed", "-n", space.name, "--clusterrole=edit", "--user=ed")
        cluster.kubectl("create", "--as=ed", "-n", space.name, "-f", str(file))

        request.getfixturevalue("s3")
        for name in ("db", "control"):  # a trial follows the first backup
            cluster.cli("volume", "backup", name, "-n", space.name, timeout_seconds=180)
        (verdict,) = until("db was tried", lambda: events(space, "db", "BackupVerified"), holds=bool, seconds=120)
        assert "pvc/db-trial already exists" in verdict
        assert "deletionTimestamp" not in space.get(CLAIM, "db-trial")["metadata"]
        assert trash_of(neighbour) == [entry]

        # The leader does purge a copy of its own, and so does an administrator. Both leave a record.
        until("the copy is purged", lambda: events(space, "control-trial", "DataPurged"), holds=bool, seconds=120)
        until("that is audited", lambda: purges(space), holds={("system:volume-backup", "control-trial")}.__eq__)
        assert purges(neighbour) == set()
        cluster.cli("volume", "purge", entry, "--yes")
        until("the purge is audited", lambda: [name for _, name in purges(neighbour)], holds=["lost"].__eq__)
        assert entry in events(neighbour, "lost", "DataPurged")[0]
