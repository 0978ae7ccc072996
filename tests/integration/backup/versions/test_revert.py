"""Tests of renewing locks and returning to an earlier time, with the real restic and MinIO."""

from __future__ import annotations

import datetime as dt
import io
import json
import os
import secrets

import pytest
from minio.deleteobjects import DeleteObject

from orchestr8.backup.protocols import TargetFailed
from orchestr8.backup.restic.messages import Repository
from orchestr8.backup.versions import bucket as bucket_module
from orchestr8.backup.versions import renewal
from orchestr8.backup.versions.bucket import Bucket, BucketRepository
from orchestr8.backup.versions.lock import set_default_days
from orchestr8.backup.versions.revert import find_damage, revert
from tests.support.backup.intruder import next_second, wreck_bucket
from tests.support.backup.minio_server import LOCKED, VERSIONED

DAY = dt.timedelta(days=1)
PATH = "volumes/shop/data"


class Target:
    """A target with one repository, in a bucket of its own."""

    def __init__(self, minio, directory, kind=LOCKED):
        self.minio, self.directory, self.name = minio, directory, f"b{secrets.token_hex(4)}"
        minio.add_bucket(self.name, kind)
        self.address = minio.address_of("my%20home+1", self.name)
        self.bucket = Bucket(self.address, minio.credentials)
        self.files = BucketRepository(self.bucket, PATH)

    def restic(self, *arguments):
        return self.minio.plain_restic(Repository(address=self.address, path=PATH, password="p"), *arguments)

    def back_up(self, name):
        (self.directory / name).write_bytes(os.urandom(5_000))
        self.restic("backup", "--tag", name, str(self.directory))

    def backups(self):
        self.restic("check", "--read-data")
        return [each["tags"][0] for each in json.loads(self.restic("snapshots", "--json", "--no-lock"))]

    def renew(self, keep, since=None, previous=None):
        since = since or dt.datetime(2000, 1, 1, tzinfo=dt.UTC)
        return renewal.renew(self.bucket, keep, locks=True, since=since, previous=previous)

    def current(self):
        return {each[-1].name: each[-1] for each in self.files.histories() if not each[-1].is_marker}

    def put(self, name):
        return self.files.write(name, name.encode())


@pytest.fixture(autouse=True)
def small_pages(monkeypatch):
    monkeypatch.setattr(bucket_module, "_PAGE_ENTRIES", 3)


@pytest.mark.parametrize("kind", [LOCKED, VERSIONED])
def test_a_wrecked_repository_returns_after_wrong_times_and_an_interruption(minio, tmp_path, monkeypatch, kind):
    target, lock = Target(minio, tmp_path, kind), DAY if kind == LOCKED else None
    if lock:
        set_default_days(target.bucket, 1)
    target.restic("init")
    target.back_up("first")
    too_early = next_second()
    target.back_up("second")
    assert find_damage(target.bucket, is_thorough=True) is None
    intrusion = wreck_bucket(minio, target.name, deletes_versions=kind == LOCKED)
    too_late, wrecked = next_second(), minio.versions(target.name)
    assert bool(intrusion.refused_deletions) == (kind == LOCKED)
    for is_thorough in (False, True):
        assert intrusion.before < find_damage(target.bucket, is_thorough=is_thorough) < too_late
    with pytest.raises(TargetFailed, match="AccessDenied"):
        revert(Bucket(target.address, minio.read_only_credentials), intrusion.before, lock)

    assert any(each.damaged_at for each in revert(target.bucket, too_late, lock))
    revert(target.bucket, too_early, lock)
    assert target.backups() == ["first"]

    make_current, calls = BucketRepository.make_current, []

    def fail_after_one(*arguments):
        calls.append(arguments)
        if len(calls) > 1:
            raise TargetFailed("interrupted")
        make_current(*arguments)

    with monkeypatch.context() as patch, pytest.raises(TargetFailed, match="interrupted"):
        patch.setattr(BucketRepository, "make_current", fail_after_one)
        revert(target.bucket, intrusion.before, lock)
    assert not any(each.damaged_at or each.missing for each in revert(target.bucket, intrusion.before, lock))
    assert not any(each.copied or each.hidden for each in revert(target.bucket, intrusion.before, lock))
    assert target.backups() == ["first", "second"] and find_damage(target.bucket, is_thorough=True) is None
    assert wrecked <= minio.versions(target.name)
    if lock:  # the intruder has removed the default retention
        assert all(target.files.locked_until(each) for each in target.current().values())


def test_pruned_files_stay_away_without_their_markers_and_reused_packs_stay_locked(minio, tmp_path, monkeypatch):
    """Without a default retention, only the renewal protects a file, as when its first lock has ended."""
    monkeypatch.setattr(renewal, "_UPLOAD_TIME", dt.timedelta(0))
    target = Target(minio, tmp_path)
    target.restic("init")
    target.back_up("pruned")
    stale = [each for name, each in target.current().items() if name.startswith(("index/", "snapshots/"))]
    for each in stale:  # their locks outlast that of their pack
        target.files.lock(each, target.bucket.now() + DAY)
    (tmp_path / "pruned").unlink()
    target.back_up("kept")
    target.restic("forget", "--keep-last=1", "--group-by=", "--prune")
    next_second()
    assert target.renew(DAY) == ""
    intrusion = wreck_bucket(minio, target.name)
    revert(target.bucket, intrusion.before, DAY)
    assert target.backups() == ["kept"]

    next_second()
    target.renew(DAY)  # the planted index must not come back after a second intrusion either
    revert(target.bucket, wreck_bucket(minio, target.name).before, DAY)
    assert target.backups() == ["kept"]


def test_renewal_locks_what_was_needed_and_frees_the_rest_after_the_period(minio, tmp_path):
    target, keep = Target(minio, tmp_path), dt.timedelta(seconds=3)
    live, pruned, held = (target.put(f"data/0{n}/0{n}{'0' * 62}") for n in range(3))
    lock_file = target.put(f"locks/{'0' * 64}")
    target.files.lock(held, target.bucket.now() + DAY)
    for each in (pruned, held, lock_file):
        target.files.hide(each.name)
    with minio.client() as client:
        for key in ("other/data", f"my home+1/{PATH}/data/notes.txt"):
            client.put_object(target.name, key, io.BytesIO(b"x"), 1)
            client.remove_object(target.name, key)
    before = minio.versions(target.name)

    target.renew(dt.timedelta(seconds=30))
    assert before < minio.versions(target.name) and target.files.remove([live]) == [live]
    next_second(), next_second(), next_second()
    target.renew(keep, since=target.bucket.now())
    assert before < minio.versions(target.name), "a new lock removes nothing yet"

    limited = Bucket(target.address, minio.add_keys("s3:*", denied=("s3:DeleteObject", "s3:DeleteObjectVersion")))
    assert "refuses" in renewal.renew(limited, keep, locks=True, since=target.bucket.now() - DAY, previous=None)
    assert target.renew(keep) == ""
    removed = {key.partition(f"{PATH}/")[2] for key, _ in before - minio.versions(target.name)}
    assert removed == {pruned.name, lock_file.name}
    assert not [key for key, _ in minio.versions(target.name) if key.endswith((pruned.name, lock_file.name))]
    assert target.current().keys() == {live.name, "inventory"}


def test_a_file_that_was_pruned_since_the_last_renewal_is_locked_too(minio, tmp_path):
    target = Target(minio, tmp_path)
    previous, pruned = target.bucket.now(), target.put(f"index/{'0' * 64}")
    target.files.hide(pruned.name)
    target.renew(2 * DAY, previous=previous)
    assert target.files.locked_until(pruned) >= previous + 2 * DAY
    with minio.client() as client:
        assert list(client.remove_objects(target.name, [DeleteObject(f"my home+1/{PATH}/{pruned.name}", pruned.id)]))
