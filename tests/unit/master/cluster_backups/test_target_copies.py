"""Tests of which changes send the cluster's state to the backup target."""

from __future__ import annotations

import datetime as dt
from types import SimpleNamespace

import msgspec
import trio

from orchestr8.api.core.configuration import ConfigMap
from orchestr8.api.meta import ObjectMeta, with_metadata
from orchestr8.api.operation import REWIND, Operation, OperationSpec
from orchestr8.api.storage.trash_entry import UNDELETED_FROM
from orchestr8.api.storage.volume import PROVISIONED_BY, PROVISIONER
from orchestr8.master.cluster_backups import target_copies
from orchestr8.master.cluster_backups.target_copies import recovery_digest
from orchestr8.master.storage.provisioning.bindings import bound_volume
from orchestr8.master.volume_rules.backup_target import TARGET_FIELD, TARGET_KEY, BackupTarget
from tests.support.master.status import holding
from tests.support.store.build import filled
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
    async def hang(keeper, owner, clock, is_outdated):
        async with upload:
            store.view = filled().view
            await trio.sleep_forever()

    upload, reports, store = trio.Lock(), [], SimpleNamespace(view=filled(TARGET).view, leads=False)
    keeper = SimpleNamespace(store=store, status=SimpleNamespace(newest=None), report_target=reports.append)
    monkeypatch.setattr(target_copies, "_copy", hang)
    nursery.start_soon(target_copies.keep_target_copies, keeper, None, None)
    await trio.sleep(10)
    assert not upload.locked() and reports == [None]
