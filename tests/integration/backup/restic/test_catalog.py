"""Listing a claim's backups, with real restic, when no node may have the repository's password."""

from __future__ import annotations

import dataclasses
import datetime as dt
import json

import msgspec
import pytest

from orchestr8.api.core.configuration import ConfigMap, Secret
from orchestr8.api.core.namespace import Namespace
from orchestr8.api.fields import change
from orchestr8.api.meta import ObjectMeta
from orchestr8.api.storage.layout import RESTIC_FEATURE
from orchestr8.backup.key_sync import KEY_NAME
from orchestr8.backup.recovery_keys import RecoveryKey
from orchestr8.backup.restic.output import ResticFailed
from orchestr8.backup.restic.runner import open_restic
from orchestr8.master.apiserver.handler import ApiHandler
from orchestr8.master.storage.backups import catalog
from orchestr8.master.storage.provisioning.bindings import bound_volume
from orchestr8.master.volume_rules.backup_target import TARGET_FIELD, TARGET_KEY, BackupTarget, target_repository
from orchestr8.worker.agent.storage.backup_catalog import backup_catalog_service
from tests.support.apiserver.local_api import Api
from tests.support.backup.node import BackupNode
from tests.support.volumes import objects
from tests.support.volumes.streams import LocalSessions


class Cluster(Api):
    """A cluster with a directory target and the nodes w1, which has just died, and w2."""

    def __init__(self, directory):
        super().__init__()
        self.sessions = LocalSessions(w2=dict(backup_catalog_service().streams))
        self.handler = ApiHandler(dataclasses.replace(self.deps, sessions=self.sessions))
        self.address = (directory / "target").as_uri()
        (directory / "target" / "cluster").mkdir(parents=True)
        target = msgspec.json.encode(BackupTarget(address=self.address, since=self.deps.clock.now())).decode()
        metadata = ObjectMeta(name=TARGET_KEY.name, namespace=TARGET_KEY.namespace)
        self.store.put(ConfigMap(metadata=metadata, data={TARGET_FIELD: target}))
        key = {"key": RecoveryKey(bytes(32)).text().encode()}
        self.store.put(Secret(metadata=ObjectMeta(name=KEY_NAME, namespace="kube-system"), data=key))
        for node in map(objects.node, ("w1", "w2")):
            self.store.put(change(node, status=change(node.status, declared_features=(RESTIC_FEATURE,))))
        self.repository = target_repository(self.store.view(), "volumes/default/data")

    async def last_line(self, method, path, body=None):
        return json.loads(
            (await self.call(method, f"/orchestr8/v1/volumes/default/{path}", body)).body.splitlines()[-1]
        )

    async def listed(self, claim="data"):
        return [each["id"] for each in (await self.last_line("GET", f"{claim}/backups"))["result"]]

    def nodes_with_password(self):
        return {node for node, _, params in self.sessions.calls if self.repository.password in json.dumps(params)}


@pytest.fixture
async def cluster(tmp_path):
    return Cluster(tmp_path)


async def back_up(cluster, directory):
    node = BackupNode(directory, cluster.repository)
    (await node.files() / "file").write_text("data")
    return (await node.back_up()).id


async def test_master_lists_the_backups_if_no_node_holds_the_volume_or_its_node_is_dead(cluster, tmp_path):
    backup = await back_up(cluster, tmp_path)
    assert (await cluster.listed(), cluster.sessions.calls) == ([backup], [])

    claim, volume = objects.claim(volume="pv"), objects.volume("pv", on="w1")
    volume = bound_volume(volume, claim, cluster.deps.clock.now())
    cluster.store.put(change(claim, status=change(claim.status, phase="Bound")))
    marks = {"pv.kubernetes.io/provisioned-by": "orchestr8.io/local"}
    cluster.store.put(change(volume, metadata=change(volume.metadata, annotations=marks)))
    plan = await cluster.last_line("POST", "data/restore", {"source": "latest", "node": "w2", "dryRun": True})
    assert (plan["result"]["source"], cluster.nodes_with_password()) == (backup, {"w1"})
    assert not plan["result"]["isOfEarlierNamespace"]

    later = dt.datetime.now(dt.UTC).replace(microsecond=0) + dt.timedelta(hours=1)
    cluster.store.put(Namespace(metadata=ObjectMeta(name="default", uid="new", creation_timestamp=later)))
    cluster.store.put(change(volume, metadata=change(volume.metadata, annotations=marks, uid="new")))
    plan = await cluster.last_line("POST", "data/restore", {"source": "latest", "dryRun": True})
    assert plan["result"]["isOfEarlierNamespace"]


async def test_node_sends_the_encrypted_files_if_the_master_cannot_read_them(cluster, tmp_path, monkeypatch):
    def open_as_unprivileged_user(repository, directory):
        if repository.address == cluster.address:
            raise ResticFailed("permission denied")
        return open_restic(repository, directory)

    backup = await back_up(cluster, tmp_path)
    monkeypatch.setattr(catalog, "open_restic", open_as_unprivileged_user)
    assert (await cluster.listed(), await cluster.listed("unknown")) == ([backup], [])
    assert cluster.nodes_with_password() == set()

    (tmp_path / "target" / "cluster").rmdir()  # the target is not mounted
    message = (await cluster.last_line("GET", "data/backups"))["error"]["message"]
    assert message.startswith("no host can read the backup target") and message.count("No such file") == 1
