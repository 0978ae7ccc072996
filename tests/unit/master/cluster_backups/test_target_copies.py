"""Tests of which changes send the cluster's state to the backup target."""

from __future__ import annotations

import datetime as dt
from contextlib import nullcontext
from types import SimpleNamespace

import msgspec
import pytest
import trio

from orchestr8.api.core.configuration import ConfigMap
from orchestr8.api.core.service_account import ServiceAccount
from orchestr8.api.meta import ObjectMeta, with_metadata
from orchestr8.api.operation import REWIND, Operation, OperationSpec
from orchestr8.api.storage.trash_entry import UNDELETED_FROM
from orchestr8.api.storage.volume import PROVISIONED_BY, PROVISIONER
from orchestr8.backup.restic.snapshots import (
    FILES_HOST,
    RECEIPT_HOST,
    Snapshot,
    Summary,
    complete_backups,
    expired_snapshots,
)
from orchestr8.master.access.identity import Identity
from orchestr8.master.cluster_backups import target_copies
from orchestr8.master.cluster_backups.revocations import RevocationGuard
from orchestr8.master.cluster_backups.target_copies import recovery_digest
from orchestr8.master.storage.provisioning.bindings import bound_volume
from orchestr8.master.volume_rules.backup_target import TARGET_FIELD, TARGET_KEY, BackupTarget
from tests.support.backup.master import LocalStore, keeper
from tests.support.master.status import holding
from tests.support.store.build import config_map, delete, filled, pod, put, run, txn
from tests.support.volumes import objects

NOW = dt.datetime(2026, 11, 24, tzinfo=dt.UTC)
TARGET = ConfigMap(
    metadata=ObjectMeta(name=TARGET_KEY.name, namespace=TARGET_KEY.namespace),
    data={TARGET_FIELD: msgspec.json.encode(BackupTarget(address="file:///backups", since=NOW)).decode()},
)


def test_deleted_terminating_and_rescued_claims_give_different_digests():
    claim = objects.claim(volume="pv")
    volume = bound_volume(objects.volume("pv", on="w1"), claim, NOW)
    volume = with_metadata(volume, annotations={PROVISIONED_BY: PROVISIONER, UNDELETED_FROM: "deleted"})
    states = ((), (volume, with_metadata(claim, deletion_timestamp=NOW)), (volume, claim))
    assert len({recovery_digest(filled(TARGET, *each).view()) for each in states}) == 3


def test_digest_changes_when_an_operation_ends_and_not_when_it_begins():
    rewind = Operation.new(ObjectMeta(name="r", namespace="n"), OperationSpec(type=REWIND))
    states = [(), *((rewind.with_status(committed=True, phase=each).obj,) for each in ("Running", "Succeeded"))]
    before, during, after = (recovery_digest(holding(TARGET, *each)) for each in states)
    assert before == during != after


async def test_an_upload_that_hangs_ends_when_its_target_is_removed(nursery, monkeypatch, autojump_clock):
    async def hang(copier, version):
        async with upload:
            store.view = filled().view
            await trio.sleep_forever()

    upload, reports, store = trio.Lock(), [], SimpleNamespace(view=filled(TARGET).view, leads=False)
    manager = SimpleNamespace(store=store, status=SimpleNamespace(newest=None), report_target=reports.append)
    monkeypatch.setattr(target_copies.TargetCopier, "_copy", hang)
    nursery.start_soon(target_copies.TargetCopier(manager, None, None, None).run)
    await trio.sleep(10)
    assert not upload.locked() and reports == [None]


@pytest.fixture
async def leader(tmp_path, nursery, monkeypatch):
    """Return a running copier whose uploads take 3 s. ``uploads`` has the times at which they began."""

    async def upload(copier, version):
        uploads.append(trio.current_time())
        await trio.sleep(3)
        copier._finish_attempt(version, "")

    store, uploads = LocalStore(filled(TARGET)), []
    monkeypatch.setattr(target_copies.TargetCopier, "_copy", upload)
    copier = target_copies.TargetCopier(keeper(tmp_path, store), None, None, None)
    nursery.start_soon(copier.run)
    await trio.sleep(600)
    uploads.clear()
    return SimpleNamespace(store=store, copier=copier, uploads=uploads)


def write_as(author, store, write):
    run(store.state, msgspec.structs.replace(txn(write), author=author))


async def test_an_idle_cluster_uploads_nothing_and_a_busy_one_twice_a_minute(leader, autojump_clock):
    for second in range(600):
        write_as("", leader.store, put(pod(f"p{second}")))
        await trio.sleep(1)
    assert leader.uploads == []
    times = []
    for second in range(600):
        write_as("jo", leader.store, put(config_map("c", a=str(second))))
        times.append(trio.current_time())
        await trio.sleep(1)
    await trio.sleep(600)
    assert len(leader.uploads) <= 24
    assert all(any(0 <= began - at <= 40 for began in leader.uploads) for at in times)


async def test_a_follower_asks_the_leader(leader, tmp_path, autojump_clock):
    class Connection:
        async def call(self, method, params):
            assert method == target_copies.STATE_COPY.name
            return await leader.copier._serve(None, msgspec.convert(params, target_copies.CopyRequest))

    store = LocalStore(leader.store.state)
    store.leads, store.status = False, lambda: SimpleNamespace(leader="m1", members={"m1": "m1:7443"})
    dial = {"m1:7443": nullcontext(Connection())}.get
    follower = target_copies.TargetCopier(keeper(tmp_path, store, "m2"), None, dial, None)
    assert await follower.is_current()
    write_as("jo", store, put(config_map("c")))
    assert not await follower.is_current()
    assert await follower.copy_now() == "" and len(leader.uploads) == 1


async def test_a_revocation_does_not_wait_long_for_a_target_that_hangs(leader, monkeypatch, autojump_clock):
    async def hang(copier, version):
        await trio.sleep_forever()

    monkeypatch.setattr(target_copies.TargetCopier, "_copy", hang)
    write_as("jo", leader.store, put(config_map("c")))
    assert await leader.copier.copy_now() == "the copy did not finish within 25 s"


async def test_revocations_in_a_loop_cause_a_bounded_number_of_uploads(leader, autojump_clock):
    guard, warnings = RevocationGuard(leader.store, leader.copier.copy_now), []
    account = ServiceAccount(metadata=ObjectMeta(name="ci", namespace="shop"))
    for _ in range(100):
        write_as("jo", leader.store, put(account))
        confirm = guard.watch(Identity("jo"), "ServiceAccount")
        write_as("jo", leader.store, delete(account))
        warnings.append(await confirm())
    assert warnings[:10] == [""] * 10 and "within a minute" in warnings[-1] and len(leader.uploads) <= 12


def test_frequent_copies_do_not_displace_the_hourly_and_daily_ones():
    def backup(time):
        tags = (f"run={time.timestamp()}", "volume=cluster")
        yield Snapshot(id=f"files {time}", time=time, hostname=FILES_HOST, tags=tags)
        yield Snapshot(id=f"receipt {time}", time=time, hostname=RECEIPT_HOST, tags=tags, summary=Summary(1))

    snapshots, keep = [], target_copies.state_retention(7)
    for hour in range(10 * 24):
        snapshots += (each for n in range(12) for each in backup(NOW + dt.timedelta(hours=hour, minutes=5 * n)))
        expired = {each.id for each in expired_snapshots(snapshots, "cluster", keep)}
        snapshots = [each for each in snapshots if each.id not in expired]
    times = [each.time for each in complete_backups(snapshots)]
    assert len(times) <= sum(msgspec.structs.astuple(keep))
    assert len({each.hour for each in times if each.date() == times[-1].date()}) == 24
    assert len({each.date() for each in times if times[-1] - each < dt.timedelta(days=7)}) == 7
