"""Tests that data which is deleted on request leaves an event and an audit entry."""

from __future__ import annotations

import dataclasses
from types import SimpleNamespace

import trio

from orchestr8.api.core.events import Event
from orchestr8.api.custom.object import CustomObject
from orchestr8.api.meta import ObjectMeta
from orchestr8.api.storage.volume import DISK_PROVISIONER
from orchestr8.master.state.batches import put
from orchestr8.master.storage.snapshots import objects
from orchestr8.store.command import Txn
from tests.support.history.cluster import ANN
from tests.support.volumes.operated import operated_app


def audit(world):
    entries = []
    world.deps = dataclasses.replace(world.deps, audit=SimpleNamespace(record=entries.append))
    world.serve()
    return lambda: [
        (each.user, each.resource, each.name, each.path, each.code) for each in entries if each.verb == "purge"
    ]


def reported_kinds(world):
    return [each.involved_object.kind for each in world.store.view().list(Event) if each.reason == "DataPurged"]


async def test_administrator_purges_the_data_of_a_deleted_namespace(autojump_clock):
    async with operated_app() as world:
        purges, entry = audit(world), world.trash_entry((), namespace="gone")
        world.nodes.kill(1)
        assert (await world.call("DELETE", f"/orchestr8/v1/trash/w1/{entry}", who=ANN)).status == 503
        await trio.sleep(2)
        await world.request("DELETE", f"/orchestr8/v1/trash/w1/{entry}", who=ANN)
        assert purges() == [("ann", "volumes/trash", "data", entry, 200)]
        assert reported_kinds(world) == ["Node"]


async def test_deleted_snapshot(autojump_clock):
    async with operated_app() as world:
        purges = audit(world)
        metadata = ObjectMeta(
            name="content",
            annotations={objects.HANDLE: "w1/pvc-1/snapshot-1"},
            finalizers=(objects.FINALIZER,),
            deletion_timestamp=world.deps.clock.now(),
        )
        reference = {"namespace": "default", "name": "before"}
        spec = {"driver": DISK_PROVISIONER, "deletionPolicy": "Delete", "volumeSnapshotRef": reference}
        version, kind = f"{objects.GROUP}/v1", "VolumeSnapshotContent"
        content = CustomObject(api_version=version, kind=kind, metadata=metadata, content={"spec": spec})
        world.store.commit(Txn("", (), (put(content),)))
        world.elect()
        await world.until(lambda: not objects.list_all(world.store.view(), objects.CONTENT_KIND))
        assert purges() == [("system:snapshot-controller", "volumes/snapshot", "before", "snapshot-1", 200)]
        assert reported_kinds(world) == ["Node"]
