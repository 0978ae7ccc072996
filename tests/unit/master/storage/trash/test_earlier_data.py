"""Tests of who may rescue a Terminating claim, and who learns of the data of a deleted one."""

from __future__ import annotations

import datetime as dt

import pytest

from orchestr8.api.storage.claim import PersistentVolumeClaim
from orchestr8.api.storage.trash_entry import DELETED, REPLACED, TrashOrigin
from orchestr8.backup.restic.messages import BackupRecord
from orchestr8.master.storage.health.deleted_claims import earlier_data
from tests.support.history.cluster import ANN, BOB, VIEWER
from tests.support.volumes.trash import TrashApi

CLAIMS, DATA = "/api/v1/namespaces/shop/persistentvolumeclaims", "persistentvolumeclaims/shop/data"
SEARCH = "/orchestr8/v1/earlier-data/shop/data"
SPEC = {"accessModes": ["ReadWriteOnce"], "resources": {"requests": {"storage": "1Gi"}}}


@pytest.fixture
async def api():
    api = TrashApi()
    api.shop_uid = (await api.request("POST", "/api/v1/namespaces", {"metadata": {"name": "shop"}}))["metadata"]["uid"]
    await api.grant("bob", "edit", "shop")
    return api


def trash(api, volume, reason, namespace_uid):
    api.trash.now += dt.timedelta(minutes=1)
    origin = TrashOrigin(volume=volume, reason=reason, namespace="shop", namespace_uid=namespace_uid, claim="data")
    api.trash.add(b"", origin)


async def test_editor_cancels_a_deletion_and_the_claim_loses_its_dead_owner(api):
    owner = {"apiVersion": "apps/v1", "kind": "StatefulSet", "name": "gone", "uid": "gone"}
    created = await api.request(
        "POST", CLAIMS, {"metadata": {"name": "data", "ownerReferences": [owner]}, "spec": SPEC}
    )
    await api.request("DELETE", f"{CLAIMS}/data")
    assert (await api.history_call("revert", DATA, who=VIEWER)).status == 403
    await api.read("revert", DATA, who=BOB)
    assert api.store.view().get(PersistentVolumeClaim, "shop", "data").metadata.deletion_timestamp is not None

    await api.revert(DATA, who=BOB)
    meta = api.store.view().get(PersistentVolumeClaim, "shop", "data").metadata
    assert (meta.uid, meta.deletion_timestamp, meta.owner_references) == (created["metadata"]["uid"], None, ())
    assert list(meta.finalizers) == created["metadata"]["finalizers"]
    assert (await api.lines("revisions", DATA))[-1][:2] == ("Created", "bob")


async def test_claim_of_a_terminating_namespace_is_not_rescued(api):
    await api.request("POST", CLAIMS, {"metadata": {"name": "data"}, "spec": SPEC})
    await api.request("DELETE", f"{CLAIMS}/data")
    await api.request("DELETE", "/api/v1/namespaces/shop")
    assert (await api.history_call("revert", DATA)).status == 409


async def test_data_of_an_earlier_namespace_is_shown_only_to_those_who_may_revert_it(api):
    trash(api, "first", DELETED, "earlier")
    trash(api, "second", DELETED, api.shop_uid)
    trash(api, "second", REPLACED, api.shop_uid)

    async def sources(who):
        return [each["source"][-1] for each in (await api.request("GET", SEARCH, who=who))["found"]]

    assert (await sources(ANN), await sources(BOB)) == (["2", "1", "3"], ["2", "3"])
    assert (await api.call("GET", SEARCH, who=VIEWER)).status == 403
    explained = await api.request("GET", "/orchestr8/v1/why/shop/persistentvolumeclaims/data", who=BOB)
    assert "trash-00000002" in explained["text"] and "trash-00000001" not in explained["text"]


async def test_each_earlier_volume_offers_its_last_backup(api):
    now = api.deps.clock.now()
    backups = [
        BackupRecord(id=name, at=now + dt.timedelta(days=day), volume_uid=name[0])
        for name, day in (("a1", -1), ("b1", 1), ("b2", 2), ("c1", 3))
    ]
    for sees_all, expected in ((False, ["c1", "b2"]), (True, ["c1", "b2", "a1"])):
        found = earlier_data(api.store.view(), ("shop", "data"), (), backups, of_any_namespace=sees_all)
        assert [each.source for each in found] == expected
