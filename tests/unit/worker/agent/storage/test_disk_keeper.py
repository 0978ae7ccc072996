"""Tests of when a full volume loses a restore point, and of how that is reported."""

from __future__ import annotations

import datetime as dt
from collections import defaultdict
from types import SimpleNamespace

import pytest
import trio

from orchestr8.api.meta import ObjectMeta, with_metadata
from orchestr8.api.storage import growth
from orchestr8.api.storage import volume as storage
from orchestr8.rpc.methods.volumes import SnapshotInfo, TrimmedSnapshot
from orchestr8.util.wakeup import Wakeup
from orchestr8.worker.agent.host.volumes.base import VolumeFailed
from orchestr8.worker.agent.storage.disk_keeper import DiskKeeper

VOLUME = storage.PersistentVolume(
    metadata=ObjectMeta(name="pv", annotations={storage.PROVISIONED_BY: storage.DISK_PROVISIONER}),
    spec=storage.PersistentVolumeSpec(capacity={"storage": "1Gi"}, local=storage.LocalVolumeSource(fs_type="btrfs")),
)


class FullDisk:
    def __init__(self, age):
        taken_at = dt.datetime.now(dt.UTC) - age
        self.snapshots = [SnapshotInfo(volume="pv", id="a", note={"workload": "deployment/app"}, created_at=taken_at)]

    async def trim_automatic(self, volume):
        deleted, self.snapshots = self.snapshots, []
        return [TrimmedSnapshot(each, for_space=True) for each in deleted]

    def holds_snapshots(self, volume):
        return False

    def is_resting(self, volume):
        return False

    async def wait_until_woken(self):
        await trio.sleep_forever()

    async def wait_until_low_on_space(self, volume, seconds):
        await trio.sleep(seconds)

    async def compact(self, volume):
        pass

    take_periodic = compact

    async def has_outdated_layout(self, volume):
        return None


def keep(nursery, volume, age):
    reasons = []
    context = SimpleNamespace(
        host=SimpleNamespace(volumes=SimpleNamespace(disks=FullDisk(age))),
        settings=SimpleNamespace(node_name="w1"),
        assignments=lambda: SimpleNamespace(volumes=lambda: [volume], volume=lambda name: volume),
        outbox=SimpleNamespace(event=lambda regarding, kind, reason, message, purged: reasons.append(reason)),
    )
    nursery.start_soon(DiskKeeper(context).run)
    return reasons


@pytest.mark.parametrize(("hours", "reason"), [(1, storage.RESTORE_POINT_DELETED), (30, "SnapshotDeleted")])
async def test_only_a_recent_snapshot_is_reported_as_a_lost_restore_point(nursery, autojump_clock, hours, reason):
    reasons = keep(nursery, VOLUME, dt.timedelta(hours=hours))
    await trio.sleep(1)
    assert reasons == [reason]


async def test_volume_that_asks_to_grow_keeps_its_snapshots_until_it_is_clear_that_it_cannot(nursery, autojump_clock):
    reasons = keep(nursery, growth.with_request(VOLUME, growth.SpaceRequest(2 << 30)), dt.timedelta())
    await trio.sleep(12)
    assert reasons == []
    await trio.sleep(12)
    assert reasons == [storage.RESTORE_POINT_DELETED]


async def test_volumes_get_their_periodic_snapshots_at_the_same_tick(nursery, autojump_clock, monkeypatch):
    async def take_periodic(disks, name):
        times[name].append(trio.current_time())

    times = defaultdict(list)
    monkeypatch.setattr(FullDisk, "take_periodic", take_periodic)
    for name in ("files", "database"):
        keep(nursery, with_metadata(VOLUME, name=name), dt.timedelta())
        await trio.sleep(42)
    await trio.sleep(600)
    assert times["files"][-2:] == times["database"][-2:] == pytest.approx([300, 600])


async def test_a_new_size_causes_no_snapshot_but_another_change_does(nursery, autojump_clock, monkeypatch):
    async def take_periodic(disks, name):
        versions.append(volume.metadata.resource_version)

    versions, volume = [], with_metadata(VOLUME, resource_version="1")
    monkeypatch.setattr(FullDisk, "take_periodic", take_periodic)
    context = SimpleNamespace(
        host=SimpleNamespace(volumes=SimpleNamespace(disks=FullDisk(dt.timedelta()))),
        assignments=lambda: SimpleNamespace(volumes=lambda: [volume], volume=lambda name: volume),
        settings=SimpleNamespace(node_name="w1"),
        outbox=SimpleNamespace(event=lambda *arguments: None),
    )
    nursery.start_soon(DiskKeeper(context).run)
    for version in "234":
        await trio.sleep(20)
        request = growth.SpaceRequest(2 << 30 if version == "2" else 3 << 30, is_record=True)
        volume = with_metadata(growth.with_request(volume, request), resource_version=version)
    await trio.sleep(20)
    assert versions == ["1", "4"]


class RestingDisk(FullDisk):
    """Records when the volume is trimmed, which every round of upkeep does, and when it is snapshotted."""

    def __init__(self):
        self.rests, self.failure, self.woken, self.rounds, self.snapshotted = True, None, Wakeup(), [], []
        self.volume = with_metadata(VOLUME, resource_version="1")

    def start(self, nursery):
        context = SimpleNamespace(
            host=SimpleNamespace(volumes=SimpleNamespace(disks=self)),
            assignments=lambda: SimpleNamespace(volumes=lambda: [self.volume], volume=lambda name: self.volume),
            outbox=SimpleNamespace(event=lambda *arguments: None),
            settings=SimpleNamespace(node_name="w1"),
        )
        nursery.start_soon(DiskKeeper(context).run)
        return self

    def is_resting(self, volume):
        return self.rests

    async def wait_until_woken(self):
        await self.woken.wait()

    async def trim_automatic(self, volume):
        self.rounds.append(trio.current_time())
        return []

    async def take_periodic(self, volume):
        self.snapshotted.append(trio.current_time())
        if self.failure:
            raise self.failure


async def test_resting_volume_is_visited_hourly_and_when_its_object_changes(nursery, autojump_clock):
    disk = RestingDisk().start(nursery)
    await trio.sleep(3_702)
    disk.volume = with_metadata(VOLUME, resource_version="2")
    await trio.sleep(1_000)
    assert disk.rounds == disk.snapshotted == [0, 3_600, 3_705]


async def test_write_ends_a_rest_at_once_and_gets_its_snapshot_at_the_common_tick(nursery, autojump_clock):
    disk = RestingDisk().start(nursery)
    await trio.sleep(1_001)
    disk.rests = False
    disk.woken.set()
    await trio.sleep(8)
    disk.rests = True
    await trio.sleep(2_000)
    assert (disk.rounds, disk.snapshotted) == ([0, 1_001, 1_005, 1_010, 1_200], [0, 1_200])


async def test_resting_volume_repeats_a_failed_snapshot(nursery, autojump_clock):
    disk = RestingDisk().start(nursery)
    disk.failure = VolumeFailed("no")
    await trio.sleep(700)
    assert disk.snapshotted == [0, 300, 600]
