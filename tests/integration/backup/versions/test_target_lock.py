"""Tests of `backup target set` and the leader's renewal, with the real restic and MinIO."""

from __future__ import annotations

import datetime as dt
import io
import random
import secrets

import msgspec
import pytest
import trio
from minio.objectlockconfig import ObjectLockConfig

from orchestr8.api.core.configuration import Secret
from orchestr8.api.encoding import codec
from orchestr8.api.meta import ObjectMeta
from orchestr8.backup.versions import lock as locking
from orchestr8.backup.versions.bucket import Bucket, BucketRepository, compliance_days
from orchestr8.cli.data.backups.lock import describe_lock
from orchestr8.errors import BadRequest
from orchestr8.master.cluster_backups import target, target_lock
from orchestr8.master.cluster_backups.target_owner import TargetOwner
from orchestr8.master.status.problems.backup_target import lock_problems
from orchestr8.master.volume_rules.backup_target import read_lock, read_target
from orchestr8.store.command import Key, Put, Txn
from orchestr8.util.clock import Clock
from orchestr8.util.names import NameGenerator
from tests.support.backup import master
from tests.support.backup.minio_server import LOCKED, PLAIN, VERSIONED
from tests.support.problems.advice import fixes

pytestmark = pytest.mark.slow


class Leader:
    def __init__(self, minio, directory, nursery, kind=LOCKED):
        self.minio, self.name = minio, f"b{secrets.token_hex(4)}"
        minio.add_bucket(self.name, kind)
        self.address = minio.address_of("home", self.name)
        self.bucket = Bucket(self.address, minio.credentials)
        self.store, self.names = master.LocalStore(), NameGenerator(random.Random(1))
        self.keeper = master.keeper(directory / self.name, self.store)
        self.owner = TargetOwner(self.keeper, self.names)
        nursery.start_soon(self.keeper.key_sync.run)
        nursery.start_soon(target_lock.LockKeeper(self.keeper, self.owner, self.names, Clock()).run)

    async def use_keys(self, credentials):
        data = {key: value.encode() for key, value in credentials.items()}
        secret = codec.encode(Secret(metadata=ObjectMeta(name="keys", namespace="kube-system"), data=data))
        await self.store.propose(Txn(self.names.uid(), (), (Put(Key("Secret", "kube-system", "keys"), secret),)))

    async def set_target(self, days=None, credentials=None):
        await self.use_keys(credentials or self.minio.credentials)
        params = target.TargetParams(address=self.address, secret="keys", lock_days=days)
        return await target.set_target(self.keeper, self.owner, params, self.names, Clock())

    async def until(self, holds):
        with trio.fail_after(120):
            while not holds(read_lock(self.store.view())):  # noqa: ASYNC110 - the state has no event
                await trio.sleep(0.1)

    def default_days(self):
        return compliance_days(self.bucket.default_retention())

    def shown(self, later=dt.timedelta(0)):
        lock = msgspec.to_builtins(target.describe_target(self.keeper)["lock"])
        return describe_lock(lock, dt.datetime.now(dt.UTC) + later)

    def problems(self, later=dt.timedelta(0)):
        found = list(lock_problems(self.store.view(), dt.datetime.now(dt.UTC) + later))
        command = f"orchestr8 backup target set '{self.address}' --secret keys -n kube-system  #"
        assert all(each.remedy.startswith(command) for each in found)
        return [each.reason for each in found]


@pytest.fixture(autouse=True)
def short_waits(monkeypatch):
    monkeypatch.setattr(target_lock, "_POLL_SECONDS", 0.1)
    monkeypatch.setattr(target_lock, "_CHECK_SECONDS", 0.3)


@fixes("BackupLockWeakened", "BackupLockNotRenewed")
async def test_the_default_lock_covers_every_file_and_reports_when_it_fails(minio, tmp_path, nursery):
    leader = Leader(minio, tmp_path, nursery)
    assert (await leader.set_target())["lock"]["days"] == 14
    await leader.until(lambda lock: lock.renewed_at)
    files, until = BucketRepository(leader.bucket, "cluster"), read_lock(leader.store.view()).locked_until
    current = [each[-1] for each in files.histories() if not each[-1].is_marker]
    assert until > dt.datetime.now(dt.UTC) + dt.timedelta(days=15) and "config" in {each.name for each in current}
    assert all(files.locked_until(each) >= until for each in current) and files.remove(current) == current
    assert leader.shown().startswith("Backups are locked until") and not leader.problems(dt.timedelta(hours=30))
    assert leader.problems(dt.timedelta(days=2)) == ["BackupLockNotRenewed"]
    assert leader.shown(dt.timedelta(days=17)).startswith("Backups are NOT locked")

    await leader.use_keys(minio.add_keys("s3:*", denied=("s3:PutObjectRetention",)))
    locking.set_default_days(leader.bucket, 1)
    await leader.until(lambda lock: lock.weakened_at and lock.error and leader.default_days() == 16)
    assert leader.problems(dt.timedelta(hours=26)) == ["BackupLockWeakened", "BackupLockNotRenewed"]
    assert "may NOT be locked" in leader.shown() and "AccessDenied" in leader.shown()

    await leader.set_target()
    await leader.until(lambda lock: lock.renewed_at >= lock.set_at)
    assert not leader.problems() and leader.shown().startswith("Backups are locked until")


async def test_the_period_is_kept_until_it_is_changed_or_turned_off(minio, tmp_path, nursery):
    leader = Leader(minio, tmp_path, nursery)
    for days, expected, default in ((30, 30, 32), (None, 30, 32), (2, 2, 4), (0, 0, 0), (None, 0, 0)):
        assert (await leader.set_target(days))["lock"]["days"] == expected and leader.default_days() == default
        await leader.until(lambda lock: lock.renewed_at and lock.renewed_at >= lock.set_at)
        assert not leader.problems()
    assert "NOT locked" in leader.shown() and "the lock was turned off" in leader.shown()


async def test_a_shared_bucket_is_locked_only_on_request(minio, tmp_path, nursery):
    leader = Leader(minio, tmp_path, nursery)
    with minio.client() as client:
        client.put_object(leader.name, "photos/cat", io.BytesIO(b"x"), 1)
    assert "other data" in (await leader.set_target())["lock"]["reason"] and leader.default_days() == 0
    assert (await leader.set_target(14))["lock"]["days"] == 14
    assert "keeps its default" in (await leader.set_target(0))["warning"] and leader.default_days() == 16


@pytest.mark.parametrize(
    ("kind", "denied", "reason"),
    [
        (PLAIN, (), "does not support object lock"),
        (VERSIONED, (), "keeps old versions"),
        (LOCKED, ("s3:GetObjectRetention",), "The keys need"),
    ],
)
async def test_an_impossible_lock_is_an_error_only_if_requested(minio, tmp_path, nursery, kind, denied, reason):
    leader, keys = Leader(minio, tmp_path, nursery, kind), minio.add_keys("s3:*", denied=denied)
    with pytest.raises(BadRequest, match=reason):
        await leader.set_target(14, keys)
    assert read_target(leader.store.view()) is None and (kind != LOCKED or leader.default_days() == 0)
    await leader.set_target(None, keys)
    assert "NOT locked" in leader.shown() and reason in leader.shown() and not leader.problems(dt.timedelta(days=9))


def test_a_server_that_deletes_a_locked_version_fails_the_test(minio, monkeypatch):
    """The versioned bucket is made to claim a lock that it lacks."""
    monkeypatch.setattr(BucketRepository, "locked_until", lambda *_: dt.datetime(2999, 1, 1, tzinfo=dt.UTC))
    monkeypatch.setattr(Bucket, "default_retention", lambda _: ObjectLockConfig("COMPLIANCE", 16, "Days"))
    monkeypatch.setattr(BucketRepository, "lock", lambda *_: None)
    bucket = Bucket(minio.address_of("liar", VERSIONED), minio.credentials)
    with pytest.raises(BadRequest, match="deleted a locked object"):
        locking.enable_lock(bucket, 16, has_consent=False)


async def test_a_directory_cannot_be_locked_and_a_period_has_a_limit(minio, tmp_path, nursery):
    leader = Leader(minio, tmp_path, nursery)
    with pytest.raises(BadRequest, match="from 1d to 365d"):
        await leader.set_target(1_400)
    (directory := tmp_path / "target").mkdir()
    leader.address = directory.as_uri()
    with pytest.raises(BadRequest, match="SFTP and file targets cannot be locked"):
        await leader.set_target(14)
    assert not list(directory.iterdir())
    await leader.set_target()
    assert "NOT locked" in leader.shown() and "cannot be locked" in leader.shown()
