"""Who gets deleted data back, from the revert through the leader's task to the node's trash."""

from __future__ import annotations

from types import SimpleNamespace

import msgspec
import pytest

from orchestr8.api.core.events import Event
from orchestr8.api.meta import ObjectMeta
from orchestr8.api.storage.backup_status import BACKUP_STATUS, CompletedBackup, VolumeBackupStatus, read_backup_status
from orchestr8.api.storage.trash_entry import DELETED, UNDELETED_FROM, TrashOrigin, origin_of
from orchestr8.api.storage.trash_messages import UNDELETE, UNDELETE_APPROVAL, data_uids
from orchestr8.api.storage.volume import PersistentVolume
from orchestr8.errors import Unavailable
from orchestr8.master.apiserver.messages import ClientCertificate
from orchestr8.master.storage.transfer.sources import choose_backup
from tests.support.history.cluster import ANN, BOB
from tests.support.operations import lead
from tests.support.volumes.trash import TrashApi

SHOP = "/api/v1/namespaces/shop"
CLAIMS, DATA = f"{SHOP}/persistentvolumeclaims", "persistentvolumeclaims/shop/data"
BOB_AS_VIEWER = ClientCertificate("bob", ("orchestr8:viewers",))
with_and_without_uid = pytest.mark.parametrize("records_uid", [True, False], ids=["with UID", "released entry"])


@pytest.fixture
async def api():
    return TrashApi()


async def create_shop(api):
    namespace = await api.request("POST", "/api/v1/namespaces", {"metadata": {"name": "shop"}})
    await api.grant("bob", "edit", "shop")
    return namespace["metadata"]["uid"]


async def create_claim(api, annotations=None, name="data"):
    spec = {
        "accessModes": ["ReadWriteOnce"],
        "resources": {"requests": {"storage": "1Gi"}},
        "volumeName": f"pvc-{name}",
    }
    claim = {"metadata": {"name": name, "annotations": annotations or {}}, "spec": spec}
    return (await api.request("POST", CLAIMS, claim, who=BOB))["metadata"]["uid"]


async def delete_claim(api):
    await api.request("DELETE", f"{CLAIMS}/data", who=BOB)
    api.remove("PersistentVolumeClaim", "shop", "data")


async def delete_shop(api):
    await api.request("DELETE", SHOP)
    api.empty_namespace("shop")


async def shop_with_trashed_data(api, records_uid=True):
    """Create the namespace and its claim, whose data is already in the trash."""
    owner = {"namespace_uid": await create_shop(api), "claim_uid": await create_claim(api)}
    if not records_uid:
        del owner["namespace_uid"]
    api.trash.add(b"marker", TrashOrigin(volume="pvc-data", reason=DELETED, namespace="shop", claim="data", **owner))


async def restored(api):
    await lead(api.deps, 0.5)
    return api.restored


@with_and_without_uid
async def test_editor_reverts_a_claim_of_the_same_namespace(api, autojump_clock, records_uid):
    await shop_with_trashed_data(api, records_uid)
    await delete_claim(api)
    await api.revert(DATA, who=BOB)
    assert await restored(api) == [b"marker"]


@with_and_without_uid
async def test_administrator_reverts_a_namespace_with_its_data(api, autojump_clock, records_uid):
    await shop_with_trashed_data(api, records_uid)
    await delete_shop(api)
    await api.revert("namespaces//shop", who=ANN)
    assert await restored(api) == [b"marker"]


async def test_latest_backup_of_a_reverted_volume_is_its_own(api, autojump_clock):
    owner = {"namespace_uid": await create_shop(api), "claim_uid": await create_claim(api)}
    origin = TrashOrigin(volume="pvc-data", uid="deleted", reason=DELETED, namespace="shop", claim="data", **owner)
    api.trash.add(b"marker", origin)
    await delete_claim(api)
    await api.revert(DATA, who=BOB)
    assert await restored(api) == [b"marker"]
    own, foreign = (SimpleNamespace(volume_uid=uid, corrupt=None) for uid in ("deleted", "of a later namespace"))
    (volume,) = api.store.view().list(PersistentVolume)
    assert choose_backup([own, foreign], "latest", volume) is own


async def test_volume_that_was_reverted_twice_knows_all_its_backups(api, autojump_clock):
    owner = {"namespace_uid": await create_shop(api), "claim_uid": await create_claim(api)}
    backups = VolumeBackupStatus(target="file:///backups", last=CompletedBackup(id="1", at=api.deps.clock.now()))
    marks = {UNDELETED_FROM: "first", BACKUP_STATUS: msgspec.json.encode(backups).decode()}
    deleted = PersistentVolume(metadata=ObjectMeta(name="pvc-data", uid="second", annotations=marks))
    api.trash.add(
        b"marker", msgspec.structs.replace(origin_of(deleted, DELETED), namespace="shop", claim="data", **owner)
    )
    await delete_claim(api)
    await api.revert(DATA, who=BOB)
    assert await restored(api) == [b"marker"]
    (volume,) = api.store.view().list(PersistentVolume)
    assert (data_uids(volume), read_backup_status(volume)) == ({volume.metadata.uid, "second", "first"}, backups)


async def test_revert_leaves_a_re_created_claim_unchanged(api, autojump_clock):
    await shop_with_trashed_data(api)
    await delete_claim(api)
    await api.revert(DATA, who=BOB)
    await restored(api)
    await delete_claim(api)
    await create_claim(api)
    await api.revert(DATA, who=BOB)
    assert UNDELETE not in (await api.request("GET", f"{CLAIMS}/data"))["metadata"].get("annotations", {})


@with_and_without_uid
async def test_new_namespace_cannot_take_the_data_by_naming_the_volume(api, autojump_clock, records_uid):
    await shop_with_trashed_data(api, records_uid)
    await delete_shop(api)
    await create_shop(api)
    await create_claim(api, {UNDELETE: "pvc-data", UNDELETE_APPROVAL: "é"})
    assert await restored(api) == []
    (event,) = api.store.view().list(Event)
    assert "not known to belong to this namespace" in event.message

    # That claim is now in the new namespace's history. A node that is down keeps the revert from seeing the entry.
    await delete_claim(api)
    assert "EMPTY" in (await api.read("revert", DATA, who=BOB))["notes"][0]
    streams = api.sessions.nodes.pop("w1")
    await api.revert(DATA, who=BOB)
    api.sessions.nodes["w1"] = streams
    assert UNDELETE_APPROVAL in (await api.request("GET", f"{CLAIMS}/data"))["metadata"]["annotations"]
    assert await restored(api) == []


@pytest.mark.parametrize(("who", "data"), [(BOB_AS_VIEWER, []), (ANN, [b"marker"])])
async def test_reading_the_earlier_history_is_not_enough_to_revert_its_data(api, autojump_clock, who, data):
    await shop_with_trashed_data(api)
    await delete_shop(api)
    await create_shop(api)
    plan = await api.revert(DATA, who=who)
    assert ("belongs to a deleted namespace" in plan["notes"][0]) == (not data)
    assert await restored(api) == data


async def test_approval_does_not_outlive_its_namespace(api, autojump_clock):
    await shop_with_trashed_data(api)
    await delete_claim(api)
    await api.revert(DATA, who=BOB)
    annotations = (await api.request("GET", f"{CLAIMS}/data"))["metadata"]["annotations"]
    await delete_shop(api)
    await create_shop(api)
    await create_claim(api, annotations)
    assert await restored(api) == []


async def test_owning_namespace_needs_no_approval(api, autojump_clock):
    await shop_with_trashed_data(api)
    await delete_claim(api)
    await create_claim(api, {UNDELETE: "pvc-data"})
    assert await restored(api) == [b"marker"]


async def test_one_failing_claim_does_not_keep_the_next_waiting(api, autojump_clock):
    await shop_with_trashed_data(api)
    await delete_claim(api)
    await api.revert(DATA, who=BOB)
    origin = next(iter(api.trash.kept.values()))[0].origin
    owner = {"namespace": "shop", "namespace_uid": origin.namespace_uid}
    api.trash.add(b"other", TrashOrigin(volume="pvc-a", reason=DELETED, claim="a", **owner))
    await create_claim(api, {UNDELETE: "pvc-a"}, "a")
    api.store.refuse = lambda txn: Unavailable("full") if txn.writes[0].key.name == "pvc-a" else None
    assert await restored(api) == [b"marker"]


async def test_entries_of_a_neighbour_hide_nothing(api, autojump_clock):
    await shop_with_trashed_data(api)
    await delete_claim(api)
    api.add_entries(2_000)
    listed = await api.request("GET", "/orchestr8/v1/trash")
    assert (len({each["entry"]["id"] for each in listed["items"]}), listed["problems"]) == (2_001, {})
    assert "from the trash of node w1" in (await api.revert(DATA, who=BOB))["notes"][0]
    assert await restored(api) == [b"marker"]
